//! Listens for peers, and bootstraps an ensemble if this member has never been part of one.

use std::collections::BTreeMap;
use std::fmt::Display;

use openraft::BasicNode;
use openraft::errors::{InitializeError, RaftError};
use tracing::info;

use crate::lifecycle::raft_node::RaftNode;
use crate::peer::{self, PeerServiceParts, Transport};
use crate::runtime::tasks::Tasks;
use crate::{Config, Fault};

/// Serves the peers, and writes the first log entry unless this member has a log or must wait for a
/// leader.
pub(super) async fn listen_and_bootstrap(
    config: &Config,
    tasks: &Tasks,
    node: &RaftNode,
    network: &dyn Transport,
    service: PeerServiceParts,
) -> Result<(), Fault> {
    let may_have_lost_votes = node.voter_recovery.may_have_lost_votes();
    if let Some(listen) = &config.listen {
        network.listen(tasks, listen, peer::services(tasks, service)).await?;
    }
    let failed = |error: &dyn Display| Fault::Other(format!("bootstrap the ensemble: {error}"));
    if node.raft.is_initialized().await.map_err(|error| failed(&error))? {
        return Ok(());
    }
    // Even if the peers have lost their data too: a member that has voted before must not
    // bootstrap.
    if may_have_lost_votes {
        info!("this member was in an ensemble before and has lost its data; waiting for a leader to send it");
        return Ok(());
    }
    if !config.members.contains_key(&config.member) {
        info!("observers do not bootstrap an ensemble; waiting for the leader");
        return Ok(());
    }
    if node.membership_probe().ensemble_exists().await {
        info!("joining a running ensemble with an empty disk; waiting for the leader");
        return Ok(());
    }
    // Every member writes the same first entry, so several members may bootstrap at the same time.
    let members: BTreeMap<u64, BasicNode> =
        config.members.iter().map(|(id, address)| (id.get(), BasicNode::new(address))).collect();
    match node.raft.initialize(members).await {
        Ok(()) => {
            info!(members = config.members.len(), "bootstrapped a new ensemble");
            Ok(())
        }
        // Another member bootstrapped first, and this one has received its messages since.
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(failed(&error)),
    }
}
