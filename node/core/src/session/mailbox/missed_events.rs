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
    /// Whether the connection has read the first step.
    pub(crate) has_begun: bool,
}

impl MissedEvents {
    /// Whether the client was connected when the events happened. It then expects no gap, and does
    /// not read its znodes again as after a reconnect.
    pub(crate) const fn are_live(&self) -> bool {
        matches!(self.cause, CatchUpCause::Snapshot)
    }
}
