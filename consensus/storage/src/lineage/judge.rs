//! Computes the hashed log ids of this member's entries, and checks those that its peers send.
//!
//! After a restore from a copy, two members can have different entries with the same term and
//! index. A *hashed log id* adds hashes that tell such entries apart ([`lineage`](crate::lineage)).
//! [`Lineage`] answers two questions about a peer's id. For a member that has committed `a b`:
//!
//! | the peer's entry | `lacks` | `excludes` |
//! |---|---|---|
//! | `b` | no | no |
//! | `c`, which follows `b` and has not arrived yet | yes | no |
//! | `x`, at the index of `b` | yes | yes |

use std::sync::Arc;

use parking_lot::Mutex;

use super::applied::AppliedLineage;
use super::entries::EntryFingerprints;
use super::fingerprint::{Fingerprint, HashedLogId};
use crate::raft::types::{Entry, LogId, term_of};

/// The lineage of this member, which the log and the state keep up to date. Clones share it.
///
/// Missing evidence is not a difference: an entry that is too old to be known counts as equal.
#[derive(Clone, Debug, Default)]
pub struct Lineage(Arc<Mutex<LineageEvidence>>);

#[derive(Debug, Default)]
struct LineageEvidence {
    /// The hashes of the entries in the log.
    log: EntryFingerprints,
    /// The last applied entry.
    applied: Option<LogId>,
    /// What the state remembers about applied entries, even after they are purged.
    state: AppliedLineage,
    /// The last committed entry. It is at least `applied`.
    committed: Option<LogId>,
}

impl Lineage {
    /// Creates the lineage of a log with these entries.
    pub(crate) fn new(log: EntryFingerprints, committed: Option<LogId>) -> Self {
        Self(Arc::new(Mutex::new(LineageEvidence { log, committed, ..LineageEvidence::default() })))
    }

    /// The lineage of a state without a log, such as a snapshot.
    pub fn of_state(applied: Option<LogId>, state: &AppliedLineage) -> Self {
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

    /// Records that the log is purged. The purge point stays, because requests refer to it.
    pub(crate) fn purge(&self, upto: LogId) {
        self.0.lock().log.purge(upto.index());
    }

    /// Records a commit index. A snapshot's commit index counts only once the snapshot is
    /// installed.
    pub(crate) fn commit(&self, committed: LogId) {
        let mut evidence = self.0.lock();
        if evidence.log.contains(committed) {
            evidence.committed = evidence.committed.max(Some(committed));
        }
    }

    /// Records the position of the state. A log that does not lead there is obsolete.
    pub fn set_applied(&self, applied: Option<LogId>, state: &AppliedLineage) {
        let Some(applied) = applied else { return };
        let mut evidence = self.0.lock();

        let is_before_log = applied.index() < evidence.log.start();
        let is_log_obsolete = !is_before_log && !evidence.log.contains(applied);
        if is_log_obsolete {
            evidence.log = EntryFingerprints::only(applied, state.fingerprint);
        }

        evidence.applied = Some(applied);
        evidence.state = state.clone();
        evidence.committed = evidence.committed.max(Some(applied));
    }

    /// The hashed log id of an entry of this member.
    pub fn hashed_log_id(&self, at: LogId) -> HashedLogId {
        self.0.lock().hashed_log_id(at)
    }

    /// The hashed log id of the last entry that this member knows to be committed.
    pub fn committed(&self) -> Option<HashedLogId> {
        let evidence = self.0.lock();
        evidence.committed.map(|committed| evidence.hashed_log_id(committed))
    }

    /// Whether this member's log does not contain this entry. It may still arrive, unless it is
    /// excluded.
    pub fn lacks(&self, hashed_log_id: HashedLogId) -> bool {
        let evidence = self.0.lock();
        if evidence.excludes(hashed_log_id) {
            return true;
        }

        match evidence.find(hashed_log_id.at.index()) {
            Some(own) => own.at != hashed_log_id.at,
            None => hashed_log_id.at.index() >= evidence.log.end(),
        }
    }

    /// Whether this entry contradicts this member's log, so that it can never become part of it.
    pub fn excludes(&self, hashed_log_id: HashedLogId) -> bool {
        self.0.lock().excludes(hashed_log_id)
    }

    /// The first known entry of a received snapshot that conflicts with an entry in this log.
    pub fn first_conflict_in(&self, snapshot: &Self) -> Option<LogId> {
        let evidence = self.0.lock();
        let snapshot = snapshot.0.lock();
        let last_committed = evidence.committed.map_or(evidence.log.start(), |committed| committed.index());

        (last_committed + 1..evidence.log.end())
            .filter_map(|index| Some(snapshot.find(index)?.at))
            .find(|entry| !evidence.log.contains(*entry))
    }

    /// Whether [`Self::excludes`] holds for `previous` or for any of these entries.
    pub fn excludes_any(&self, previous: Option<HashedLogId>, entries: &[Entry]) -> bool {
        let evidence = self.0.lock();
        if previous.is_some_and(|previous| evidence.excludes(previous)) {
            return true;
        }

        // New entries are hashed when they are appended. Most requests have no others.
        let known = entries.iter().take_while(|entry| entry.log_id.index() < evidence.log.end());
        let mut fingerprint = previous.map_or(Fingerprint::UNKNOWN, |previous| previous.fingerprint);
        for entry in known {
            fingerprint = fingerprint.next(entry);
            if evidence.excludes(HashedLogId { fingerprint, ..HashedLogId::bare(entry.log_id) }) {
                return true;
            }
        }
        false
    }
}

impl LineageEvidence {
    /// All that is known about the entry at `index`.
    fn find(&self, index: u64) -> Option<HashedLogId> {
        // The state remembers the term and the leadership of applied entries, even of purged ones.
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
            // Entries with the same term and index must have the same lineage.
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
