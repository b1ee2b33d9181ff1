//! Compares the events that each session received with those that it should have received.
//!
//! This is a pure function of the recorded history. `expected_events` computes what each session's
//! watches require. This file walks through the session's observations, and reports events that
//! are missing, late, out of order, repeated or unexpected.
//!
//! Three rules decide most cases:
//!
//! * An event must precede every reply with the same or a higher zxid, because that reply *shows*
//!   the change. An event that is newer than the session's last reply is not required.
//! * A new connection may repeat the events after the zxid in its connect request. The delivery of
//!   older ones is *confirmed*, so repeating them is a violation.
//! * A member replicates a watch only after it has answered the request. If the client moves before
//!   that, the watch is *replicated late*, and its event may be late or come once more.

use std::collections::{HashMap, HashSet};

use proto::limits::SENT_EVENTS_REMEMBERED_MAX;
use proto::{EventKind, OpCode};

use super::counts::{BehaviorCounts, EventCounts};
use super::expected_events::{ChangeIndex, ExpectedEvent, Requirement, expected_events};
use super::history::{History, Millis, Observation, SessionLog};
use super::paths::{PathId, Paths};

/// How long a member waits for the watch list of a reconnected client. If the list arrives later,
/// the member has already sent the missed events of the replicated watches. Events of the other
/// watches follow after these.
const WATCH_LIST_WAIT_MS: Millis = 200;

/// Kind of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ViolationKind {
    /// An expected event never came.
    Missing,
    /// Another event came instead of the expected one.
    Replaced,
    /// An event came after a reply that shows the change.
    AfterReply,
    /// An event came after a later event.
    OutOfOrder,
    /// An event was repeated on the same connection, or after its delivery was confirmed.
    Duplicate,
    /// An event came that no watch requires, or for a change that never happened.
    Unexpected,
    /// A reply has a lower zxid than an earlier reply.
    ZxidDecreased,
    /// A violation that does not concern events.
    Other,
}

/// A violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Its kind.
    pub kind: ViolationKind,
    /// Its description.
    pub text: String,
    /// Index of the session and of the observation, if it concerns one.
    pub position: Option<(usize, usize)>,
    /// Zxid and znode of the event, if it concerns one.
    pub event: Option<(i64, PathId)>,
}

/// Result of a check.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// Event counts.
    pub counts: EventCounts,
    /// All violations.
    pub violations: Vec<Violation>,
}

/// Compares the events that sessions received with the events they must receive.
pub fn check(paths: &Paths, history: &History) -> Verdict {
    let mut result = Verdict::default();
    result.counts.changes = history.changes.len() as u64;

    let index = ChangeIndex::new(paths, &history.changes);
    for (session, log) in history.sessions.iter().enumerate() {
        let mut check =
            SessionCheck::new(paths, (session, log), expected_events(paths, history, &index, log));
        check.run();
        check.finish(&mut result);
    }

    result
}

/// State of an expected event, or of several equal ones that belong to one transaction.
#[derive(Debug)]
struct EventState {
    expected: ExpectedEvent,
    /// Number of expected events.
    count: u32,
    /// Number of received events: the maximum over all connections.
    received: u32,
    /// The last connection that received the event, and how often it came there.
    received_on: (u32, u32),
    /// Whether it came so early on that connection that the member remembers having sent it.
    is_remembered: bool,
    /// Whether another event for the same znode came instead.
    is_replaced: bool,
    /// Whether it came late, whether or not that was permitted.
    is_late: bool,
    /// How often it was repeated for watches that may have been replicated late.
    received_late: u32,
}

