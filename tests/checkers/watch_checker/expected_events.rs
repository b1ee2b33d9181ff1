//! Derives the events that each session must receive from its watches and from the changes.
//!
//! A session's log is first reduced to watch periods: the ranges of zxids in which each watch
//! existed. Every matching change in a period is an expected event. A member replicates a watch
//! only after it has answered the request, so a fault in between weakens the [`Requirement`].
//!
//! For example, a session sets a data watch on `/a`, and the reply has zxid 5. If `/a` is written
//! at 7 and at 8, the period begins after 5, and the event of 7 is required. But if the member is
//! killed right after its reply, and the client does not resend its watches, no other member may
//! know the watch. The event is then [`Requirement::Unreplicated`], and may be missing.

use std::collections::{HashMap, VecDeque};

use proto::EventKind;

use super::history::{
    Change, ChangeKind, FaultRecord, History, Millis, Observation, ReconnectBehavior, SessionLog, Watch,
};
use super::paths::{PathId, Paths};

/// A member replicates a new watch within milliseconds after its answer. After this time without
/// any fault, all members know the watch.
const REPLICATION_MS: Millis = 1_000;

/// How strictly an event is required, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requirement {
    /// The event may or may not come. The reply to setting or removing the watch was lost, so it is
    /// unknown whether the watch existed.
    Optional,
    /// The event may be missing. The client does not resend its watches, and the only member that
    /// knew the watch was killed before it could replicate it.
    Unreplicated,
    /// The event may be missing. The client does not resend its watches. Before the only member
    /// that knew the watch could replicate it, the client set it again, removed it, or moved to a
    /// third connection.
    Overtaken,
    /// The event must come, but may be late. The client does not resend its watches, and the watch
    /// may have been replicated after the client had moved to another member.
    LateAllowed,
    /// The event must come, and before every message that shows the change.
    Required,
}

/// An event that a session must receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpectedEvent {
    /// Zxid of the change.
    pub zxid: i64,
    /// Event type.
    pub kind: EventKind,
    /// Path of the znode.
    pub path: PathId,
    /// Kind of the first watch that requires the event.
    pub watch: Watch,
    /// How strictly it is required.
    pub requirement: Requirement,
    /// The number of these watches that may have been replicated late. For each of them, the event
    /// may be delivered once more, after it came for another watch or for a resent watch. A member
    /// repeats an event that it remembers sending only after an older event of the same znode.
    pub late_replicated_watches: u32,
    /// First connection on which such a repetition may happen.
    pub late_from_connection: u32,
}

/// The period in which a watch exists, until it is set again or removed.
#[derive(Clone, Copy, Debug)]
struct WatchPeriod {
    watch: Watch,
    path: PathId,
    /// Covers changes after this zxid.
    after: i64,
    /// Covers changes up to and including this zxid.
    until: i64,
    requirement: Requirement,
    /// Set if the connection broke before the watch could be replicated. It is the first connection
    /// on which an event may be repeated late.
    late_from_connection: Option<u32>,
}

