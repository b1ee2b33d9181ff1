//! Determines whether this member is in sync: whether it applies what the leader commits.
//!
//! Under load, a position is always a little behind. So it is given a *target*, the commit index at
//! one moment, and is in sync if it reaches that target within `syncLimit`.

use std::ops::Range;
use std::time::Duration;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use tokio::time::Instant;

use crate::raft::progress::Pace;

/// Tracks the position up to which this member has applied the log.
///
/// The position must reach each target within the sync limit, and the next target is the commit
/// index of that moment. Progress alone is not enough, because a slow link would let a member fall
/// behind without limit. So a position in sync is at most two sync limits old.
#[derive(Debug, Default)]
pub(super) struct CommitLag {
    /// The commit index to reach, and when it was known.
    target: Option<(u64, Instant)>,
    pace: Pace,
    /// From the start of this process's last pause until it has read what arrived meanwhile.
    last_pause: Option<Range<Instant>>,
}

impl CommitLag {
    pub(super) fn pace(&self) -> Pace {
        self.pace
    }

    /// Requires the position to catch up again.
    pub(super) fn reset(&mut self) {
        self.target = None;
        self.pace = Pace::default();
    }

    /// Records a pause of this process that began at `began`. A commit index that becomes known in
    /// the next `wake_up_time` may be as old as that.
    pub(super) fn record_pause(&mut self, began: Instant, wake_up_time: Duration) {
        let unfinished = self.last_pause.take().filter(|last| last.contains(&began));
        self.last_pause = Some(unfinished.map_or(began, |last| last.start)..Instant::now() + wake_up_time);
    }

    /// Records the position and the commit index at this moment.
    pub(super) fn update(&mut self, position: Option<u64>, committed: u64, sync_limit: Duration) {
        let now = Instant::now();
        let pause = self.last_pause.as_ref().filter(|pause| pause.contains(&now));
        let next_target = (committed, pause.map_or(now, |pause| pause.start));
        let (target, since) = *self.target.get_or_insert(next_target);
        let is_late = now.duration_since(since) > sync_limit;
        #[cfg(any(test, feature = "simulation"))]
        let is_late = is_late && !is_injected(Bug::LagIgnored);

        self.pace = if position >= Some(committed) {
            Pace::InSync
        } else if is_late {
            // Reaching the target does not help now: if it was set before this process was
            // suspended, it says nothing about the present.
            Pace::Lagging
        } else if position >= Some(target) {
            Pace::InSync
        } else {
            // There is still time to reach the target.
            return;
        };

        // Without a backlog there is no target, so that idle time does not count.
        self.target = (position < Some(committed)).then_some(next_target);
    }

    /// Records that the commit index is unknown at this moment. A position cannot get in sync
    /// meanwhile, and stays in sync for at most the sync limit.
    pub(super) fn update_without_commit_index(&mut self, sync_limit: Duration) {
        if self.pace == Pace::InSync {
            let (_, since) = self.target.get_or_insert((0, Instant::now()));
            if since.elapsed() <= sync_limit {
                return;
            }
            self.pace = Pace::Lagging;
        }
        self.target = None;
    }
}

#[cfg(test)]
mod tests {
    use super::Pace::{CatchingUp, InSync, Lagging};
    use super::*;

    /// Checks rows of (seconds since the last row, position, commit index, pace), with a sync limit
    /// of 10 s.
    async fn check(rows: &[(u64, u64, u64, Pace)]) {
        let mut lag = CommitLag::default();
        for (row, (seconds, position, committed, expected)) in rows.iter().enumerate() {
            tokio::time::advance(Duration::from_secs(*seconds)).await;
            lag.update(Some(*position), *committed, Duration::from_secs(10));
            assert_eq!(lag.pace(), *expected, "row {row}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn position_that_follows_a_moving_commit_index_is_in_sync() {
        check(&[(0, 0, 50, CatchingUp), (9, 50, 90, InSync), (9, 90, 130, InSync), (9, 130, 170, InSync)])
            .await;
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_position_lags_until_it_catches_up() {
        check(&[
            (0, 5, 5, InSync),
            (60, 5, 6, InSync),
            (10, 5, 6, InSync),
            (1, 5, 7, Lagging),
            (1, 7, 7, InSync),
        ])
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn slow_progress_lags_too() {
        check(&[(0, 5, 5, InSync), (1, 6, 90, InSync), (6, 7, 180, InSync), (6, 8, 270, Lagging)]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn position_stays_in_sync_without_a_commit_index_only_for_the_sync_limit() {
        let limit = Duration::from_secs(10);
        let mut lag = CommitLag::default();
        lag.update_without_commit_index(limit);
        assert_eq!(lag.pace(), CatchingUp);

        lag.update(Some(5), 5, limit);
        for (seconds, expected) in [(60, InSync), (10, InSync), (1, Lagging), (1, Lagging)] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            lag.update_without_commit_index(limit);
            assert_eq!(lag.pace(), expected);
        }

        lag.update(Some(5), 7, limit);
        assert_eq!(lag.pace(), Lagging);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_counts_toward_the_lag_that_it_has_hidden() {
        let limit = Duration::from_secs(10);
        let paces_after_pause = async |seconds| {
            let mut lag = CommitLag::default();
            lag.update(Some(5), 5, limit);
            let began = Instant::now();
            tokio::time::advance(Duration::from_secs(seconds)).await;
            lag.record_pause(began, Duration::from_secs(1));

            // The first message after the pause is an old one. Entries arrive only at the end.
            let mut paces = Vec::new();
            for (seconds, position, committed) in
                [(0, 6, 6), (0, 6, 90), (3, 6, 90), (0, 90, 90), (9, 90, 99)]
            {
                tokio::time::advance(Duration::from_secs(seconds)).await;
                lag.update(Some(position), committed, limit);
                paces.push(lag.pace());
            }
            paces
        };

        assert_eq!(paces_after_pause(2).await, [InSync; 5]);
        assert_eq!(paces_after_pause(8).await, [InSync, InSync, Lagging, InSync, InSync]);
        assert_eq!(paces_after_pause(60).await, [InSync, Lagging, Lagging, InSync, InSync]);
    }

    #[tokio::test(start_paused = true)]
    async fn old_target_does_not_end_the_lag() {
        check(&[(0, 0, 50, CatchingUp), (11, 0, 90, Lagging), (1, 50, 95, Lagging), (1, 90, 99, InSync)])
            .await;
    }
}
