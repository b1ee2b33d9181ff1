//! Queries a peer's log state: its term, last entry, membership and cluster id.
//!
//! A member with a new log or without a leader asks all its peers in each round of `join.rs`, to
//! decide whether it may bootstrap an ensemble, join one, or vote again. `data_probe.rs` asks
//! before the member has started, to learn whether the peers have data, and from which ensemble.
//!
//! [`ask`] returns the reply, and [`decode`] turns it into a [`Disk`]: the description of a
//! member's data that the rules in `recovery` work with.

use std::time::Duration;

use prost::Message;
use proto::peer::recollection_client::RecollectionClient;
use proto::peer::{LogStateReply, LogStateRequest};
use proto::{ClusterId, MemberId};
use storage::incarnations::Incarnation;
use storage::raft::convert;
use storage::raft::types::StoredMembership;
use tokio::time::timeout;

use crate::peer::identity::IdentifiedChannel;
use crate::recovery::{Disk, PeerLogState};

/// Queries a peer, and waits at most `limit` for its reply.
///
/// A peer may reject the caller, for example because it belongs to another ensemble. The rejection
/// still carries the encoded reply in its gRPC details, so it counts as an answer.
///
/// Returns `None` if nothing was learned: the peer is unreachable or too slow.
pub(crate) async fn ask(
    mut peer: RecollectionClient<IdentifiedChannel>,
    request: LogStateRequest,
    limit: Duration,
) -> Option<LogStateReply> {
    match timeout(limit, peer.recall(request)).await.ok()? {
        Ok(reply) => Some(reply.into_inner()),
        // An error without details, such as a failed connection, would decode as an empty disk.
        Err(error) if error.details().is_empty() => None,
        Err(rejection) => LogStateReply::decode(rejection.details()).ok(),
    }
}

/// Turns a reply into a [`Disk`]. Also returns the peer's membership, which has the addresses of
/// the members.
pub(crate) fn decode(reply: LogStateReply) -> (Disk, StoredMembership) {
    let log = PeerLogState {
        term: reply.term,
        last_log_id: reply.last.map(convert::decode_log_id),
        lost_entries: reply.lost_entries,
        // `is_new` means that the peer's log was created empty and has not caught up yet. Only then
        // does `new_log`, which says what the log may lack, have a meaning.
        new_log: reply.is_new.then(|| reply.new_log()),
        // A restore or an import has created the peer's log, and it has seen no leader since.
        is_origin: reply.is_origin,
    };

    // A membership that cannot be decoded is treated like a missing one. The rest of the reply
    // still counts.
    let stored = reply
        .membership
        .and_then(|encoded| convert::decode_stored_membership(encoded).ok())
        .unwrap_or_default();

    // The voters come from the peer's log, which has two sets of them during a membership change.
    // If the log has no membership, fall back to `file_voters`, the voters in the peer's `zoo.cfg`.
    let voters = match stored.log_id() {
        Some(_) => stored.membership().get_joint_config().clone(),
        None => vec![reply.file_voters.into_iter().map(MemberId::new).collect()],
    };

    let disk = Disk {
        cluster: ClusterId::new(reply.cluster),
        log,
        // The log id of the peer's newest membership entry, if it has one.
        members_at: *stored.log_id(),
        members: stored.nodes().map(|(id, _)| *id).collect(),
        voters,
        incarnations: reply
            .incarnations
            .iter()
            .map(|(id, number)| (MemberId::new(*id), Incarnation(*number)))
            .collect(),
    };
    (disk, stored)
}
