//! Replicates how far this member has sent deletions to each of its watchers.
//!
//! An event is confirmed long after it was sent, and at a high rate its deletion may be forgotten
//! before that. A session must not expire for such a deletion, so all members need to know that it
//! was sent. That only matters once the deletion has left the history. So the member reports all
//! its watchers in one transaction when the history has moved on, and a quiet ensemble pays
//! nothing.

use std::collections::BTreeMap;

use consensus::{Consensus, Proposal};
use machine::{ChangeId, Machine};
use parking_lot::Mutex;
use proto::limits::{SENT_DELETIONS_INTERVAL, WATCHERS_PER_TRANSACTION_MAX};
use proto::{SessionId, Zxid};
use tokio::sync::Notify;

/// The positions that this member has not proposed yet.
#[derive(Debug, Default)]
pub(crate) struct SentDeletions {
    unreported: Mutex<Unreported>,
    /// Wakes [`Self::run`] when [`Unreported::oldest`] has decreased.
    has_older: Notify,
}

#[derive(Debug, Default)]
struct Unreported {
    /// For each session, the change before which its client was sent all deletions.
    sent_until: BTreeMap<SessionId, ChangeId>,
    /// The lowest zxid of any position that was added since the last report.
    oldest: Option<Zxid>,
}

impl SentDeletions {
    /// Records that a client was sent the deletions before `change`.
    pub(crate) fn add(&self, session: SessionId, change: ChangeId) {
        let mut unreported = self.unreported.lock();
        let known = unreported.sent_until.entry(session).or_default();
        *known = change.max(*known);

        if unreported.oldest.is_none_or(|oldest| change.zxid < oldest) {
            unreported.oldest = Some(change.zxid);
            self.has_older.notify_one();
        }
    }

    /// Reports a session at once, because its connection ends and this member may be stopping.
    pub(crate) fn report_session(&self, consensus: &Consensus, session: SessionId) {
        let sent = self.unreported.lock().sent_until.remove_entry(&session);
        propose(consensus, sent.as_slice());
    }

    /// Reports all sessions whenever the oldest position is due, in an endless loop.
    pub(crate) async fn run(&self, consensus: &Consensus) {
        loop {
            let oldest = self.unreported.lock().oldest;
            let (is_due, last_zxid) =
                consensus.read(|machine| (is_due(machine, oldest), machine.last_zxid()));
            if is_due {
                let sent_until = std::mem::take(&mut *self.unreported.lock()).sent_until;
                propose(consensus, &Vec::from_iter(sent_until));
            } else {
                tokio::select! {
                    biased;
                    () = self.has_older.notified() => {}
                    () = consensus.wait_for(|machine| machine.last_zxid() != last_zxid), if oldest.is_some() => {}
                }
            }
            tokio::time::sleep(SENT_DELETIONS_INTERVAL).await;
        }
    }
}

/// Below the feature level that records them, the positions wait for the raise.
fn is_due(machine: &Machine, oldest: Option<Zxid>) -> bool {
    machine.feature_level().records_sent_deletions()
        && oldest.is_some_and(|oldest| oldest <= machine.confirmation_due_at())
}

fn propose(consensus: &Consensus, sent: &[(SessionId, ChangeId)]) {
    for sent in sent.chunks(WATCHERS_PER_TRANSACTION_MAX) {
        let id = u64::from_le_bytes(runtime::random::secret());
        consensus.propose(Proposal::ConfirmEvents { id, received: Vec::new(), sent: sent.to_vec() });
    }
}
