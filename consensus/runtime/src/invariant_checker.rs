//! Records the events of a simulation and checks its invariants.
//!
//! Simulated members report each entry that they write, each position that they apply, and each
//! term in which they lead. The first report becomes the reference, and any later one that
//! disagrees is a violation. All events also enter the *trace hash*, which shows whether two runs
//! were equal.
//!
//! Restoring an old copy of a disk may legitimately *fork* the log, so that two members have
//! different entries at one index. The checks are then suspended until the members agree again.
//! That starts a new *baseline*, in which all earlier references are forgotten.
#![allow(clippy::print_stdout, reason = "a verbose run prints its events")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use machine::Applied;
use parking_lot::Mutex;
use proto::Zxid;

/// How often each kind of event occurred.
pub type EventCounts = BTreeMap<&'static str, u64>;

/// More events than any simulation needs.
const EVENTS_MAX: u64 = 1_000_000;

/// The events of one simulation, and the first violated invariant.
#[derive(Default)]
pub struct InvariantChecker {
    inner: Mutex<Observations>,
    /// When the simulation started.
    started: Option<tokio::time::Instant>,
    /// Whether to print each event.
    verbose: bool,
}

#[derive(Default)]
struct Observations {
    /// A hash over all events so far.
    trace_hash: u64,
    events: u64,
    counts: EventCounts,
    /// The kinds of event in `counts` that are injected faults.
    faults: BTreeSet<&'static str>,
    /// The first violation.
    violation: Option<String>,
    /// For each log entry, by term and index: a hash of its bytes, and the term of the entry before
    /// it if known.
    entries: BTreeMap<(u64, u64), (u64, Option<u64>)>,
    /// For each log index applied by any member: the term of the entry.
    committed: BTreeMap<u64, u64>,
    /// For each log index applied by any member: the hash of its state on disk.
    disk_hashes: BTreeMap<u64, u64>,
    /// For each log index at which a digest was taken: the digest of the state in memory.
    digests: BTreeMap<u64, u64>,
    /// For each transaction: its outcome on the member that applied it first.
    outcomes: BTreeMap<Zxid, Applied>,
    /// For each term: the leader.
    leaders: BTreeMap<u64, u64>,
    /// Whether a disk has gone back in time, and the members have not agreed on one log since.
    may_fork: bool,
    /// The number of the current baseline: how often the members have agreed again after a restore.
    baseline: u64,
    /// For each machine: the hashes of its state on disk in its current run, by log index.
    histories: BTreeMap<u64, BTreeMap<u64, u64>>,
}

impl InvariantChecker {
    /// Creates the checker of one run. With `verbose`, it prints each event.
    pub fn new(verbose: bool) -> Self {
        Self { inner: Mutex::default(), started: Some(tokio::time::Instant::now()), verbose }
    }

