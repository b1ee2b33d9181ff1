//! Opens the connections of the next term while the followers still wait for the old leader.
//!
//! After an election, the leader connects for its log and each follower for its proposals. With TLS
//! or a slow name service, that takes longer than the election. Keeping these connections open
//! between all members would multiply the keep-alive traffic of an idle ensemble.

use futures_util::future::join_all;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::FitnessRequest;
use proto::peer::ensemble_client::EnsembleClient;
use tokio::time::timeout;

use super::connections::Peers;
use super::identity::IdentifiedChannel;

/// Runs until it is dropped. It must share the runtime of the task that forwards proposals.
pub(crate) async fn run(peers: Peers) {
    let own = peers.identity().member;
    let election = peers.election();
    loop {
        let old_leader = election.wait_for_suspect_leader().await;
        let voters = election.voters();
        let survivors = || voters.ids().filter(|voter| *voter != old_leader);

        // The highest id stands first. A wrong guess costs only an idle connection.
        let Some(successor) = survivors().max() else { continue };
        let clients: Vec<_> = if successor == own {
            survivors().filter(|voter| *voter != own).filter_map(|voter| peers.log_probe(voter)).collect()
        } else {
            peers.proposal_client(successor).into_iter().map(|(client, _)| client).collect()
        };

        join_all(clients.into_iter().map(open)).await;
    }
}

/// Any call opens a connection, and this one changes nothing.
async fn open(mut client: EnsembleClient<IdentifiedChannel>) {
    drop(timeout(PEER_REPLY_TIMEOUT, client.standing(FitnessRequest {})).await);
}
