//! Finds out which ensemble serves while a member has no connection to ZooKeeper's leader.
//!
//! The member may have missed the switch, and must then join the members that have *taken over*,
//! that is, have made their copies of ZooKeeper's tree the data of a new ensemble. So a task keeps
//! asking ZooKeeper's servers whether they serve, and otherwise the other members whether they have
//! data. The member's main loop, the [supervisor](super::supervisor), acts on the result.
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
    loop {
        // There is nothing to ask while the member follows.
        let servers =
            with_progress(&shared, |progress| (!progress.is_following()).then(|| progress.servers.clone()));
        let sighting = match servers {
            None => None,
            // Query ZooKeeper first, because the members' ports may still belong to it.
            Some(servers) => Some(match find_serving(&servers).await {
                Some(server) => Sighting::ZooKeeper(server.address),
                None => ask_members(&probe).await,
            }),
        };

        // The member may have found the leader in the meantime.
        with_progress(&shared, |progress| {
            progress.sighting = if progress.is_following() { None } else { sighting.clone() };
        });

        let zookeeper_serves = matches!(sighting, Some(Sighting::ZooKeeper(_)));
        sleep(if zookeeper_serves { PAUSE_BESIDE_ZOOKEEPER } else { PAUSE }).await;
    }
}

/// Takes the lock without blocking the runtime. The supervisor may hold the lock while it waits for
/// other tasks of this runtime.
fn with_progress<T>(shared: &Mutex<Progress>, access: impl FnOnce(&mut Progress) -> T) -> T {
    tokio::task::block_in_place(|| access(&mut shared.lock()))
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
