//! Defines the history: the recorded changes and session logs that the check works on.
//!
//! A history covers one [round](super::round), in which sessions write and watch while faults are
//! injected.

use proto::EventKind;

use super::paths::PathId;
pub use harness::watches::{ReconnectBehavior, Watch};
pub use harness::write_tracker::ChangeKind;

/// A change of one znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// Zxid of the transaction. A transaction may contain several changes.
    pub zxid: i64,
    /// The changed znode.
    pub path: PathId,
    /// Kind of the change.
    pub kind: ChangeKind,
}

/// Milliseconds since the round began.
pub type Millis = u32;

/// An observation of a client about its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// A member accepted the session.
    Connected {
        /// Id of the member.
        member: usize,
        /// Last zxid in the connect request.
        last_zxid: i64,
        /// Time of the observation.
        at: Millis,
    },
    /// A watch event was received.
    EventReceived {
        /// Zxid in the header; -1 if the member sent none.
        zxid: i64,
        /// Event type.
        kind: EventKind,
        /// The znode.
        path: PathId,
        /// Time of the observation.
        at: Millis,
    },
    /// A watch event was received that is invalid or has an unknown path.
    InvalidEvent(Box<str>),
    /// A reply was received. It reflects the state at `zxid`.
    ReplyReceived {
        /// Zxid in the header.
        zxid: i64,
        /// Opcode of the request.
        op: i32,
        /// Time of the observation.
        at: Millis,
    },
    /// A request to set a watch was sent.
    SettingWatch(Watch, PathId),
    /// The request was answered, and the watch is set.
    WatchSet {
        /// Kind of the watch.
        watch: Watch,
        /// Its path.
        path: PathId,
        /// Zxid of the reply.
        zxid: i64,
        /// Time of the observation.
        at: Millis,
    },
    /// A request to remove a watch was sent.
    RemovingWatch(Watch, PathId),
    /// The request was answered, and the watch does not exist.
    WatchRemoved {
        /// Kind of the watch.
        watch: Watch,
        /// Its path.
        path: PathId,
        /// Zxid of the reply.
        zxid: i64,
        /// Time of the observation.
        at: Millis,
    },
    /// The oldest unanswered request to set a watch failed.
    RequestFailed,
    /// A write of the session was acknowledged.
    WriteAcknowledged,
    /// The connection was closed by either side.
    Disconnected {
        /// Time when the client noticed.
        at: Millis,
    },
}

/// Everything that one session observed.
#[derive(Clone, Debug)]
pub struct SessionLog {
    /// Session id.
    pub session: i64,
    /// The watch list that it sends after a reconnect.
    pub reconnect_behavior: ReconnectBehavior,
    /// Observations in order.
    pub observations: Vec<Observation>,
    /// Violations that do not depend on watches.
    pub violations: Vec<String>,
}

/// A fault of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultRecord {
    /// Id of the member.
    pub member: usize,
    /// Whether the member was killed. Otherwise it was frozen or isolated.
    pub is_kill: bool,
    /// Beginning of the fault.
    pub from: Millis,
    /// End of the fault, including the recovery of the other members.
    pub until: Millis,
}

/// The history of one round.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// All changes in order.
    pub changes: Vec<Change>,
    /// All sessions that set watches.
    pub sessions: Vec<SessionLog>,
    /// All faults ordered by start time.
    pub faults: Vec<FaultRecord>,
}