/// All events that a session must receive, in the order of the changes.
pub fn expected_events(
    paths: &Paths,
    history: &History,
    index: &ChangeIndex,
    log: &SessionLog,
) -> Vec<ExpectedEvent> {
    let changes = &history.changes;
    // Each event has a key: the position of its change, and whether it is the parent's event about
    // that change.
    let mut found: Vec<((u32, bool), ExpectedEvent)> = Vec::new();
    for period in watch_periods(log, &history.faults) {
        let first = changes.partition_point(|change| change.zxid <= period.after);
        let last = changes.partition_point(|change| change.zxid <= period.until);
        let range = first as u32..(last as u32).max(first as u32);

        let mut expect = |position: u32, is_child_change: bool, kind, path| {
            let zxid = changes[position as usize].zxid;
            let WatchPeriod { watch, requirement, .. } = period;
            let late_replicated_watches = u32::from(period.late_from_connection.is_some());
            let late_from_connection = period.late_from_connection.unwrap_or(u32::MAX);
            let event = ExpectedEvent {
                zxid,
                kind,
                path,
                watch,
                requirement,
                late_replicated_watches,
                late_from_connection,
            };
            found.push(((position, is_child_change), event));
        };

        match period.watch {
            Watch::Recursive => {
                for position in range {
                    let Change { path, kind: change_kind, .. } = changes[position as usize];
                    if paths.is_within(path, period.path) {
                        expect(position, false, change_kind.event(), path);
                    }
                }
            }
            Watch::Persistent => {
                for position in ChangeIndex::in_range(&index.own_changes, period.path, &range) {
                    expect(position, false, changes[position as usize].kind.event(), period.path);
                }
                for position in ChangeIndex::in_range(&index.child_changes, period.path, &range) {
                    expect(position, true, EventKind::ChildrenChanged, period.path);
                }
            }
            Watch::Data | Watch::Exists | Watch::Child => {
                // A child watch fires for the deletion of its znode, and for changes of children.
                let is_child = period.watch == Watch::Child;
                let own = ChangeIndex::in_range(&index.own_changes, period.path, &range)
                    .filter(|position| !is_child || changes[*position as usize].kind == ChangeKind::Deleted);
                let mut positions: Vec<(u32, bool)> = own.map(|position| (position, false)).collect();
                if is_child {
                    let child_changes = ChangeIndex::in_range(&index.child_changes, period.path, &range);
                    positions.extend(child_changes.map(|position| (position, true)));
                }

                // If it is unknown whether the watch existed, any of these may be its first event.
                let limit = if period.requirement == Requirement::Optional { usize::MAX } else { 1 };
                positions.sort_unstable();
                for (position, is_child_change) in positions.into_iter().take(limit) {
                    let kind = if is_child_change {
                        EventKind::ChildrenChanged
                    } else {
                        changes[position as usize].kind.event()
                    };
                    expect(position, is_child_change, kind, period.path);
                }
            }
        }
    }

    // If several watches require the same event, the strictest requirement counts. A member sends a
    // connection one event for each change.
    let sort_key = |(position, event): &((u32, bool), ExpectedEvent)| {
        (*position, event.path, std::cmp::Reverse(event.requirement), event.watch)
    };
    found.sort_unstable_by_key(sort_key);
    found.dedup_by(|(position, event), (first_position, first)| {
        let is_same = (*position, event.path) == (*first_position, first.path);
        if is_same {
            first.late_replicated_watches += event.late_replicated_watches;
            first.late_from_connection = first.late_from_connection.min(event.late_from_connection);
        }
        is_same
    });

    found.into_iter().map(|(_, event)| event).collect()
}

/// Positions of the changes of each znode and of its children.
#[derive(Debug, Default)]
pub struct ChangeIndex {
    own_changes: HashMap<PathId, Vec<u32>>,
    child_changes: HashMap<PathId, Vec<u32>>,
}

impl ChangeIndex {
    /// Indexes the changes of a history.
    pub fn new(paths: &Paths, changes: &[Change]) -> Self {
        let mut index = Self::default();
        for (position, change) in (0..).zip(changes) {
            index.own_changes.entry(change.path).or_default().push(position);
            if change.kind != ChangeKind::DataChanged
                && let Some(parent) = paths.parent(change.path)
            {
                index.child_changes.entry(parent).or_default().push(position);
            }
        }
        index
    }

    fn in_range(
        positions: &HashMap<PathId, Vec<u32>>,
        path: PathId,
        range: &std::ops::Range<u32>,
    ) -> impl Iterator<Item = u32> {
        let positions = positions.get(&path).map_or(&[][..], Vec::as_slice);
        let first = positions.partition_point(|position| *position < range.start);
        let last = positions.partition_point(|position| *position < range.end);
        positions[first..last.max(first)].iter().copied()
    }
}

