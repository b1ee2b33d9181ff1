//! Tells a leader since when it has had entries, and has committed none of them.

use openraft::RaftMetrics;
use tokio::time::Instant;

use crate::raft::types::{LogId, TypeConfig};

/// The commit index, and since when entries have waited behind it.
#[derive(Debug, Default)]
pub(super) struct Backlog(Option<(Option<LogId>, Instant)>);

impl Backlog {
    /// `None` if all entries are committed. The time is that of the first call that has seen them.
    pub(super) fn stuck_since(&mut self, metrics: &RaftMetrics<TypeConfig>) -> Option<Instant> {
        let committed = metrics.cluster_committed;
        let has_backlog = metrics.last_log_index > committed.as_ref().map(LogId::index);
        let unchanged = self.0.filter(|(index, _)| *index == committed);
        self.0 = has_backlog.then(|| unchanged.unwrap_or((committed, Instant::now())));
        self.0.map(|(_, since)| since)
    }
}
