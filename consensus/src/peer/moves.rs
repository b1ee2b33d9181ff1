//! Switches to the new address in a peer's server line, once that peer answers there.

use futures_util::future::join_all;
use proto::MemberId;
use proto::peer::LogStateReply;
use storage::incarnations::Incarnation;
use tracing::info;

use crate::peer::connections::Peers;

/// Runs until this member stops.
pub(crate) async fn follow(peers: Peers) {
    let addresses = peers.addresses();
    let mut changes = addresses.changes();
    while changes.wait_for(|_| !addresses.moves().is_empty()).await.is_ok() {
        join_all(addresses.moves().into_iter().map(|(peer, old, new)| probe(&peers, peer, old, new))).await;
        peers.election().metronome().next_beat(peers.timeouts().near().election_max).await;
    }
}

async fn probe(peers: &Peers, peer: MemberId, old: String, new: String) {
    let Some(answer) = peers.log_state_at(peer, &new).await else { return };

    // A machine with an empty disk cannot vote, so it does not displace one that can.
    let can_vote = |answer: LogStateReply| {
        let incarnation = Incarnation(answer.incarnations.get(&peer.get()).copied().unwrap_or_default());
        !answer.is_new && incarnation >= peers.identity().incarnations.of(peer)
    };
    if !answer.is_new || !peers.log_state_at(peer, &old).await.is_some_and(can_vote) {
        info!(%peer, old, new, "peer answers at its new address");
        peers.addresses().confirm(peer, &new);
    }
}
