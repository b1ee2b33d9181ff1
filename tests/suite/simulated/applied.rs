//! Records every change to the watched znodes and every session end, as the members apply them.
//!
//! This is the ground truth against which the events that clients receive are checked.
//!
//! It also tracks the members' *history*, the recent changes from which a client that reconnects
//! receives its missed events. The history is bounded, so old changes are *pruned*. A client that
//! has fallen behind it is not promised every event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};

use checkers::watch_checker::history;
use checkers::watch_checker::history::{Change, Observation};
use checkers::watch_checker::paths::{PathId, Paths};
use consensus::{ApplyListener, Measurement};
use machine::{Action, Applied, ChangeKind, Machine, Outcome};
use tokio::time::Instant;

/// The session timeout that marks the connect requests which a client abandons before a member
/// reads them. No other request uses this value.
pub(crate) const ABANDONED_TIMEOUT_MS: u32 = 7_777;

/// All changes, by the zxid of their transaction. The first member that applies one records it.
#[derive(Debug, Default)]
pub(crate) struct AppliedChanges {
    paths: Paths,
    znodes: Vec<PathId>,
    changes: Mutex<BTreeMap<i64, Vec<Change>>>,
    /// For each zxid, the newest transaction that had been pruned from the history by then.
    pruned_to: Mutex<BTreeMap<i64, i64>>,
    /// The first zxid after the newest feature level was reached.
    pub(crate) newest_level_from: OnceLock<i64>,
    /// When the first member applied the end of each session.
    session_ends: Mutex<BTreeMap<i64, Instant>>,
    /// Changes to a tree that were not reported, and commands that must not be in the log.
    violations: Mutex<Vec<String>>,
}

impl AppliedChanges {
    /// Records the changes of these znodes.
    pub(crate) fn new(paths: Paths, znodes: Vec<PathId>) -> Self {
        Self { paths, znodes, ..Self::default() }
    }

    /// Returns the first violation that was found during an apply.
    pub(crate) fn first_violation(&self) -> Option<String> {
        self.violations.lock().unwrap().first().cloned()
    }

    /// Returns when the log ended this session.
    pub(crate) fn session_end(&self, session: i64) -> Option<Instant> {
        self.session_ends.lock().unwrap().get(&session).copied()
    }

    /// Returns the newest transaction that had been pruned from the history at this zxid.
    pub(crate) fn pruned_to(&self, zxid: i64) -> i64 {
        self.pruned_to.lock().unwrap().range(..=zxid).next_back().map_or(0, |(_, pruned_to)| *pruned_to)
    }

    /// Returns whether a session ever fell behind the history, that is, whether changes after its
    /// last reply had been pruned by the time it received its next message.
    pub(crate) fn has_left_history(&self, observations: &[Observation]) -> bool {
        // The zxid of the last reply, and whether events have followed it.
        let mut seen = None;
        let mut has_later_events = false;
        let mut has_connected = false;

        for observation in observations {
            match *observation {
                Observation::ReplyReceived { zxid, .. } => {
                    if seen.is_some_and(|seen| seen < self.pruned_to(zxid)) {
                        return true;
                    }
                    seen = Some(zxid);
                    has_later_events = false;
                }
                Observation::EventReceived { .. } => has_later_events = true,
                // Even the first request may have set a watch, and have had no reply.
                Observation::Connected { last_zxid, .. } if has_connected => seen = seen.or(Some(last_zxid)),
                Observation::Connected { .. } => has_connected = true,
                _ => {}
            }
        }

        has_later_events && seen.is_some_and(|seen| seen < self.pruned_to(i64::MAX))
    }

    /// Records the end of a session, and checks that no abandoned connect request reaches the log.
    fn check_session(&self, command: &machine::Command, applied: &Applied) {
        if let Outcome::Closed { session, .. } = applied.outcome {
            self.session_ends.lock().unwrap().entry(session.to_wire()).or_insert_with(Instant::now);
        }

        if let Action::Open { timeout_ms, .. } | Action::Attach { timeout_ms, .. } = command.action
            && timeout_ms == ABANDONED_TIMEOUT_MS
        {
            let text = format!("a request from a closed stream was proposed: {:?}", applied.outcome);
            self.violations.lock().unwrap().push(text);
        }
    }

    /// Paths of the znodes.
    pub(crate) fn paths(&self) -> &Paths {
        &self.paths
    }

    /// Returns all changes in order.
    pub(crate) fn changes(&self) -> Vec<Change> {
        self.changes.lock().unwrap().values().flatten().copied().collect()
    }

