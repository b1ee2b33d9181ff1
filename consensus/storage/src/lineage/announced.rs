//! Remembers a commit index that a leader has announced, even if this log does not reach it yet.
//!
//! A leader sends, or *announces*, its commit index to followers that are still far behind. Raft
//! applies up to that index as soon as the log has any later entry. That is safe only if every
//! later leader has the announced entry, and a leader elected by members with restored disks may
//! not. This member would then skip that leader's entries and serve stale data.
//!
//! For example, entry 73 of term 4 was announced, and a later leader sends entry 53 of term 7.
//! Terms never decrease along a log, so that leader cannot have the announced entry, and is
//! rejected.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::raft::types::{LogId, term_of};

/// The term of the newest leader that has announced a commit index, and that index.
#[derive(Clone, Debug, Default)]
pub struct AnnouncedCommit(Arc<Mutex<Option<(u64, LogId)>>>);

impl AnnouncedCommit {
    /// Records the commit index of the leader of `term`.
    pub fn record(&self, term: u64, committed: LogId) {
        let mut announced = self.0.lock();
        *announced = (*announced).max(Some((term, committed)));
    }

    /// Forgets an announcement that this member's own commit has passed. No other leader replaces
    /// it while this member leads, and this member's log may not contain the announced entry.
    pub fn forget_before(&self, own_commit: LogId) {
        self.0.lock().take_if(|(_, announced)| *announced < own_commit);
    }

    /// Whether any of these entries shows that the leader of `term` cannot have the announced
    /// entry. A leader of an earlier term than the announcement need not have it.
    pub fn excludes_any(&self, term: u64, mut entries: impl Iterator<Item = LogId>) -> bool {
        let Some((announced_in, committed)) = *self.0.lock() else { return false };
        if term < announced_in {
            return false;
        }

        let committed_term = term_of(Some(committed));
        entries.any(|entry| {
            let entry_term = term_of(Some(entry));
            let is_too_new = entry.index() <= committed.index() && entry_term > committed_term;
            let is_too_old = entry.index() >= committed.index() && entry_term < committed_term;
            is_too_new || is_too_old
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_leader_must_have_a_place_for_the_announced_entry() {
        let announced = AnnouncedCommit::default();
        announced.record(6, LogId::new_term_index(4, 73));

        for (leader, (term, index), is_excluded) in [
            (7, (4, 73), false),
            (7, (3, 72), false),
            (7, (7, 74), false),
            (7, (7, 53), true),
            (7, (5, 73), true),
            (7, (3, 73), true),
            // A deposed leader may have entries that were replaced since.
            (5, (5, 53), false),
        ] {
            let entries = [LogId::new_term_index(term, index)].into_iter();
            assert_eq!(announced.excludes_any(leader, entries), is_excluded, "{leader}: {term}.{index}");
        }
    }
}
