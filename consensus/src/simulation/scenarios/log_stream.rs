//! A follower receives every entry after the leader has ended a log stream in the middle of a load.
//!
//! The leader does so when the follower has a new incarnation or address, or needs purged entries.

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

/// Only some orders of the last messages of a load leave the follower behind: about one in 200.
/// That fault was in openraft, so the many rounds that find it are a check of releases.
const ROUNDS: u64 = 20;

/// Opens one session after the other, each with an entry.
async fn write_until(cluster: &SimCluster, member: u64, client: &mut SessionClient, end: Instant) {
    while Instant::now() < end {
        client.session = None;
        client.connect(cluster, cluster.running(member).unwrap()).await.unwrap();
    }
}

/// Whether the follower has all entries after each round, with no further write to help it.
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
        cluster.network.set_round_trip(leader, follower, cluster.rng.millis(0..30));
        let end = Instant::now() + cluster.rng.millis(150..700);
        let load = join_all(clients.iter_mut().map(|client| write_until(&cluster, leader, client, end)));
        let end_streams = async {
            // The second stream is ended while openraft still delays its requests after the first
            // failure. Its requests then miss the news that would end them.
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
        sleep(Duration::from_secs(2)).await;
        if (1..=3).any(|member| zxid(member) != zxid(leader)) {
            eprintln!("a follower is left behind in round {round}");
            return false;
        }
    }
    true
}

fn ended_log_stream_takes_no_entries_from_its_successor() {
    assert!(runtime().block_on(follower_receives_the_last_entry()));
}