    /// Milliseconds since the simulation started.
    pub fn now(&self) -> u64 {
        self.started.map_or(0, |started| u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Records an event.
    pub fn record(&self, kind: &'static str, numbers: &[u64]) {
        let now = self.now();
        let mut inner = self.inner.lock();
        *inner.counts.entry(kind).or_default() += 1;
        inner.events += 1;

        assert!(
            inner.events < EVENTS_MAX,
            "the simulation makes no progress at {now} ms: {:?}",
            inner.counts
        );

        let mut trace = mix_hash(inner.trace_hash, hash_bytes(kind.as_bytes()));
        trace = mix_hash(trace, now);
        for number in numbers {
            trace = mix_hash(trace, *number);
        }
        inner.trace_hash = trace;
        drop(inner);

        if self.verbose {
            println!("{now:>7} {kind} {numbers:?}");
        }
    }

    /// Records an injected fault.
    pub fn record_fault(&self, kind: &'static str, numbers: &[u64]) {
        self.record(kind, numbers);
        self.inner.lock().faults.insert(kind);
    }

    /// Reports a violated invariant. Only the first one is kept.
    pub fn report_violation(&self, violation: &str) {
        let now = self.now();
        if self.verbose {
            println!("{now:>7} VIOLATION {violation}");
        }
        self.inner.lock().violation.get_or_insert_with(|| format!("at {now} ms: {violation}"));
    }

    /// Reports a violation of Raft's guarantees, which assume that no disk goes back in time.
    fn report_fork(&self, violation: &str) {
        if self.baseline().is_some() {
            self.report_violation(violation);
        }
    }

    /// Suspends the checks that assume a single log, because a disk has gone back in time.
    pub fn allow_forks(&self) {
        self.inner.lock().may_fork = true;
    }

    /// Resumes those checks, and forgets what discarded logs may have contributed to them.
    pub fn reset_baseline(&self) {
        self.record("baselines reset", &[]);
        let mut inner = self.inner.lock();
        inner.may_fork = false;
        inner.baseline += 1;
        inner.entries.clear();
        inner.committed.clear();
        inner.disk_hashes.clear();
        inner.digests.clear();
        inner.outcomes.clear();
        inner.leaders.clear();
    }

    /// The number of the baseline that all members must share; `None` while logs may have diverged.
    pub fn baseline(&self) -> Option<u64> {
        let inner = self.inner.lock();
        (!inner.may_fork).then_some(inner.baseline)
    }

    /// Records that a machine starts, perhaps with another disk.
    pub fn forget_history(&self, machine: u64) {
        self.inner.lock().histories.remove(&machine);
    }

    /// Checks that two machines had the same state at the last log index that both have applied.
    pub fn check_same_history(&self, one: u64, other: u64) {
        let inner = self.inner.lock();
        let Some((first, second)) = inner.histories.get(&one).zip(inner.histories.get(&other)) else {
            return;
        };
        // The last index that both have applied, and whether their states differ there.
        let last_common =
            first.iter().rev().find_map(|(index, state)| Some((*index, second.get(index)? != state)));
        drop(inner);
        if let Some((index, true)) = last_common {
            self.report_violation(&format!(
                "members {one} and {other} serve in one ensemble, and have different states at entry {index}"
            ));
        }
    }

    /// Whether an invariant is broken.
    pub fn has_violation(&self) -> bool {
        self.inner.lock().violation.is_some()
    }

    /// The first broken invariant.
    pub fn violation(&self) -> Option<String> {
        self.inner.lock().violation.clone()
    }

    /// A hash over all events, which is equal for equal runs.
    pub fn trace_hash(&self) -> u64 {
        self.inner.lock().trace_hash
    }

    /// How often each kind of event occurred: first the injected faults, then all other events.
    pub fn counts(&self) -> (EventCounts, EventCounts) {
        let inner = self.inner.lock();
        inner.counts.iter().partition(|(kind, _)| inner.faults.contains(*kind))
    }

    /// Whether an event of this kind has occurred.
    pub fn has_recorded(&self, kind: &str) -> bool {
        self.inner.lock().counts.contains_key(kind)
    }

    /// The number of events.
    pub fn event_count(&self) -> u64 {
        self.inner.lock().events
    }

    /// Checks the log matching property for an entry that a member wrote. `before` is the term of
    /// the preceding entry, if the member still has it.
    pub fn check_entry(&self, member: u64, term: u64, index: u64, before: Option<u64>, record: &[u8]) {
        let hash = hash_bytes(record);
        self.record("entries written", &[member, term, index, hash]);
        // Each member writes the first entry itself, and discards it if the others have another.
        if term == 0 {
            return;
        }

        let known = {
            let mut inner = self.inner.lock();
            let known = inner.entries.entry((term, index)).or_insert((hash, before));
            known.1 = known.1.or(before);
            *known
        };

        let (known_hash, known_before) = known;
        if known_hash != hash || before.is_some_and(|before| known_before != Some(before)) {
            self.report_fork(&format!(
                "logs do not match: entry {index} of term {term} on member {member} differs from an \
                 earlier write ({:?} and {known:?})",
                (hash, before)
            ));
        }
    }

    /// Checks the state that a member has after it applied the log up to `index`. `state` is a hash
    /// of its records on disk.
    pub fn check_applied(&self, member: u64, term: u64, index: u64, state: u64) {
        self.record("log positions applied", &[member, term, index, state]);
        let mut inner = self.inner.lock();
        let known_term = *inner.committed.entry(index).or_insert(term);
        let known_state = *inner.disk_hashes.entry(index).or_insert(state);
        inner.histories.entry(member).or_default().insert(index, state);
        drop(inner);

        if known_term != term {
            self.report_fork(&format!(
                "a committed entry was overwritten: member {member} applied entry {index} of term {term}, \
                 another member had applied one of term {known_term}"
            ));
        } else if known_state != state {
            self.report_fork(&format!(
                "states differ: the records of member {member} at entry {index} are not those of \
                 another member"
            ));
        }
    }

    /// Checks the digest of a member's state in memory after entry `index`.
    pub fn check_digest(&self, member: u64, index: u64, digest: u64) {
        self.record("state digests taken", &[member, index, digest]);
        let known = *self.inner.lock().digests.entry(index).or_insert(digest);
        if known != digest {
            self.report_fork(&format!(
                "digests differ: the state of member {member} at entry {index} is not that of another member"
            ));
        }
    }

    /// Checks that a transaction has the same outcome on all members.
    pub fn check_outcome(&self, member: u64, applied: &Applied) {
        let zxid = applied.zxid;
        let is_equal = {
            let mut inner = self.inner.lock();
            let known = inner.outcomes.entry(zxid).or_insert_with(|| applied.clone());
            known.outcome == applied.outcome && known.changes == applied.changes
        };
        if !is_equal {
            self.report_fork(&format!(
                "transaction {:x} has another outcome on member {member} than on an earlier one",
                zxid.get()
            ));
        }
    }

    /// Checks that a term has only one leader.
    pub fn check_leader(&self, member: u64, term: u64) {
        let known = *self.inner.lock().leaders.entry(term).or_insert(member);
        if known != member {
            self.report_fork(&format!("term {term} has two leaders, {known} and {member}"));
        }
    }

    /// The number of terms that had a leader.
    pub fn term_count(&self) -> u64 {
        self.inner.lock().leaders.len() as u64
    }
}

/// Adds a number to a hash. It is fast and deterministic, not cryptographic.
pub fn mix_hash(hash: u64, number: u64) -> u64 {
    (hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
}

/// A hash that is the same in every run.
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let hash = words.iter().fold(bytes.len() as u64, |hash, word| mix_hash(hash, u64::from_le_bytes(*word)));
    rest.iter().fold(hash, |hash, byte| mix_hash(hash, u64::from(*byte)))
}

/// Formats counts on one line.
pub fn format_counts(counts: &EventCounts) -> String {
    let mut line = String::new();
    for (kind, count) in counts {
        let _ = write!(line, "{}{kind} {count}", if line.is_empty() { "" } else { ", " });
    }
    line
}
