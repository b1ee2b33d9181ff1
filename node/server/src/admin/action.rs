//! Performs the side effects of four-letter words and AdminServer commands.
//!
//! The functions that choose an answer are pure, so they return an action for the caller to run.
use std::sync::atomic::Ordering::Relaxed;

use crate::admin::AdminState;

/// An action that an operator can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperatorAction {
    /// Resets the statistics of each connection.
    ResetConnections,
    /// Resets the server statistics and the ZooKeeper-compatible metrics.
    ResetStats,
    /// Sets the trace mask. The mask is stored and reported, but has no effect.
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
