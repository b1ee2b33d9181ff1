//! Sets up members with equal distances and disks, for scenarios that count round trips.

use std::sync::Arc;
use std::time::Duration;

use runtime::injected_bugs::Bug;

use super::steps::{all_votes_recovered, leader, start_at_newest_level, with_defaults};
use crate::peer::simulated::NetworkFaults;
use crate::simulation::cluster::SimCluster;

pub(super) const ROUND_TRIP: Duration = Duration::from_millis(40);

/// The time that an fsync takes.
const FSYNC_MILLIS: u64 = 2;

/// Creates voters without observers.
pub(super) fn distant_voters(bug: Option<Bug>, voters: u64) -> Arc<SimCluster> {
    distant_members(bug, voters, 0)
}

/// Creates voters, and observers with the following ids.
pub(super) fn distant_members(bug: Option<Bug>, voters: u64, observers: u64) -> Arc<SimCluster> {
    let mut cluster = with_defaults(bug, voters);
    Arc::get_mut(&mut cluster).unwrap().observers = observers;

    cluster.network.set_faults(NetworkFaults { delay: 0..1, late: 0, lost: 0, duplicated: 0 });
    cluster.network.pipeline_streams(8);
    cluster.links().for_each(|(one, other)| cluster.network.set_round_trip(one, other, ROUND_TRIP));
    for member in 1..=voters + observers {
        cluster.log(member).set_write_millis(FSYNC_MILLIS..FSYNC_MILLIS + 1);
    }
    cluster
}

/// Starts the members at the newest feature level. Returns the leader.
pub(super) async fn start(cluster: &Arc<SimCluster>) -> u64 {
    let members = start_at_newest_level(cluster).await;
    all_votes_recovered(cluster).await;
    leader(cluster, &members).await
}
