//! Queries a peer's log state: its term, last entry, membership and cluster id.
//!
//! On the wire, this is the method `Recall` of the gRPC service `Recollection`.

use std::time::Duration;

use prost::Message;
use proto::peer::recollection_client::RecollectionClient;
use proto::peer::{RecallReply, RecallRequest};
use proto::{ClusterId, MemberId};
use tokio::time::timeout;

use crate::membership::incarnations::Incarnation;
use crate::peer::identity::{IdentifiedChannel, cluster_id_of};
use crate::raft::convert;
use crate::raft::types::{LogId, StoredMembership};
use crate::recovery::{Disk, PeerLogState};

/// Queries a peer. A member of another ensemble rejects the request, but that is an answer too.
pub(crate) async fn ask(
    mut peer: RecollectionClient<IdentifiedChannel>,
    request: RecallRequest,
    limit: Duration,
) -> Option<RecallReply> {
    match timeout(limit, peer.recall(request)).await.ok()? {
        Ok(reply) => Some(reply.into_inner()),
        // An older build reveals only its cluster id. The made-up entry marks it as having data.
        Err(rejection) if rejection.details().is_empty() => Some(RecallReply {
            cluster: cluster_id_of(rejection.metadata()).ok()??.get(),
            last: Some(convert::encode_log_id(&LogId::new_term_index(1, 1))),
            ..RecallReply::default()
        }),
        Err(rejection) => RecallReply::decode(rejection.details()).ok(),
    }
}

/// Decodes an answer. The returned membership contains the members' addresses.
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
        None => vec![reply.file_voters.into_iter().map(MemberId::new).collect()],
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
