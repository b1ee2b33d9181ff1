//! Tracks one follower on the leader, and logs when it falls out of sync or recovers.

use proto::MemberId;
use std::time::Duration;

use tracing::{info, warn};

use super::commit_lag::{CommitLag, Pace};

/// What the leader has seen of a follower in its term.
#[derive(Debug, Default)]
pub(super) struct FollowerProgress {
    lag: CommitLag,
    /// `None` until its first answer.
    health: Option<Health>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    InSync,
    Silent,
    Lagging,
}

impl FollowerProgress {
    /// Whether the follower has lacked a committed entry for longer than the sync limit.
    pub(super) fn is_lagging(&self) -> bool {
        self.lag.pace() == Pace::Lagging
    }

    /// Records whether the follower responds, and up to which index it has acknowledged the log.
    pub(super) fn update(
        &mut self,
        follower: MemberId,
        responds: bool,
        matched: Option<u64>,
        committed: u64,
        sync_limit: Duration,
    ) {
        self.lag.update(matched, committed, sync_limit);
        let health = match (responds, self.is_lagging()) {
            // A new leader has no answers yet.
            (false, false) if self.health.is_none() => return,
            (false, _) => Health::Silent,
            (true, true) => Health::Lagging,
            (true, false) => Health::InSync,
        };

        let previous = self.health.replace(health).unwrap_or(Health::InSync);
        if previous == health {
            return;
        }

        let follower = follower.get();
        match health {
            Health::InSync => info!(follower, "follower is in sync again"),
            Health::Silent => warn!(follower, "follower is not responding; it is no longer in sync"),
            Health::Lagging => warn!(
                follower,
                ?sync_limit,
                "follower has lagged for longer than syncLimit; it is no longer in sync"
            ),
        }
    }
}
