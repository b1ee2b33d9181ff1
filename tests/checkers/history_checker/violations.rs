//! Defines the kinds of violations that the history checker reports, and the result of a check.

use std::collections::BTreeMap;
use std::fmt;

use super::history::OperationId;

/// The kind of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ViolationKind {
    /// An acknowledged write is missing.
    LostWrite,
    /// A read shows an older state than its zxid, or misses a write that was acknowledged before
    /// the preceding sync was sent.
    StaleRead,
    /// A read shows a write that is newer than its zxid.
    FutureRead,
    /// Only a part of a multi is visible.
    PartialMulti,
    /// A write was executed more than once.
    DuplicateWrite,
    /// A request took effect after a later request of its session.
    ExecutedLate,
    /// A Stat has values that the znode never had.
    WrongStat,
    /// An ephemeral znode exists after the end of its session.
    OutlivedSession,
    /// An ephemeral znode or a session ended while its client was alive.
    EndedEarly,
    /// A sequential number was assigned twice or decreased.
    SequenceNumber,
    /// A write has a lower zxid than an operation that completed before the write began.
    RealTime,
    /// A sync was answered by a member that had not applied an earlier acknowledged write.
    StaleSync,
    /// The zxid decreased between two replies of a session.
    ZxidDecreased,
    /// The replies of a session are not in the order of its requests.
    ReplyOrder,
    /// Two transactions have the same zxid.
    DuplicateZxid,
    /// No order of the operations on a znode explains all replies.
    NotLinearizable,
    /// A reply or a transaction has no explanation in the known operations.
    Unexplained,
}

/// A violation.
#[derive(Clone, Debug)]
pub struct Violation {
    /// Its kind.
    pub kind: ViolationKind,
    /// Its description.
    pub text: String,
    /// The operation that shows it.
    pub operation: Option<OperationId>,
}

/// Result of a check.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// All violations in the order in which they were found.
    pub violations: Vec<Violation>,
    /// Counts of the checked operations.
    pub counts: OperationCounts,
}

/// Counts of the checked operations.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperationCounts {
    /// Sessions.
    pub sessions: u64,
    /// Connections.
    pub connections: u64,
    /// Answered writes.
    pub writes: u64,
    /// Answered writes that failed.
    pub failed: u64,
    /// Answered reads and syncs.
    pub reads: u64,
    /// Writes without an answer.
    pub unanswered: u64,
    /// Writes without an answer that were executed.
    pub unanswered_executed: u64,
    /// Ends of sessions without an acknowledgement.
    pub session_ends: u64,
    /// Znodes in the linearizability search.
    pub searched: u64,
    /// Znodes for which the search exceeded its limit.
    pub undecided: u64,
    /// Answered reads that directly follow a sync.
    pub synced_reads: u64,
    /// Synced reads that miss a write that was acknowledged before the sync was sent.
    pub stale_reads: u64,
    /// Sessions that a member reported as expired although the log had not ended them.
    pub false_expiries: u64,
}

impl OperationCounts {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.sessions += other.sessions;
        self.connections += other.connections;
        self.writes += other.writes;
        self.failed += other.failed;
        self.reads += other.reads;
        self.unanswered += other.unanswered;
        self.unanswered_executed += other.unanswered_executed;
        self.session_ends += other.session_ends;
        self.searched += other.searched;
        self.undecided += other.undecided;
        self.synced_reads += other.synced_reads;
        self.stale_reads += other.stale_reads;
        self.false_expiries += other.false_expiries;
    }
}

impl fmt::Display for OperationCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} sessions, {} connections, {} writes ({} failed), {} reads, \
             {} unanswered writes ({} executed), {} unacknowledged session ends, \
             {} znodes searched for linearizability ({} undecided), \
             {} synced reads, {} stale reads, {} false expiries",
            self.sessions,
            self.connections,
            self.writes,
            self.failed,
            self.reads,
            self.unanswered,
            self.unanswered_executed,
            self.session_ends,
            self.searched,
            self.undecided,
            self.synced_reads,
            self.stale_reads,
            self.false_expiries
        )
    }
}

impl Verdict {
    /// Reports a violation.
    pub(super) fn report(&mut self, kind: ViolationKind, operation: Option<OperationId>, text: String) {
        self.violations.push(Violation { kind, text, operation });
    }

    /// Number of violations of each kind.
    pub fn count_by_kind(&self) -> BTreeMap<ViolationKind, usize> {
        let mut counts = BTreeMap::new();
        for violation in &self.violations {
            *counts.entry(violation.kind).or_default() += 1;
        }
        counts
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.counts)?;
        if self.violations.is_empty() {
            return f.write_str("; no violations");
        }

        write!(f, "\n{} violations: {:?}", self.violations.len(), self.count_by_kind())?;
        for violation in self.violations.iter().take(8) {
            write!(f, "\n  {:?}: {}", violation.kind, violation.text)?;
        }
        Ok(())
    }
}
