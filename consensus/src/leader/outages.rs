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

    /// Judges the time since the last check. `is_in_contact`: a quorum answers and reports.
    pub(super) fn check(&mut self, metrics: &RaftMetrics<TypeConfig>, is_in_contact: bool) -> Service {
        let stuck_for = self.backlog.stuck_since(metrics).map_or(Duration::ZERO, |since| since.elapsed());
        // No member serves before the first commit of a term.
        let is_own = |last: LogId| **last.committed_leader_id() == metrics.current_term;
        self.judge(is_in_contact && metrics.cluster_committed.is_some_and(is_own), stuck_for)
    }

    /// `stuck_for` is how long entries have waited for a commit. No client attaches meanwhile.
    fn judge(&mut self, members_serve: bool, stuck_for: Duration) -> Service {
        // A slow commit only stops the clock, because each one may be as slow.
        self.is_interrupted |= !members_serve || stuck_for > self.sync_limit;
        if !members_serve || stuck_for >= self.outage_min {
            return Service::Interrupted;
        }
        let was_interrupted = std::mem::take(&mut self.is_interrupted);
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
            assert_eq!(outages.judge(can_serve, Duration::ZERO), expected, "row {row}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_commit_stops_the_clock_and_a_hung_one_is_an_outage() {
        let second = Duration::from_secs(1);
        let mut outages = Outages::new(second, 10 * second);
        assert_eq!(outages.judge(true, second / 2), Running);
        for (stuck_for, afterwards) in [(9 * second, Running), (11 * second, Restored)] {
            tokio::time::advance(stuck_for).await;
            assert_eq!(outages.judge(true, stuck_for), Interrupted);
            assert_eq!(outages.judge(true, Duration::ZERO), afterwards);
        }
    }
}
