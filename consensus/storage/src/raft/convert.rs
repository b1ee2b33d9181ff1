//! Converts openraft types to protobuf and back, for the disk and for messages between members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::BasicNode;
use proto::MemberId;
use proto::state;
use runtime::Fault;
use tokio::time::Instant;

use crate::raft::types::{LogId, Membership, StoredMembership, Vote};

/// Encodes a log position.
pub fn encode_log_id(log_id: &LogId) -> state::Position {
    state::Position { term: **log_id.committed_leader_id(), index: log_id.index() }
}

/// Decodes a log position.
pub fn decode_log_id(position: state::Position) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

/// Encodes a vote.
pub fn encode_vote(vote: &Vote) -> state::Vote {
    state::Vote {
        term: vote.leader_id.term,
        member: vote.leader_id.voted_for.get(),
        committed: vote.committed,
    }
}

/// Decodes a vote.
pub fn decode_vote(vote: state::Vote) -> Vote {
    if vote.committed {
        Vote::new_committed(vote.term, MemberId::new(vote.member))
    } else {
        Vote::new(vote.term, MemberId::new(vote.member))
    }
}

/// Encodes a membership.
pub fn encode_membership(membership: &Membership) -> state::Membership {
    state::Membership {
        voters: membership
            .get_joint_config()
            .iter()
            .map(|voters| state::Voters { members: voters.iter().map(|id| id.get()).collect() })
            .collect(),
        addresses: membership.nodes().map(|(id, node)| (id.get(), node.addr.clone())).collect(),
    }
}

/// Decodes a membership.
pub fn decode_membership(membership: state::Membership) -> Result<Membership, Fault> {
    let voters: Vec<BTreeSet<MemberId>> = membership
        .voters
        .into_iter()
        .map(|voters| voters.members.into_iter().map(MemberId::new).collect())
        .collect();
    let nodes: BTreeMap<MemberId, BasicNode> = membership
        .addresses
        .into_iter()
        .map(|(id, address)| (MemberId::new(id), BasicNode::new(address)))
        .collect();
    if voters.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(voters, nodes).map_err(|error| Fault::Other(format!("decode a membership: {error}")))
}

/// Encodes a membership with the log position of its entry.
pub fn encode_stored_membership(stored: &StoredMembership) -> state::StoredMembership {
    state::StoredMembership {
        decided: stored.log_id().as_ref().map(encode_log_id),
        membership: Some(encode_membership(stored.membership())),
    }
}

/// Decodes a membership with the log position of its entry.
pub fn decode_stored_membership(stored: state::StoredMembership) -> Result<StoredMembership, Fault> {
    let decided = stored.decided.map(decode_log_id);
    Ok(StoredMembership::new(decided, decode_membership(stored.membership.unwrap_or_default())?))
}

/// A duration in whole milliseconds, at most 49 days.
pub fn encode_millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// Converts an age in a message into an instant: `ago_ms` before the message was received.
pub fn decode_age(received_at: Instant, ago_ms: u32) -> Instant {
    received_at.checked_sub(Duration::from_millis(ago_ms.into())).unwrap_or(received_at)
}
