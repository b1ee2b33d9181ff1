//! Asks a member what is on its disk, and gives that answer.

use std::collections::BTreeSet;
use std::time::Duration;

use prost::Message;
use proto::peer::recollection_client::RecollectionClient;
use proto::peer::{RecallReply, RecallRequest};
use proto::{ClusterId, MemberId};
use tokio::time::timeout;

use super::Peers;
use super::connections::IdentifiedChannel;
use super::identity::{MemberIdentity, cluster_id_of};
use crate::apply::Raft;
use crate::election::voter_recovery::{Disk, PeerLogState, had_leader};
use crate::log::LogStore;
use crate::membership::incarnations::Incarnation;
use crate::raft::convert;
use crate::raft::types::{LogId, StoredMembership};

/// The answer of this member, whose `file` has these voters. `None` if Raft has stopped.
pub(crate) async fn describe(
    raft: &Raft,
    log: &LogStore,
    peers: &Peers,
    file: &BTreeSet<u64>,
) -> Option<RecallReply> {
    let MemberIdentity { member, cluster_id, feature_levels, incarnations, .. } = &**peers.identity();
    let recovery = &peers.election().voter_recovery;

    // The incarnations are read first, so that term and log include everything that an old machine
    // has taken part in. The caller asks again until its claim is durable here.
    let durable = incarnations.durable();
    let state = raft.with_raft_state(|state| {
        (*state.vote_ref(), state.cluster_committed().copied(), state.membership_state.effective().clone())
    });
    let (vote, committed, membership) = state.await.ok()?;

    // Offline commands leave a log without entries, at a membership, with a vote for itself.
    let is_origin = log.last().is_some_and(|last| *membership.log_id() == Some(last))
        && log.has_no_entries()
        && !vote.committed
        && vote.leader_id.voted_for == member.get();

    Some(RecallReply {
        term: vote.leader_id.term,
        is_origin,
        // The end of the log, because it holds everything that this member may have sent to others.
        last: log.last().as_ref().map(convert::encode_log_id),
        begun: had_leader(committed) || recovery.may_have_lost_votes(),
        lost_entries: log.may_have_lost_votes(),
        new: recovery.is_recovering(),
        new_log: recovery.new_log(log).into(),
        membership: Some(convert::encode_stored_membership(&membership)),
        incarnations: durable.iter().map(|(member, newest)| (member.get(), newest.0)).collect(),
        // The first preview build neither sends nor checks incarnations.
        requires_incarnation: feature_levels.excludes_first_preview() || !durable.is_empty(),
        cluster: cluster_id.get().map_or(0, ClusterId::get),
        file_voters: file.iter().copied().collect(),
    })
}

/// Asks a peer. The rejection by a member of another ensemble is an answer too.
pub(crate) async fn ask(
    mut peer: RecollectionClient<IdentifiedChannel>,
    request: RecallRequest,
    limit: Duration,
) -> Option<RecallReply> {
    match timeout(limit, peer.recall(request)).await.ok()? {
        Ok(reply) => Some(reply.into_inner()),
        // An older build names only its ensemble.
        Err(rejection) if rejection.details().is_empty() => Some(RecallReply {
            cluster: cluster_id_of(rejection.metadata()).ok()??.get(),
            last: Some(convert::encode_log_id(&LogId::new_term_index(1, 1))),
            ..RecallReply::default()
        }),
        Err(rejection) => RecallReply::decode(rejection.details()).ok(),
    }
}

/// Reads an answer. The membership has the addresses of the members.
pub(crate) fn decode(reply: RecallReply) -> (Disk, StoredMembership) {
    let log = PeerLogState {
        term: reply.term,
        last_log_id: reply.last.map(convert::decode_log_id),
        lost_entries: reply.lost_entries,
        new_log: reply.new.then(|| reply.new_log()),
        is_origin: reply.is_origin,
    };

    let stored = reply
        .membership
        .and_then(|encoded| convert::decode_stored_membership(encoded).ok())
        .unwrap_or_default();
    let voters = match stored.log_id() {
        Some(_) => stored.membership().get_joint_config().clone(),
        None if reply.file_voters.is_empty() => Vec::new(),
        None => vec![reply.file_voters.into_iter().collect()],
    };
    let disk = Disk {
        cluster: ClusterId::new(reply.cluster),
        log,
        members_at: *stored.log_id(),
        members: stored.nodes().map(|(id, _)| *id).collect(),
        voters,
        incarnations: reply
            .incarnations
            .iter()
            .map(|(id, number)| (MemberId::new(*id), Incarnation(*number)))
            .collect(),
        requires_incarnation: reply.requires_incarnation,
    };
    (disk, stored)
}
