//! Describes this member's log to a peer that is starting or has no leader.
//!
//! It answers two questions of [`bootstrap`](crate::bootstrap). The *log state query* (`Recall`)
//! asks what is on this disk, so that the peer can decide whether to bootstrap, join or wait. The
//! *commit probe* asks for the last committed entry, so that a peer with a restored disk does not
//! outvote it.

use std::collections::BTreeSet;

use proto::ClusterId;
use proto::MemberId;
use proto::peer::{LastCommitReply, LastCommitRequest, LogStateReply};
use storage::lineage::HashedLogId;
use storage::log::LogStore;
use storage::raft::convert;

use super::Peers;
use super::identity::MemberIdentity;
use crate::apply::Raft;

/// Answers a log state query. Returns `None` if Raft has stopped.
pub(crate) async fn describe(
    raft: &Raft,
    log: &LogStore,
    peers: &Peers,
    configured_voters: &BTreeSet<MemberId>,
) -> Option<LogStateReply> {
    let MemberIdentity { member, cluster_id, incarnations, .. } = &**peers.identity();
    let recovery = peers.election().voter_recovery();

    // The caller may have claimed a new incarnation, which locks its old machine out. These claims
    // are read first, so that term and log include everything that the old machine has taken part
    // in. The caller asks again until its claim is durable here.
    let durable = incarnations.durable();
    let state = raft.with_raft_state(|state| (*state.vote_ref(), state.membership_state.effective().clone()));
    let (vote, membership) = state.await.ok()?;

    // A restore or an import leaves a log without entries, at a membership, with a vote for itself.
    let is_origin = log.last().is_some_and(|last| *membership.log_id() == Some(last))
        && log.has_no_entries()
        && !vote.committed
        && vote.leader_id.voted_for == *member;

    Some(LogStateReply {
        term: vote.leader_id.term,
        is_origin,
        // The end of the log, because it holds everything that this member may have sent to others.
        last: log.last().as_ref().map(convert::encode_log_id),
        lost_entries: log.may_have_lost_votes(),
        is_new: recovery.is_recovering(),
        new_log: recovery.new_log(log).into(),
        membership: Some(convert::encode_stored_membership(&membership)),
        incarnations: durable.iter().map(|(member, newest)| (member.get(), newest.0)).collect(),
        cluster: cluster_id.get().map_or(0, ClusterId::get),
        file_voters: configured_voters.iter().map(|id| id.get()).collect(),
    })
}

/// Answers a commit probe from a member of this ensemble. It names no commit if this member lacks
/// the caller's: if each has commits that the other lacks, the majority decides which side loses
/// them.
pub(super) fn last_commit(peers: &Peers, request: LastCommitRequest) -> LastCommitReply {
    let lineage = &peers.divergence_check().lineage;
    let callers_commit = request.committed.and_then(HashedLogId::decode);
    let has_callers_commit = callers_commit.is_none_or(|commit| !lineage.lacks(commit));
    // The caller would wait forever for a member that cannot be elected.
    let is_voter = peers.election().voters().ids().any(|voter| voter == peers.identity().member);

    match lineage.committed() {
        Some(commit) if has_callers_commit && is_voter => {
            LastCommitReply { committed: Some(convert::encode_log_id(&commit.at)) }
        }
        _ => LastCommitReply { committed: None },
    }
}
