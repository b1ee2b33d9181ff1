//! Replicates the progress of watchers that have no events.
//!
//! The replay for a reconnecting client begins after the last zxid that it is known to have
//! received. Without events, that zxid would never advance, and would drop out of the history while
//! the client is still connected. So the member records that such clients have missed nothing, in
//! one transaction for all its idle watchers.

use std::collections::BTreeMap;

use consensus::{Consensus, Proposal};
use parking_lot::Mutex;
use proto::limits::{IDLE_WATCHER_INTERVAL, WATCHERS_PER_TRANSACTION_MAX};
use proto::{SessionId, Zxid};
use tokio::sync::Notify;

/// The progress that this member has not proposed yet.
#[derive(Debug, Default)]
pub(crate) struct IdleWatchers {
    /// For each session, the zxid up to which its client has received all events.
    received: Mutex<BTreeMap<SessionId, Zxid>>,
    /// Wakes [`Self::run`] when an entry is added.
    added: Notify,
}

impl IdleWatchers {
    /// Records that a client has received all events up to `zxid`.
    pub(crate) fn add(&self, session: SessionId, zxid: Zxid) {
        self.received.lock().insert(session, zxid);
        self.added.notify_one();
    }

    /// Takes back the progress of a client, unless it is proposed already.
    pub(crate) fn remove(&self, session: SessionId) {
        self.received.lock().remove(&session);
    }

    /// Proposes the progress in an endless loop. `boot` identifies this run of the member.
    pub(crate) async fn run(&self, consensus: &Consensus, boot: u64) {
        for round in 0.. {
            while self.received.lock().is_empty() {
                self.added.notified().await;
            }
            tokio::time::sleep(IDLE_WATCHER_INTERVAL).await;

            let mut waiting = self.received.lock();
            let received = std::iter::from_fn(|| waiting.pop_first()).take(WATCHERS_PER_TRANSACTION_MAX);
            consensus.propose(Proposal::ConfirmEvents {
                id: boot.wrapping_add(round),
                received: received.collect(),
                sent: Vec::new(),
            });
        }
    }
}
