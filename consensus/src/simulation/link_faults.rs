//! Injects the network faults that leave a member with a stale view of the ensemble.
//!
//! These are late replies, a wrong MTU, high latency, and host names that resolve wrongly or not at
//! all.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use runtime::spawn_unowned;
use tokio::time::{sleep, timeout};

use super::client_connection::SessionClient;
use super::cluster::SimCluster;
use super::view_oracles::check_read_index;
use crate::Role;
use crate::peer::simulated::Lookups;

/// How long replies are held at most. After two seconds their connections would be closed.
const HOLD_MAX: Duration = Duration::from_millis(1_700);

/// Isolates the leader while the acknowledgements of an entry are on their way to it. Once a new
/// leader has acknowledged a write, requests a read index from the old leader and delivers the old
/// acknowledgements one by one. The old leader must not take them as proof that it still leads.
pub(super) async fn deliver_replies_late(cluster: &Arc<SimCluster>) {
    let Some(old) = cluster.leader() else { return };
    cluster.checker.record_fault("replies held", &[old]);

    // Hold back the acknowledgements of one entry, and then isolate the leader.
    cluster.network.partition(cluster.links().filter(|(_, to)| *to == old));
    spawn_unowned(write(cluster.clone(), old));
    sleep(Duration::from_millis(30)).await;
    cluster.partition(&BTreeSet::from([old]));

    let write_at_new_leader = async {
        loop {
            sleep(Duration::from_millis(10)).await;
            let mut running = cluster.all_running().into_iter();
            let new = running
                .find(|(id, node)| *id != old && node.consensus.status().borrow().role == Role::Leader);
            if let Some((new, _)) = new {
                return write(cluster.clone(), new).await;
            }
        }
    };

    // After a write at the new leader, release the acknowledgements.
    if timeout(HOLD_MAX, write_at_new_leader).await.is_ok() {
        cluster.checker.record_fault("replies delivered late", &[old]);
        check_read_index(cluster, old);
        for follower in (1..=cluster.size).filter(|member| *member != old) {
            sleep(cluster.rng.millis(10..30)).await;
            cluster.network.release_replies(follower, old);
        }
        sleep(Duration::from_millis(30)).await;
    }

    cluster.network.partition([]);
}

/// Opens a session on this member, which consumes a zxid.
async fn write(cluster: Arc<SimCluster>, member: u64) {
    let Some(running) = cluster.running(member) else { return };
    // No other client has this number.
    let mut client = SessionClient::new((1 << 24) + cluster.checker.event_count(), 5_000);
    if let Ok(Some(_)) = client.connect(&cluster, running).await {
        cluster.acknowledge(client.last_zxid);
    }
}

/// Blocks the leader's entries to one follower for up to several seconds. Heartbeats still pass.
pub(super) async fn stall_entries(cluster: &SimCluster, follower: u64) {
    let Some(leader) = cluster.leader().filter(|leader| *leader != follower) else { return };
    cluster.checker.record_fault("entries stalled", &[leader, follower]);
    cluster.network.stall_large_messages([(leader, follower)]);
    sleep(Duration::from_millis(cluster.rng.choose(&[500, 2_000, 7_000, 7_000]))).await;
    cluster.network.stall_large_messages([]);
}

/// Lengthens the round trips of this member, or those between all members.
pub(super) fn add_distance(cluster: &SimCluster, member: u64) {
    let round_trip = cluster.rng.choose(&[20, 100, 300, 500]);
    let moves_all = cluster.rng.chance(300);
    cluster.checker.record_fault("distances added", &[member, round_trip]);
    for (one, other) in cluster.links().filter(|(one, _)| moves_all || *one == member) {
        cluster.network.set_round_trip(one, other, Duration::from_millis(round_trip));
    }
}

/// Resolves the name of this member, or of every member, to the next machine, and closes the
/// connections to it. When the names are corrected, the new connections to the wrong members are
/// still open.
pub(super) async fn mix_up_names(cluster: &SimCluster, member: u64) {
    let rotates_all = cluster.rng.chance(500);
    cluster.checker.record_fault("names mixed up", &[member]);
    for (caller, called) in cluster.links().filter(|(_, called)| rotates_all || *called == member) {
        cluster.network.names().set_record(caller, called, called % cluster.size + 1);
        cluster.network.close_connections(caller, called);
    }

    sleep(cluster.rng.millis(200..1_500)).await;
    cluster.network.names().reset_records();
}

/// Makes name lookups fail or hang for up to a few seconds, while other faults continue.
pub(super) fn fail_lookups(cluster: &SimCluster) {
    cluster.checker.record_fault("name lookups failed", &[]);
    let names = cluster.network.names();
    names.set_lookups(cluster.rng.choose(&[Lookups::Fail, Lookups::Hang]));

    let time = cluster.rng.millis(200..3_000);
    spawn_unowned(async move {
        sleep(time).await;
        names.set_lookups(Lookups::Succeed);
    });
}
