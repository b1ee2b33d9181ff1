//! Tells a leader since when it has had entries, and has committed none of them.

use openraft::RaftMetrics;
use tokio::time::Instant;

use crate::raft::types::{LogId, TypeConfig};

/// The commit index, and since when entries have waited behind it.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    committed: Option<LogId>,
    since: Option<Instant>,
}

impl Backlog {
    /// `None` if all entries are committed. The time is that of the first call that has seen them.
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
