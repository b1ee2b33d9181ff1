//! Stands in for missed events in a mailbox, until the connection reads them from the history.
//!
//! The *mailbox* is the connection's queue of replies and events. A client misses events while it
//! is disconnected, or when a snapshot skips transactions on its member.

use machine::Replay;

use node_telemetry::metrics::CatchUpCause;

/// Any number of events, in constant memory.
#[derive(Clone, Debug, PartialEq)]
pub struct MissedEvents {
    /// A cursor into the history, from which the events are read in steps.
    pub(crate) replay: Replay,
    /// Why the client has missed them.
    pub(crate) cause: CatchUpCause,
    pub(crate) progress: ReplayProgress,
}

/// How far the connection has come with missed events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayProgress {
    /// It has not taken the first step.
    Waiting,
    /// It has taken a step.
    Sending,
    /// Some events are lost, and it has proposed the expiry of the session.
    Failed,
}

impl MissedEvents {
    /// Whether the client was connected when the events happened. It then expects no gap, and does
    /// not read its znodes again as after a reconnect.
    pub(crate) const fn are_live(&self) -> bool {
        matches!(self.cause, CatchUpCause::Snapshot)
    }
}
