//! Determines which followers respond to the leader, and which are in sync with it.

use std::time::Duration;

use openraft::{Instant as _, RaftMetrics};
use proto::MemberId;
use storage::raft::types::TypeConfig;

/// Whether a member has responded to the leader within `silence_max`. `metrics` are the leader's,
/// and the leader itself always counts as responding. False if this member is not the leader.
pub(crate) fn is_responding(
    metrics: &RaftMetrics<TypeConfig>,
    member: MemberId,
    silence_max: Duration,
) -> bool {
    let Some(last_responses) = &metrics.heartbeat else { return false };
    member == metrics.id
        || last_responses.get(&member).copied().flatten().is_some_and(|at| at.elapsed() <= silence_max)
}

/// Whether a member keeps up with the commit index, by what it has applied. Each member judges
/// itself (`status/commit_lag.rs`), and tells the leader in its answers to heartbeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pace {
    /// It has not reached a commit index of this leader yet, and still has time.
    #[default]
    CatchingUp,
    /// It applies each committed entry within `syncLimit`.
    InSync,
    /// It has failed to do so.
    Lagging,
}
