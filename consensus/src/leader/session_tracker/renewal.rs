//! Renews the session of a reconnecting client without waiting for a disk.
//!
//! A reconnect is written to the log, which takes long if the disks are slow. So the leader lets
//! the client's member answer earlier, with a *renewal*: the promise that no leader ends the
//! session within one timeout from a given time.
//!
//! The leader can promise that for itself, because it has applied an entry of its own term, and so
//! knows every expiry in progress. But the next leader may never learn of the promise. It computes
//! the session's expiry from two inputs, and this leader knows a bound on each:
//!
//! * The client's last sign of life. The member process that had the session reports it. Otherwise,
//!   the time at which that process was last seen stands in for it.
//! * The *gaps*: the outages during which sessions do not age. Each leader passes on a *service
//!   record* of them. The last gap begins no later than where this leader's record ends, and lasts
//!   until after the last heartbeat that a quorum acknowledged.
//!
//! So this leader computes the earliest expiry that any later leader could arrive at, and promises
//! no more than that. It then stops extending its service record until the promise is obsolete. The
//! record also stops while nothing is committed, so a stall of any length costs the session no
//! time. `docs/internals/sessions.md` explains the design.

use proto::peer::Renewal;
use proto::{SessionId, lease};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::convert::encode_millis;
use tokio::time::Instant;

use super::{SessionClock, SessionClocks};
use crate::leader::session_clock::expires_at;

impl SessionClocks {
    /// Renews a session. Returns `None` if it is expiring, or if the time that can be promised is
    /// too old for the member to answer the client. No later leader was elected before `led_at`.
    pub(super) fn renew(
        &mut self,
        id: SessionId,
        is_only_voter: bool,
        led_at: Instant,
        now: Instant,
    ) -> Option<Renewal> {
        let session = self.sessions.get(&id)?;
        let is_expiring = session.retry_at.is_some();
        if is_expiring {
            return None;
        }

        #[cfg(any(test, feature = "simulation"))]
        let is_only_voter = is_only_voter || is_injected(Bug::RenewalIgnoresSuccessor);
        // A sole voter is succeeded by its own next process, which restarts every timeout.
        let renewed_at = if is_only_voter {
            led_at
        } else {
            let earliest_end = self.earliest_inherited_end(session, led_at, now)?;
            led_at.min(earliest_end - session.timeout)
        };
        if now - renewed_at >= lease::ANSWERS.of(session.timeout) {
            return None;
        }

        let newest = self.renewals.entry(id).or_insert(renewed_at);
        *newest = renewed_at.max(*newest);
        let session = self.sessions.get_mut(&id)?;
        session.heard_at = Some(now);

        Some(Renewal {
            session: id.to_wire(),
            attachment: session.attachment.get(),
            timeout_ms: encode_millis(session.timeout),
            ago_ms: encode_millis(now - renewed_at),
        })
    }

    /// Drops the obsolete renewals, and returns whether any are left. A renewal is obsolete when
    /// its timeout has passed, or when every later leader would know a sign of life that is as
    /// recent.
    pub(in crate::leader) fn has_open_renewals(&mut self, now: Instant) -> bool {
        let mut renewals = std::mem::take(&mut self.renewals);
        renewals.retain(|id, renewed_at| {
            let Some(session) = self.sessions.get(id) else { return false };
            let has_run_out = now >= *renewed_at + session.timeout;
            !has_run_out && self.earliest_sign_of_life(session, now).is_none_or(|sign| sign < *renewed_at)
        });

        self.renewals = renewals;
        !self.renewals.is_empty()
    }

    /// The earliest end that a later leader can compute for the session.
    fn earliest_inherited_end(
        &self,
        session: &SessionClock,
        led_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        let mut gaps = self.service.gaps.clone();
        if self.service.served_until < led_at {
            gaps.push(self.service.served_until..led_at);
        }

        Some(expires_at(self.earliest_sign_of_life(session, now)?, session.timeout, &gaps))
    }

    /// The earliest time that a later leader can assume as the client's last sign of life.
    fn earliest_sign_of_life(&self, session: &SessionClock, now: Instant) -> Option<Instant> {
        let present_until = self.last_seen.present_until(session.process, now)?;
        Some(session.heard_after?.min(present_until))
    }
}
