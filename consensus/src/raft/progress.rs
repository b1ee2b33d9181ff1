//! Determines which followers respond to the leader, and which are in sync with it.

use proto::MemberId;
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics};
use proto::limits;

use crate::raft::types::{LogId, TypeConfig};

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

/// Whether the member is responding and has nearly all of the leader's log.
pub(crate) fn is_in_sync(metrics: &RaftMetrics<TypeConfig>, member: MemberId, silence_max: Duration) -> bool {
    let Some(matched) = &metrics.replication else { return false };
    let last_index = matched.get(&member).and_then(Option::as_ref).map(LogId::index);
    let is_near = |last_index| {
        metrics.last_log_index.unwrap_or(0).saturating_sub(last_index) <= limits::APPEND_ENTRIES_MAX
    };
    is_responding(metrics, member, silence_max) && (member == metrics.id || last_index.is_some_and(is_near))
}
