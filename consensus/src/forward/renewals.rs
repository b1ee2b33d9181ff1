//! Queues session renewals for reconnecting clients, to be sent with the next report.
//!
//! A reconnect is written to the log, which takes long if the disks are slow. A *renewal* lets this
//! member answer the client earlier: the leader promises that the session will last for another
//! timeout (`leader/session_tracker/renewal.rs`). The request travels with the next *report*, the
//! periodic message that tells the leader which sessions were active.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use proto::{Attachment, SessionId, lease, peer};
use tokio::sync::oneshot;
use tokio::time::Instant;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::convert::decode_age;

/// The promise that no leader ends a session before `at + timeout`.
#[derive(Clone, Copy, Debug)]
pub struct Renewal {
    /// A time on this member's clock.
    pub at: Instant,
    /// The timeout that the log has for the session.
    pub timeout: Duration,
    /// The session's newest attachment that the leader had applied.
    pub attachment: Attachment,
}

/// How long after a renewal a member may answer a client with this timeout.
pub fn answer_time(timeout: Duration) -> Duration {
    #[cfg(any(test, feature = "simulation"))]
    if is_injected(Bug::LeaseTooLong) {
        return timeout * 3 / 8;
    }
    lease::ANSWERS.of(timeout)
}

/// The requests for the next report.
#[derive(Debug, Default)]
pub(crate) struct RenewalQueue(Mutex<RenewalRequests>);

impl RenewalQueue {
    /// Waits for the answer to the next report. A later request for the session replaces this one.
    pub(crate) async fn request(&self, session: SessionId) -> Option<Renewal> {
        let (sender, receiver) = oneshot::channel();
        self.0.lock().waiting.insert(session, sender);
        receiver.await.ok()
    }

    pub(super) fn take(&self) -> RenewalRequests {
        std::mem::take(&mut self.0.lock())
    }
}

/// The requests of one report. Dropping them refuses them.
#[derive(Debug, Default)]
pub(super) struct RenewalRequests {
    waiting: BTreeMap<SessionId, oneshot::Sender<Renewal>>,
}

impl RenewalRequests {
    /// The sessions whose clients still wait.
    pub(super) fn sessions(&self) -> Vec<i64> {
        self.waiting.iter().filter(|(_, sender)| !sender.is_closed()).map(|(id, _)| id.to_wire()).collect()
    }

    /// Passes on the answer to a report that was taken at this time.
    pub(super) fn grant(mut self, renewals: &[peer::Renewal], taken_at: Instant) {
        for renewal in renewals {
            let Some(sender) = self.waiting.remove(&SessionId::from_wire(renewal.session)) else { continue };
            // The client may have given up.
            let _ = sender.send(Renewal {
                at: decode_age(taken_at, renewal.ago_ms),
                timeout: Duration::from_millis(renewal.timeout_ms.into()),
                attachment: Attachment::new(renewal.attachment),
            });
        }
    }
}