    /// The deletions after `zxid` that have left the history.
    pub(crate) fn old_deletions_after(&self, zxid: i64) -> impl Iterator<Item = Change> {
        let old = zxid + 1..=self.pruned_to(i64::MAX);
        let deletions =
            self.changes().into_iter().filter(|change| change.kind == history::ChangeKind::Deleted);
        deletions.filter(move |change| old.contains(&change.zxid))
    }

    /// Returns the newest zxid that any member has applied.
    pub(crate) fn last_zxid(&self) -> i64 {
        self.pruned_to.lock().unwrap().last_key_value().map_or(0, |(zxid, _)| *zxid)
    }

    /// Returns the znodes that existed at a zxid, each with the zxid of its last change until then.
    pub(crate) fn tree_at(&self, zxid: i64) -> BTreeMap<PathId, i64> {
        let mut tree = BTreeMap::new();
        for change in self.changes.lock().unwrap().range(..=zxid).flat_map(|(_, changes)| changes) {
            match change.kind {
                history::ChangeKind::Deleted => tree.remove(&change.path),
                _ => tree.insert(change.path, change.zxid),
            };
        }
        tree
    }

    /// Returns which of the znodes exist on a member.
    fn existing_znodes(&self, machine: &Machine) -> BTreeSet<PathId> {
        self.znodes.iter().copied().filter(|path| machine.contains(self.paths.name(*path))).collect()
    }

    /// Checks that each creation and deletion is reported. Otherwise watches would miss it.
    fn compare(&self, mut before: BTreeSet<PathId>, applied: &Applied, after: &BTreeSet<PathId>) {
        for change in &applied.changes {
            let Some(path) = self.paths.find(change.path.as_str()) else { continue };
            match change.kind {
                ChangeKind::Created => _ = before.insert(path),
                ChangeKind::Deleted => _ = before.remove(&path),
                ChangeKind::DataChanged => {}
            }
        }

        if before != *after {
            let text =
                format!("{applied:?} left the znodes {after:?}, but reported changes that give {before:?}");
            self.violations.lock().unwrap().push(text);
        }
    }

    fn add(&self, applied: &Applied) {
        let zxid = i64::try_from(applied.zxid.get()).unwrap();
        let convert = |kind| match kind {
            ChangeKind::Created => history::ChangeKind::Created,
            ChangeKind::Deleted => history::ChangeKind::Deleted,
            ChangeKind::DataChanged => history::ChangeKind::DataChanged,
        };
        let found: Vec<Change> = applied
            .changes
            .iter()
            .filter_map(|change| {
                let path = self.paths.find(change.path.as_str())?;
                Some(Change { zxid, path, kind: convert(change.kind) })
            })
            .collect();

        if !found.is_empty() {
            self.changes.lock().unwrap().entry(zxid).or_insert(found);
        }
    }
}

/// An apply listener that records each apply, and then calls the member's own listener.
pub(crate) struct Recorder {
    applied: Arc<AppliedChanges>,
    listener: Arc<dyn ApplyListener>,
    /// The znodes that existed after the last transaction; `None` before the first one.
    existing: Mutex<Option<BTreeSet<PathId>>>,
}

impl Recorder {
    pub(crate) fn around(listener: Arc<dyn ApplyListener>, applied: &Arc<AppliedChanges>) -> Arc<Self> {
        Arc::new(Self { applied: applied.clone(), listener, existing: Mutex::default() })
    }
}

impl ApplyListener for Recorder {
    fn applied(&self, machine: &Machine, command: &machine::Command, applied: &Applied) {
        let mut existing = self.existing.lock().unwrap();
        let now = self.applied.existing_znodes(machine);
        if let Some(before) = existing.replace(now.clone()) {
            self.applied.compare(before, applied, &now);
        }

        self.applied.add(applied);
        if machine.feature_level() == machine::FeatureLevel::NEWEST {
            self.applied.newest_level_from.get_or_init(|| applied.zxid.to_wire() + 1);
        }
        self.applied
            .pruned_to
            .lock()
            .unwrap()
            .insert(applied.zxid.to_wire(), machine.history_pruned_to().to_wire());

        self.applied.check_session(command, applied);
        self.listener.applied(machine, command, applied);
    }

    fn replaced(&self, old: &Machine, new: &Machine) {
        *self.existing.lock().unwrap() = Some(self.applied.existing_znodes(new));
        self.listener.replaced(old, new);
    }

    fn reserve_for_snapshot(&self) -> Box<dyn Send> {
        self.listener.reserve_for_snapshot()
    }

    fn measured(&self, measurement: Measurement) {
        self.listener.measured(measurement);
    }
}
