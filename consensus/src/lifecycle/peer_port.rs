//! Listens for peers at the configured address, and at any new one that a `reconfig` assigns.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::MemberId;
use proto::server_line::{is_wildcard, with_brackets};
use runtime::tasks::Tasks;
use runtime::watch_channel;
use runtime::{Config, Fault};
use tonic::service::Routes;
use tracing::{info, warn};

use crate::Status;
use crate::membership::addresses::PeerAddresses;
use crate::membership::logged_nodes::host_of;
use crate::node::RaftNode;
use crate::peer::{self, PeerServiceParts, Transport};

/// Serves the peers. A standalone server must not have any peers in its log.
pub(super) async fn listen(
    config: &Config,
    tasks: &Tasks,
    network: Arc<dyn Transport>,
    service: PeerServiceParts,
) -> Result<(), Fault> {
    let node = service.node.clone();
    let Some(listen) = config.listen.clone() else { return check_is_alone(&node).await };

    let status = node.status.clone();
    let routes = peer::services(tasks, service);
    network.listen(tasks, &listen, routes.clone()).await?;

    let configured = config.servers.listed_address(config.member);
    let port = MovingPort { own: config.member, addresses: node.addresses.clone(), configured, listen };
    tasks.spawn("follow the peer port", port.run(tasks.clone(), network, routes, status));
    Ok(())
}

async fn check_is_alone(node: &RaftNode) -> Result<(), Fault> {
    let voters = node.raft.with_raft_state(|state| state.membership_state.effective().voter_ids().collect());
    let voters: Vec<MemberId> = voters.await.map_err(|error| Fault::Other(error.to_string()))?;
    if voters.iter().all(|voter| *voter == node.id) {
        return Ok(());
    }

    Err(Fault::Other(format!(
        "the configuration is for a standalone server, but the log belongs to an ensemble with the voters \
         {voters:?}. They may have acknowledged writes that are missing here. Restore the server lines. \
         Only if the other voters are stopped for good, make this member a single server: `corral recover \
         --force-new-ensemble`"
    )))
}

/// The peer port of a member that a `reconfig` may move.
struct MovingPort {
    own: MemberId,
    addresses: PeerAddresses,
    /// This member's address in its file at the start.
    configured: Option<String>,
    /// The local address on which this member listens for it.
    listen: String,
}

impl MovingPort {
    /// Runs until this member stops. Earlier ports stay open, because the change may be undone.
    async fn run(
        self,
        tasks: Tasks,
        network: Arc<dyn Transport>,
        routes: Routes,
        mut status: watch_channel::Receiver<Status>,
    ) {
        let mut tried = BTreeSet::from([self.listen.clone()]);
        let mut changes = self.addresses.changes();

        // A new log may still name the machine that this one replaces.
        while status.wait_for(|status| status.vote_recovered).await.is_ok() {
            let untried = || self.wanted().filter(|wanted| !tried.contains(wanted));
            if changes.wait_for(|_| untried().is_some()).await.is_err() {
                return;
            }
            let Some(address) = untried() else { continue };

            match network.listen(&tasks, &address, routes.clone()).await {
                Ok(()) => info!(address, "listening for peers at the new address in its server line"),
                Err(fault) => warn!(%fault, "a reconfig has given this member an address that it cannot use"),
            }
            tried.insert(address);
        }
    }

    /// Where to listen, if the address in the log differs from the configured one.
    fn wanted(&self) -> Option<String> {
        let address = self.addresses.called_at(self.own)?;
        if self.configured.as_ref() == Some(&address) {
            return None;
        }

        match host_of(&self.listen) {
            // A member that listens on all interfaces changes only its port.
            Some(host) if is_wildcard(host) => {
                let (_, port) = address.rsplit_once(':')?;
                Some(format!("{}:{port}", with_brackets(host)))
            }
            _ => Some(address),
        }
    }
}
