//! Tells the leader whether clients can be served, because only then may their sessions age.

use std::time::Duration;

use openraft::RaftMetrics;
use tokio::time::Instant;

use crate::leader::backlog::Backlog;
use crate::raft::types::{LogId, TypeConfig};

/// What a check of the service means for the sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// Clients could be served since the last check.
    Running,
    /// Clients cannot be served. This time does not count.
    Interrupted,
    /// An outage has ended that was long enough for members to disconnect their clients. Each
    /// session gets its full timeout, because its client must find a member again.
    Restored,
}

/// Follows the service in one term.
#[derive(Debug)]
pub(super) struct Outages {
    /// A shorter interruption only stops the clock. Otherwise frequent small ones would keep the
    /// locks of dead clients for ever.
    outage_min: Duration,
    sync_limit: Duration,
    served_at: Instant,
    is_interrupted: bool,
    backlog: Backlog,
}

impl Outages {
    /// Begins at the election.
    pub(super) fn new(outage_min: Duration, sync_limit: Duration) -> Self {
        Self {
            outage_min,
            sync_limit,
            served_at: Instant::now(),
            is_interrupted: true,
            backlog: Backlog::default(),
        }
    }

    /// Whether the leader commits entries: it has done so in its term, and none has waited for
    /// `syncLimit`. No member serves before the first commit, and no client can attach without one.
    pub(super) fn commits(&mut self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let is_stuck =
            self.backlog.stuck_since(metrics).is_some_and(|since| since.elapsed() > self.sync_limit);
        let is_own = |last: LogId| **last.committed_leader_id() == metrics.current_term;
        metrics.cluster_committed.is_some_and(is_own) && !is_stuck
    }

    /// Records whether clients can be served now.
    pub(super) fn check(&mut self, can_serve: bool) -> Service {
        let was_interrupted = std::mem::replace(&mut self.is_interrupted, !can_serve);
        if !can_serve {
            return Service::Interrupted;
        }
        let gap = std::mem::replace(&mut self.served_at, Instant::now()).elapsed();
        if was_interrupted && gap >= self.outage_min { Service::Restored } else { Service::Running }
    }
}

#[cfg(test)]
mod tests {
    use super::Service::{Interrupted, Restored, Running};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_interruption_restores_the_timeouts() {
        let mut outages = Outages::new(Duration::from_secs(1), Duration::MAX);
        let rows = [
            (100, true, Running),
            (250, false, Interrupted),
            (250, true, Running),
            (250, false, Interrupted),
            (500, false, Interrupted),
            (250, true, Restored),
            (2_000, true, Running),
        ];
        for (row, (millis, can_serve, expected)) in rows.into_iter().enumerate() {
            tokio::time::advance(Duration::from_millis(millis)).await;
            assert_eq!(outages.check(can_serve), expected, "row {row}");
        }
    }
}
