//! Tracks how long the leader has had uncommitted entries without committing any of them.

use openraft::RaftMetrics;
use tokio::time::Instant;

use storage::raft::types::{LogId, TypeConfig};

/// The commit index, and the time since which later entries have been waiting.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    committed: Option<LogId>,
    since: Option<Instant>,
}

impl Backlog {
    /// Returns when commits stopped advancing, as first observed by a call of this method, or
    /// `None` if all entries are committed.
    pub(super) fn stuck_since(&mut self, metrics: &RaftMetrics<TypeConfig>) -> Option<Instant> {
        let committed = metrics.cluster_committed;
        let has_backlog = metrics.last_log_index > committed.as_ref().map(LogId::index);
        let has_advanced = committed != self.committed;
        self.committed = committed;

        if !has_backlog {
            self.since = None;
        } else if has_advanced || self.since.is_none() {
            self.since = Some(Instant::now());
        }
        self.since
    }
}
