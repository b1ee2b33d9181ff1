//! Performs the actions that operators can request.
use std::sync::atomic::Ordering::Relaxed;

use crate::admin::AdminState;

/// An action that an operator can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperatorAction {
    /// Resets the statistics of each connection.
    ResetConnections,
    /// Resets the statistics of the server and the metrics with ZooKeeper's names.
    ResetStats,
    /// Sets the trace mask. It is stored and returned, but traces nothing.
    SetTraceMask(i64),
}

/// ZooKeeper's initial trace mask.
pub(crate) const TRACE_MASK: i64 = 0b1_0011_0010;

impl OperatorAction {
    /// Performs the action.
    pub(crate) fn perform(self, context: &AdminState) {
        match self {
            Self::ResetConnections => context.stats.reset_connections(),
            Self::ResetStats => {
                context.stats.reset();
                context.metrics.reset();
            }
            Self::SetTraceMask(mask) => context.trace_mask.store(mask, Relaxed),
        }
    }
}
