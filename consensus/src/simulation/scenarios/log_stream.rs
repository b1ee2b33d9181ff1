//! Checks that a follower receives every entry after its log stream was ended under load.
//!
//! A *log stream* is the long-lived request in which the leader sends entries to one follower. The
//! leader ends it when the follower has a new log or address, or needs entries that were purged.

use std::time::Duration;

use futures_util::future::join_all;
use machine::Machine;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep};

use super::steps::{others, start_voters, three_members};
use crate::peer::simulated::NetworkFaults;
use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;
use crate::simulation::seed_runner::env_number;

scenarios![ended_log_stream_takes_no_entries_from_its_successor];

/// Only about one round in 200 orders its last messages in a way that can leave the follower
/// behind. That bug was in openraft, so the many rounds that it takes to find are run only as a
/// release check.
const ROUNDS: u64 = 20;

/// Opens one session after another until `end`. Each one appends an entry.
async fn write_until(cluster: &SimCluster, member: u64, client: &mut SessionClient, end: Instant) {
    while Instant::now() < end {
        client.session = None;
        client.connect(cluster, cluster.running(member).unwrap()).await.unwrap();
    }
}

/// Whether the follower has all entries after each round, without a further write to prompt the
/// leader.
async fn follower_receives_the_last_entry() -> bool {
    let cluster = three_members(None, |retention| retention.snapshot_every >= 1_000);
    cluster.network.set_faults(NetworkFaults { delay: 0..8, late: 0, lost: 0, duplicated: 0 });
    let leader = start_voters(&cluster).await;
    let peers = cluster.running(leader).unwrap().consensus.member.peers.clone();
    let zxid = |member| cluster.running(member).unwrap().consensus.read(Machine::last_zxid);
    let mut clients: Vec<_> = (0..4).map(|number| SessionClient::new(number, 3_600_000)).collect();
    let (follower, _) = others(leader);
    let metrics = cluster.running(leader).unwrap().consensus.member.raft().unwrap().metrics();

    for round in 0..env_number("CORRAL_SEEDS").unwrap_or(ROUNDS) {
        // Write for a while, and end the follower's stream twice meanwhile.
        cluster.network.set_round_trip(leader, follower, cluster.rng.millis(0..30));
        let end = Instant::now() + cluster.rng.millis(150..700);
        let load = join_all(clients.iter_mut().map(|client| write_until(&cluster, leader, client, end)));
        let end_streams = async {
            // The second stream is ended while openraft is still backing off after the first
            // failure. Its requests then miss the notification that would end them.
            for pause in [50..51, 100..115] {
                sleep(cluster.rng.millis(pause)).await;
                // This ends the stream to the follower that is behind.
                let applied = metrics.borrow_watched().last_applied.unwrap().index();
                peers.stop_replication_below(applied);
                sleep(Duration::from_millis(1)).await;
                peers.stop_replication_below(0);
            }
        };
        tokio::join!(load, end_streams);

        // Without further writes, all members must reach the leader's zxid.
        sleep(Duration::from_secs(2)).await;
        if (1..=3).any(|member| zxid(member) != zxid(leader)) {
            eprintln!("a follower is left behind in round {round}");
            return false;
        }
    }
    true
}

/// The leader ends a follower's log stream twice in quick succession while clients write. The ended
/// stream must not consume entries that are meant for the stream that replaces it.
fn ended_log_stream_takes_no_entries_from_its_successor() {
    assert!(runtime().block_on(follower_receives_the_last_entry()));
}
