//! Creates the landmarks of this member's history, and judges those of its peers.

use std::sync::Arc;

use parking_lot::Mutex;

use super::applied::AppliedLineage;
use super::entries::EntryFingerprints;
use super::fingerprint::{Fingerprint, HashedLogId};
use crate::raft::types::{Entry, LogId, term_of};

/// The history of this member, which log and state keep up to date. Clones share it.
///
/// Missing evidence is not a difference: an entry that is too old to be known counts as equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lineage(Arc<Mutex<History>>);

#[derive(Debug, Default)]
struct History {
    log: EntryFingerprints,
    applied: Option<LogId>,
    state: AppliedLineage,
    /// At least `applied`.
    committed: Option<LogId>,
}

impl Lineage {
    /// Creates the history of a log with these entries.
    pub(crate) fn new(log: EntryFingerprints, committed: Option<LogId>) -> Self {
        Self(Arc::new(Mutex::new(History { log, committed, ..History::default() })))
    }

    /// The history of a state without a log, such as a snapshot.
    pub(crate) fn of_state(applied: Option<LogId>, state: &AppliedLineage) -> Self {
        let lineage = Self::default();
        lineage.set_applied(applied, state);
        lineage
    }

    /// Records new entries of the log.
    pub(crate) fn append(&self, entries: &[Entry]) {
        let log = &mut self.0.lock().log;
        entries.iter().for_each(|entry| log.push(entry));
    }

    /// Records that the entries from `index` on are removed.
    pub(crate) fn truncate(&self, index: u64) {
        self.0.lock().log.truncate(index);
    }

    /// Records that the log is purged. The purge point stays, because requests name it.
    pub(crate) fn purge(&self, upto: LogId) {
        self.0.lock().log.purge(upto.index());
    }

    /// Records a commit index. That of a snapshot counts when the snapshot is installed.
    pub(crate) fn commit(&self, committed: LogId) {
        let mut history = self.0.lock();
        if history.log.contains(committed) {
            history.committed = history.committed.max(Some(committed));
        }
    }

    /// Records the position of the state. A log that does not lead there is obsolete.
    pub(crate) fn set_applied(&self, applied: Option<LogId>, state: &AppliedLineage) {
        let Some(applied) = applied else { return };
        let mut history = self.0.lock();

        let is_before_log = applied.index() < history.log.start();
        let is_log_obsolete = !is_before_log && !history.log.contains(applied);
        if is_log_obsolete {
            history.log = EntryFingerprints::only(applied, state.fingerprint);
        }

        history.applied = Some(applied);
        history.state = state.clone();
        history.committed = history.committed.max(Some(applied));
    }

    /// The landmark of an entry of this member.
    pub(crate) fn hashed_log_id(&self, at: LogId) -> HashedLogId {
        self.0.lock().hashed_log_id(at)
    }

    /// The landmark of the last entry that this member knows as committed.
    pub(crate) fn committed(&self) -> Option<HashedLogId> {
        let history = self.0.lock();
        history.committed.map(|committed| history.hashed_log_id(committed))
    }

    /// Whether this entry is not in this member's history, or not yet.
    pub(crate) fn lacks(&self, hashed_log_id: HashedLogId) -> bool {
        let history = self.0.lock();
        if history.excludes(hashed_log_id) {
            return true;
        }

        match history.find(hashed_log_id.at.index()) {
            Some(own) => own.at != hashed_log_id.at,
            None => hashed_log_id.at.index() >= history.log.end(),
        }
    }

    /// Whether no log that has this member's committed entries can have this entry.
    pub(crate) fn excludes(&self, hashed_log_id: HashedLogId) -> bool {
        self.0.lock().excludes(hashed_log_id)
    }

    /// The first known entry of a received snapshot in whose place this log has another one.
    pub(crate) fn first_conflict_in(&self, snapshot: &Self) -> Option<LogId> {
        let history = self.0.lock();
        let snapshot = snapshot.0.lock();
        let last_committed = history.committed.map_or(history.log.start(), |committed| committed.index());

        (last_committed + 1..history.log.end())
            .filter_map(|index| Some(snapshot.find(index)?.at))
            .find(|entry| !history.log.contains(*entry))
    }

    /// Whether [`Self::excludes`] holds for `previous` or for any of these entries.
    pub(crate) fn excludes_any(&self, previous: Option<HashedLogId>, entries: &[Entry]) -> bool {
        let history = self.0.lock();
        if previous.is_some_and(|previous| history.excludes(previous)) {
            return true;
        }

        // New entries are hashed when they are appended. Most requests have no others.
        let known = entries.iter().take_while(|entry| entry.log_id.index() < history.log.end());
        let mut fingerprint = previous.map_or(Fingerprint::UNKNOWN, |previous| previous.fingerprint);
        for entry in known {
            fingerprint = fingerprint.next(entry);
            if history.excludes(HashedLogId { fingerprint, ..HashedLogId::bare(entry.log_id) }) {
                return true;
            }
        }
        false
    }
}

impl History {
    /// All that is known about the entry at `index`.
    fn find(&self, index: u64) -> Option<HashedLogId> {
        // The state recalls the term and the leadership of applied entries, even of purged ones.
        let is_applied = self.applied.is_some_and(|applied| index <= applied.index());
        let applied = if is_applied { self.state.look_up(index) } else { None };
        let leadership = applied.map_or(Fingerprint::UNKNOWN, |applied| applied.leadership);

        // The log is the first source of the fingerprint.
        if let Some((at, logged)) = self.log.get(index) {
            let is_only_in_state = logged == Fingerprint::UNKNOWN && Some(at) == self.applied;
            let fingerprint = if is_only_in_state { self.state.fingerprint } else { logged };
            return Some(HashedLogId { at, fingerprint, leadership });
        }

        // The state has the fingerprint of its last entry only.
        if let Some(at) = self.applied
            && at.index() == index
        {
            return Some(HashedLogId { at, fingerprint: self.state.fingerprint, leadership });
        }
        applied
    }

    fn hashed_log_id(&self, at: LogId) -> HashedLogId {
        self.find(at.index()).filter(|own| own.at == at).unwrap_or(HashedLogId::bare(at))
    }

    fn excludes(&self, hashed_log_id: HashedLogId) -> bool {
        let term = term_of(Some(hashed_log_id.at));
        let index = hashed_log_id.at.index();
        let is_index_committed = self.committed.is_some_and(|committed| index <= committed.index());

        if let Some(own) = self.find(index) {
            // Entries with the same term and index must have the same history.
            if own.at == hashed_log_id.at {
                return own.fingerprint.differs_from(hashed_log_id.fingerprint)
                    || own.leadership.differs_from(hashed_log_id.leadership);
            }
            // No entry of another term can replace a committed entry.
            if is_index_committed {
                return true;
            }
        }

        // Terms never decrease along a log. So no entry up to the commit index has a higher term
        // than the last committed entry, and no later entry has a lower term.
        let committed_term = term_of(self.committed);
        if is_index_committed { term > committed_term } else { term < committed_term }
    }
}