/// State of a watch while a session's log is read.
#[derive(Debug, Default)]
struct WatchState {
    /// The periods of the watch that have not ended, as indexes into the reader's `periods`.
    open_periods: Vec<usize>,
    /// When the current connection set the watch, if no write was acknowledged afterwards.
    set_at: Option<Millis>,
    /// When the client left the only member that may know the watch.
    left_at: Option<Millis>,
    /// When the client left a member that may still replicate the watch, and the first connection
    /// on which that may repeat an event. Setting the watch again does not end this.
    late_copy: Option<(Millis, u32)>,
}

/// Reduces the log of a session to the periods in which its watches existed.
fn watch_periods(log: &SessionLog, faults: &[FaultRecord]) -> Vec<WatchPeriod> {
    let mut reader = WatchPeriodReader {
        periods: Vec::new(),
        watches: HashMap::new(),
        highest_zxid: 0,
        pending: VecDeque::new(),
        connection: 0,
    };
    let mut current_member = 0;
    let mut connected_at = 0;

    for observation in &log.observations {
        match *observation {
            Observation::Connected { member, at, .. } => {
                current_member = member;
                connected_at = at;
                reader.connection += 1;
            }
            Observation::ReplyReceived { zxid, .. } => reader.highest_zxid = reader.highest_zxid.max(zxid),
            Observation::SettingWatch(watch, path) => reader.pending.push_back((watch, path, true)),
            Observation::RemovingWatch(watch, path) => reader.pending.push_back((watch, path, false)),
            Observation::RequestFailed => _ = reader.pending.pop_front(),
            Observation::WatchSet { watch, path, zxid, at } => {
                reader.handle_replacement(watch, path, at, faults);
                reader.handle_set(watch, path, zxid, at, faults);
            }
            Observation::WatchRemoved { watch, path, zxid, at } => {
                reader.handle_replacement(watch, path, at, faults);
                reader.handle_removal(watch, path, zxid);
            }
            Observation::WriteAcknowledged => {
                reader.watches.values_mut().for_each(|state| state.set_at = None);
            }
            Observation::Disconnected { at } => {
                reader.handle_disconnect(log.reconnect_behavior, (current_member, connected_at), at, faults);
            }
            Observation::EventReceived { .. } | Observation::InvalidEvent(_) => {}
        }
    }
    reader.periods
}

/// Builds the watch periods from the observations of a session, in their order.
struct WatchPeriodReader {
    periods: Vec<WatchPeriod>,
    watches: HashMap<(Watch, PathId), WatchState>,
    /// Highest zxid in a reply so far.
    highest_zxid: i64,
    /// Requests without an answer, oldest first; `true` sets the watch, and `false` removes it.
    pending: VecDeque<(Watch, PathId, bool)>,
    /// Number of the connection.
    connection: u32,
}

impl WatchPeriodReader {
    fn open_period(&mut self, period: WatchPeriod) {
        let state = self.watches.entry((period.watch.slot(), period.path)).or_default();
        state.open_periods.push(self.periods.len());
        self.periods.push(period);
    }

    fn close_periods(&mut self, watch: Watch, path: PathId, zxid: i64) {
        if let Some(state) = self.watches.get_mut(&(watch.slot(), path)) {
            for period in state.open_periods.drain(..) {
                self.periods[period].until = zxid;
            }
        }
    }

    /// A client that sets or removes a watch before the previous member has replicated it relies on
    /// the new member's answer. Events between the two may be missing.
    fn handle_replacement(&mut self, watch: Watch, path: PathId, at: Millis, faults: &[FaultRecord]) {
        let Some(state) = self.watches.get_mut(&(watch.slot(), path)) else { return };
        let left_at = state.left_at.take();
        let may_be_unreplicated =
            left_at.is_some_and(|left_at| time_without_fault(left_at, at, faults) < REPLICATION_MS);

        if may_be_unreplicated {
            for &period in &state.open_periods {
                self.periods[period].requirement =
                    self.periods[period].requirement.min(Requirement::Overtaken);
            }
        }
    }

