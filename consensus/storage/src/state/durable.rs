//! Tracks the log position up to which the state on disk is durable.
//!
//! The log may be purged only up to that position. openraft's own snapshot position is not enough,
//! because it covers everything that could be sent in a snapshot. After a restart, a member has
//! replayed its log and can send the result, but little of it is on disk yet.

use std::sync::Arc;

use openraft::RaftMetrics;
use parking_lot::Mutex;

use crate::raft::types::{LogId, TypeConfig};

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};

/// The position from which the state would recover after a power failure. Clones share it.
#[derive(Clone, Debug)]
pub struct DurablePosition(Arc<Mutex<Option<LogId>>>);

impl DurablePosition {
    /// Starts at the position of the state that was loaded from disk.
    pub fn new(position: Option<LogId>) -> Self {
        Self(Arc::new(Mutex::new(position)))
    }

    /// Records that the state is durable up to this position.
    pub fn advance(&self, upto: Option<LogId>) {
        let mut durable = self.0.lock();
        *durable = upto.max(*durable);
    }

    /// The position up to which the log may be purged: the state is durable there, and openraft
    /// agrees. openraft never purges beyond its own snapshot position.
    pub fn purgeable(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<LogId> {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::PurgedAtStart) {
            return metrics.snapshot;
        }
        metrics.snapshot.min(*self.0.lock())
    }
}
