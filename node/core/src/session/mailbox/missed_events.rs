//! Stands in for missed events in a mailbox, until the connection reads them from the history.

use machine::Replay;

use node_telemetry::metrics::CatchUpCause;

/// Any number of events, in constant memory.
#[derive(Clone, Debug, PartialEq)]
pub struct MissedEvents {
    pub(crate) replay: Replay,
    pub(crate) cause: CatchUpCause,
    /// Whether the connection has taken a step.
    pub(crate) has_begun: bool,
}

impl MissedEvents {
    /// Whether the client was connected when the events happened. It then expects no gap, and does
    /// not read its znodes again as after a reconnect.
    pub(crate) const fn are_live(&self) -> bool {
        matches!(self.cause, CatchUpCause::Snapshot)
    }
}