/// The check of one session, which goes through its observations in order.
struct SessionCheck<'a> {
    paths: &'a Paths,
    session: usize,
    log: &'a SessionLog,
    /// Index of the current observation.
    observation: usize,
    /// In the order of their zxids.
    events: Vec<EventState>,
    /// Indexes into `events`, by zxid, type and znode, and by znode alone.
    by_event: HashMap<(i64, EventKind, PathId), usize>,
    by_path: HashMap<PathId, Vec<usize>>,
    /// Number of the current connection, from 1.
    connection: u32,
    /// Number of events with a zxid on this connection.
    connection_events: usize,
    /// Znodes with an event that came out of order on this connection. Their newer events may
    /// follow again.
    rewound: HashSet<PathId>,
    /// Last zxid in the connect request of this connection.
    connect_zxid: i64,
    /// Highest zxid in a reply, over all connections.
    highest_zxid: i64,
    /// Highest zxid of an event on this connection.
    last_event: i64,
    /// Start of this connection, until the first reply.
    connected_at: Option<Millis>,
    counts: BehaviorCounts,
    violations: Vec<Violation>,
}

impl<'a> SessionCheck<'a> {
    fn new(paths: &'a Paths, (session, log): (usize, &'a SessionLog), expected: Vec<ExpectedEvent>) -> Self {
        let mut events: Vec<EventState> = Vec::with_capacity(expected.len());
        let mut by_event = HashMap::new();
        let mut by_path: HashMap<PathId, Vec<usize>> = HashMap::new();
        for event in expected {
            let position = *by_event.entry((event.zxid, event.kind, event.path)).or_insert(events.len());
            match events.get_mut(position) {
                Some(state) => {
                    state.count += 1;
                    state.expected.late_replicated_watches += event.late_replicated_watches;
                    state.expected.late_from_connection =
                        state.expected.late_from_connection.min(event.late_from_connection);
                    // If one of several equal events may be missing, it cannot be determined which
                    // one is.
                    state.expected.requirement = state.expected.requirement.min(event.requirement);
                }
                None => {
                    by_path.entry(event.path).or_default().push(position);
                    events.push(EventState {
                        expected: event,
                        count: 1,
                        received: 0,
                        received_on: (0, 0),
                        is_remembered: false,
                        is_replaced: false,
                        is_late: false,
                        received_late: 0,
                    });
                }
            }
        }

        Self {
            paths,
            session,
            log,
            observation: 0,
            events,
            by_event,
            by_path,
            connection: 0,
            connection_events: 0,
            rewound: HashSet::new(),
            connect_zxid: 0,
            highest_zxid: 0,
            last_event: 0,
            connected_at: None,
            counts: BehaviorCounts::default(),
            violations: Vec::new(),
        }
    }

    fn run(&mut self) {
        for (position, observation) in self.log.observations.iter().enumerate() {
            self.observation = position;
            match *observation {
                Observation::Connected { last_zxid, at, .. } => {
                    self.connection += 1;
                    self.connection_events = 0;
                    self.rewound.clear();
                    self.connected_at = Some(at);
                    self.connect_zxid = last_zxid;
                    self.last_event = 0;
                    self.counts.connections += 1;
                }
                Observation::EventReceived { zxid, kind, path, at } if zxid > 0 => {
                    self.event_received(zxid, kind, path, at);
                }
                Observation::EventReceived { kind, path, .. } => self.event_received_without_zxid(kind, path),
                Observation::InvalidEvent(ref text) => self.report(ViolationKind::Unexpected, None, text),
                // An early reply bypasses the mailbox, and shows no state.
                Observation::ReplyReceived { zxid: 0, op, .. }
                    if is_watch_list(op) || op == OpCode::Ping as i32 => {}
                // This reply may repeat the zxid of the connect request, which ignores pings. With
                // a newer zxid, the client could lose the events for the rest of its watch list.
                Observation::ReplyReceived { zxid, op, .. }
                    if is_watch_list(op) && (self.connect_zxid..self.highest_zxid).contains(&zxid) =>
                {
                    self.connected_at = None;
                }
                Observation::ReplyReceived { zxid, .. }
                | Observation::WatchSet { zxid, .. }
                | Observation::WatchRemoved { zxid, .. } => {
                    if zxid < self.highest_zxid {
                        let text = format!(
                            "a reply has zxid {zxid:#x}, an earlier one has {:#x}",
                            self.highest_zxid
                        );
                        self.report(ViolationKind::ZxidDecreased, None, &text);
                    }
                    self.highest_zxid = self.highest_zxid.max(zxid);
                    self.connected_at = None;
                }
                _ => {}
            }
        }
    }

    /// Matches an event with an expected one, and checks that it is neither repeated nor late.
    fn event_received(&mut self, zxid: i64, kind: EventKind, path: PathId, at: Millis) {
        self.counts.events += 1;
        self.connection_events += 1;
        let last_event = self.last_event;
        let highest_zxid = self.highest_zxid;
        self.last_event = self.last_event.max(zxid);

        let Some(&position) = self.by_event.get(&(zxid, kind, path)) else {
            return self.unexpected_event(zxid, kind, path);
        };

        let connection = self.connection;
        let connect_zxid = self.connect_zxid;
        let state = &mut self.events[position];
        let received_here = if state.received_on.0 == connection { state.received_on.1 + 1 } else { 1 };
        state.received_on = (connection, received_here);
        if received_here <= state.count {
            state.is_remembered = self.connection_events <= SENT_EVENTS_REMEMBERED_MAX;
            if zxid <= last_event && kind != EventKind::ChildrenChanged {
                self.rewound.insert(path);
            }
        }

        let is_rewound = kind != EventKind::ChildrenChanged && self.rewound.contains(&path);
        let is_new = received_here > state.received && received_here <= state.count;
        let requirement = state.expected.requirement;
        state.received = state.received.max(received_here).min(state.count);
        let is_after_reply = is_new && zxid <= highest_zxid;
        let is_out_of_order = zxid < last_event;
        if is_after_reply || is_out_of_order {
            state.is_late = true;
        }

        if !is_new {
            let may_repeat_after_reconnect = received_here <= state.count && zxid > connect_zxid;
            let may_repeat_for_late_watch = state.received_late < state.expected.late_replicated_watches
                && connection >= state.expected.late_from_connection
                && (received_here <= state.count || !state.is_remembered || is_rewound);

            if may_repeat_after_reconnect {
                self.counts.repeated += 1;
            } else if may_repeat_for_late_watch {
                state.received_late += 1;
                state.is_late = true;
                return;
            } else {
                let repetition = if received_here > state.count {
                    "on the same connection"
                } else {
                    "although its delivery was confirmed"
                };
                return self.report_event(ViolationKind::Duplicate, (zxid, kind, path), repetition);
            }
        }

        if requirement < Requirement::Required {
            return;
        }
        if is_after_reply {
            let reason = format!("after a reply with zxid {highest_zxid:#x}");
            self.report_event(ViolationKind::AfterReply, (zxid, kind, path), &reason);
        } else if is_out_of_order && self.connected_at.is_none_or(|since| at < since + WATCH_LIST_WAIT_MS) {
            let reason = format!("after an event with zxid {last_event:#x}");
            self.report_event(ViolationKind::OutOfOrder, (zxid, kind, path), &reason);
        }
    }

    /// Handles an event without a zxid. A member sends one if it derives the event by comparing
    /// Stats, or if it runs an older version. It counts as the first expected event that it can
    /// match.
    fn event_received_without_zxid(&mut self, kind: EventKind, path: PathId) {
        self.counts.events += 1;
        let highest_zxid = self.highest_zxid;
        let connect_zxid = self.connect_zxid;
        let connection = self.connection;
        let positions = self.by_path.get(&path).map_or(&[][..], Vec::as_slice);

        let fits = |state: &EventState| {
            state.expected.kind == kind && state.expected.zxid > highest_zxid && state.received < state.count
        };
        let first = positions.iter().copied().find(|position| fits(&self.events[*position]));
        if let Some(position) = first {
            let state = &mut self.events[position];
            state.received += 1;
            state.received_on = (connection, state.received);
            return;
        }

        let is_repetition = |state: &EventState| {
            state.expected.kind == kind
                && state.expected.zxid > connect_zxid
                && state.received_on.0 < connection
        };
        match positions.iter().copied().find(|position| is_repetition(&self.events[*position])) {
            Some(position) => {
                self.events[position].received_on = (connection, 1);
                self.counts.repeated += 1;
            }
            None => self.unexpected_event(i64::MAX, kind, path),
        }
    }

    /// Reports an event that matches no expected one. If a one-shot watch on its znode still waits
    /// for an earlier event, this one has replaced it. `zxid` is `i64::MAX` if the event has none.
    fn unexpected_event(&mut self, zxid: i64, kind: EventKind, path: PathId) {
        let positions = self.by_path.get(&path).map_or(&[][..], Vec::as_slice);

        let is_pending = |state: &EventState| {
            let ExpectedEvent { zxid: expected, watch, requirement, .. } = state.expected;
            watch.is_one_shot()
                && requirement > Requirement::Optional
                && expected <= zxid
                && state.received == 0
                && !state.is_replaced
        };

        match positions.iter().copied().find(|position| is_pending(&self.events[*position])) {
            Some(position) => {
                self.events[position].is_replaced = true;
                let ExpectedEvent { zxid: expected_zxid, kind: expected, .. } =
                    self.events[position].expected;
                let reason = format!("instead of `{expected}` of {expected_zxid:#x}");
                self.report_event(ViolationKind::Replaced, (zxid, kind, path), &reason);
            }
            None => self.report_event(ViolationKind::Unexpected, (zxid, kind, path), "no watch requires it"),
        }
    }

    /// Reports the required events that never came, and adds the session's results to the verdict.
    fn finish(mut self, verdict: &mut Verdict) {
        for text in &self.log.violations {
            let text = self.describe(text);
            self.violations.push(Violation { kind: ViolationKind::Other, text, position: None, event: None });
        }

        let mut missing_events = Vec::new();
        for state in &self.events {
            let ExpectedEvent { zxid, kind, path, watch, requirement, .. } = state.expected;
            // After the last reply of a session, it is unknown which events it would have received.
            if zxid > self.highest_zxid || requirement == Requirement::Optional {
                continue;
            }

            let count = &mut self.counts.watch(watch);
            let missing = u64::from(state.count - state.received);
            count.expected += u64::from(state.count);
            count.received += u64::from(state.received);
            count.late += u64::from(state.is_late);

            if missing > 0 && state.is_replaced {
                count.replaced += missing;
            } else if missing > 0 && requirement == Requirement::Unreplicated {
                count.unreplicated += missing;
            } else if missing > 0 && requirement == Requirement::Overtaken {
                count.overtaken += missing;
            } else if missing > 0 {
                count.missing += missing;
                missing_events
                    .push(((zxid, kind, path), format!("watch {watch:?} requires it, but it never came")));
            }
        }

        for (event, reason) in missing_events {
            // The first reply that shows the change: the event must come before it.
            let shows_change = |observation: &Observation| match observation {
                Observation::ReplyReceived { zxid, .. } => *zxid >= event.0,
                _ => false,
            };
            self.observation = self.log.observations.iter().position(shows_change).unwrap_or_default();
            self.report_event(ViolationKind::Missing, event, &reason);
        }

        verdict.counts.add(self.log.reconnect_behavior, &self.counts);
        for violation in &self.violations {
            *verdict.counts.violations.entry(violation.kind).or_default() += 1;
        }
        verdict.violations.append(&mut self.violations);
    }

    fn report_event(
        &mut self,
        violation_kind: ViolationKind,
        (zxid, kind, path): (i64, EventKind, PathId),
        reason: &str,
    ) {
        let zxid_text = if zxid == i64::MAX { "no zxid".to_owned() } else { format!("{zxid:#x}") };
        let text = format!("event `{kind} {}` of {zxid_text}: {reason}", self.paths.name(path));
        self.report(violation_kind, Some((zxid, path)), &text);
    }

    fn report(&mut self, kind: ViolationKind, event: Option<(i64, PathId)>, text: &str) {
        let text = format!("{} (connection {})", self.describe(text), self.connection);
        self.violations.push(Violation {
            kind,
            text,
            position: Some((self.session, self.observation)),
            event,
        });
    }

    fn describe(&self, text: &str) -> String {
        format!("{:#x} {:?}: {text}", self.log.session, self.log.reconnect_behavior)
    }
}

/// Whether this is the opcode with which a client resends its watches after a reconnect.
fn is_watch_list(op: i32) -> bool {
    op == OpCode::SetWatches as i32 || op == OpCode::SetWatches2 as i32
}
