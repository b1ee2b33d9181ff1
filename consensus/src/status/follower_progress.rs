//! Logs on the leader when a follower falls out of sync or recovers.

use proto::MemberId;
use tracing::{info, warn};

use crate::raft::progress::Pace;

/// What the leader has last logged about a follower in its term.
#[derive(Debug, Default)]
pub(super) struct FollowerProgress {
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
    /// Records the pace of the follower, which is `None` if it is not responding.
    pub(super) fn update(&mut self, follower: MemberId, pace: Option<Pace>) {
        let health = match pace {
            // A new leader has no answers yet.
            None if self.health.is_none() => return,
            None => Health::Silent,
            Some(Pace::CatchingUp) => self.health.unwrap_or(Health::InSync),
            Some(Pace::InSync) => Health::InSync,
            Some(Pace::Lagging) => Health::Lagging,
        };

        let previous = self.health.replace(health).unwrap_or(Health::InSync);
        if previous == health {
            return;
        }

        let follower = follower.get();
        match health {
            Health::InSync => info!(follower, "follower is in sync again"),
            Health::Silent => warn!(follower, "follower is not responding; it is no longer in sync"),
            Health::Lagging => {
                warn!(follower, "follower has lagged for longer than syncLimit; it is no longer in sync");
            }
        }
    }
}
