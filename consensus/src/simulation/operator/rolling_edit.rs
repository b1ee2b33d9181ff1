//! Changes the membership as an operator would without `reconfig`: edit `zoo.cfg` and restart.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use openraft::async_runtime::WatchReceiver;
use proto::MemberId;
use tokio::time::sleep;

use super::membership_changes::draw_members;
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::server_lines::file_of;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Draws a new membership, and restarts its members in random order with the new server lines.
/// Departing members keep their old configuration. Returns when the change is complete.
pub(in crate::simulation) async fn run(cluster: Arc<SimCluster>) {
    let is_bootstrapped = |member: &RunningMember| !member.consensus.read(Machine::member_list).is_empty();
    while !cluster.all_running().values().any(is_bootstrapped) {
        sleep(CHECK_INTERVAL).await;
    }

    // A majority of the initial voters must remain members.
    let wanted = loop {
        let drawn = draw_members(&cluster);
        if 2 * drawn.range(..=cluster.voters).count() as u64 > cluster.voters {
            break drawn;
        }
    };

    let mut order: Vec<u64> = wanted.keys().copied().collect();
    order.sort_by_cached_key(|_| cluster.rng.next_u64());
    for member in order {
        cluster.edit_file(member, file_of(&wanted));
        if cluster.rng.chance(500) {
            cluster.shut_down(member).await;
        }
        cluster.crash(member);
        cluster.start_after(member, cluster.rng.millis(0..100));
        sleep(cluster.rng.millis(0..600)).await;
    }

    while !is_complete(&cluster, &wanted) && !cluster.is_over() {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Whether both the published member list and the leader's voters match `wanted`.
fn is_complete(cluster: &SimCluster, wanted: &BTreeMap<u64, bool>) -> bool {
    let raft = cluster.leader().and_then(|leader| cluster.running(leader)?.consensus.member.raft());
    let voters = wanted.iter().filter(|(_, votes)| **votes).map(|(member, _)| MemberId::new(*member));
    cluster.members() == *wanted
        && raft.is_some_and(|raft| raft.metrics().borrow_watched().membership_config.voter_ids().eq(voters))
}