    fn handle_set(&mut self, watch: Watch, path: PathId, zxid: i64, at: Millis, faults: &[FaultRecord]) {
        let state = self.watches.entry((watch.slot(), path)).or_default();
        state.set_at = Some(at);
        state.late_copy.take_if(|(left_at, _)| time_without_fault(*left_at, at, faults) >= REPLICATION_MS);
        let late_from_connection = state.late_copy.map(|(_, connection)| connection);

        self.pending.pop_front();
        self.close_periods(watch, path, zxid);
        self.open_period(WatchPeriod {
            watch,
            path,
            after: zxid,
            until: i64::MAX,
            requirement: Requirement::Required,
            late_from_connection,
        });
    }

    /// A removal is answered only after it has been replicated.
    fn handle_removal(&mut self, watch: Watch, path: PathId, zxid: i64) {
        self.pending.pop_front();
        self.close_periods(watch, path, zxid);
        self.watches.entry((watch.slot(), path)).or_default().set_at = None;
    }

    /// Weakens the requirements of the watches that the broken connection leaves in doubt.
    fn handle_disconnect(
        &mut self,
        behavior: ReconnectBehavior,
        (member, connected_at): (usize, Millis),
        at: Millis,
        faults: &[FaultRecord],
    ) {
        let after = self.highest_zxid;

        // A client that resends its watches receives the missed events on the next connection.
        // There it does not resend a watch that has already fired. If the late replication arrives
        // after the client has moved on again, the event may be repeated.
        let next = self.connection + if behavior == ReconnectBehavior::Nothing { 1 } else { 2 };
        // First the requests that were never answered.
        while let Some((watch, path, is_set)) = self.pending.pop_front() {
            if is_set {
                // A frozen member answers the request when it wakes, and replicates the watch.
                self.watches.entry((watch.slot(), path)).or_default().late_copy = Some((at, next));
            } else {
                // From here on, it is unknown whether the watch exists.
                self.close_periods(watch, path, after);
            }
            self.open_period(WatchPeriod {
                watch,
                path,
                after,
                until: i64::MAX,
                requirement: Requirement::Optional,
                late_from_connection: is_set.then_some(next),
            });
        }

        // Then the watches that were set, but may not have been replicated.
        for state in self.watches.values_mut() {
            if state.left_at.is_some_and(|left_at| time_without_fault(left_at, at, faults) < REPLICATION_MS) {
                for &period in &state.open_periods {
                    self.periods[period].requirement =
                        self.periods[period].requirement.min(Requirement::Overtaken);
                }
            }

            let Some(set_at) = state.set_at.take() else { continue };
            // The member was killed while the client was connected or after it had left.
            let has_died = faults.iter().any(|fault| {
                let is_ours =
                    fault.is_kill && fault.member == member && fault.from.saturating_add(100) >= connected_at;
                is_ours && time_without_fault(set_at, fault.from, faults) < REPLICATION_MS
            });
            if !has_died && time_without_fault(set_at, at, faults) >= REPLICATION_MS {
                continue;
            }

            state.late_copy = Some((at, next));
            for &period in &state.open_periods {
                self.periods[period].late_from_connection.get_or_insert(next);
            }

            if behavior == ReconnectBehavior::Nothing {
                let requirement = if has_died { Requirement::Unreplicated } else { Requirement::LateAllowed };
                state.left_at = Some(at);
                for &period in &state.open_periods {
                    self.periods[period].requirement = self.periods[period].requirement.min(requirement);
                }
            }
        }
    }
}

/// Total time without any fault between two instants.
fn time_without_fault(from: Millis, until: Millis, faults: &[FaultRecord]) -> Millis {
    let mut total = 0;
    let mut at = from;
    for fault in faults.iter().filter(|fault| fault.until >= from) {
        total += fault.from.min(until).saturating_sub(at);
        at = at.max(fault.until);
    }
    total + until.saturating_sub(at)
}
