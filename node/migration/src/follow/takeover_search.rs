//! Finds out which ensemble serves while a member has no connection to ZooKeeper's leader.
//!
//! The member may have missed the switch, and must then join the members that have taken over.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::ClusterProbe;
use parking_lot::Mutex;
use proto::{ClusterId, MemberId};
use tokio::time::sleep;

use super::follower::Progress;
use crate::old_servers::find_serving;

/// Pause between two rounds, and the longer one while ZooKeeper serves.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_BESIDE_ZOOKEEPER: Duration = Duration::from_secs(1);

/// The result of one round.
#[derive(Clone, Debug)]
pub(super) enum Sighting {
    /// ZooKeeper serves at this address.
    ZooKeeper(String),
    /// ZooKeeper does not serve, and these voters of the new ensemble have data.
    Members(BTreeMap<MemberId, ClusterId>),
    /// ZooKeeper does not serve, and the operator has forced one member to continue alone, with
    /// this cluster id.
    Forced(ClusterId),
}

/// Keeps `progress.sighting` current. Never returns.
pub(super) async fn run(probe: ClusterProbe, shared: Arc<Mutex<Progress>>) {
    // The supervisor may hold the lock while it waits for other tasks of this runtime.
    let with_progress = |change: &mut dyn FnMut(&mut Progress)| {
        tokio::task::block_in_place(|| change(&mut shared.lock()));
    };

    loop {
        let mut servers = None;
        with_progress(&mut |progress| servers = (!progress.is_following()).then(|| progress.servers.clone()));
        let sighting = match servers {
            None => None,
            // Query ZooKeeper first, because the members' ports may still belong to it.
            Some(servers) => Some(match find_serving(&servers).await {
                Some(server) => Sighting::ZooKeeper(server.address),
                None => ask_members(&probe).await,
            }),
        };

        with_progress(&mut |progress| {
            progress.sighting = sighting.clone().filter(|_| !progress.is_following());
        });
        sleep(if matches!(sighting, Some(Sighting::ZooKeeper(_))) { PAUSE_BESIDE_ZOOKEEPER } else { PAUSE })
            .await;
    }
}

async fn ask_members(probe: &ClusterProbe) -> Sighting {
    let members = probe.ask().await;
    for (member, cluster) in &members {
        if probe.is_only_voter(*member).await {
            return Sighting::Forced(*cluster);
        }
    }
    Sighting::Members(members)
}
