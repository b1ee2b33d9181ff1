//! Checks how many round trips a read index takes, and that it needs a majority.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::distant_members::{self, ROUND_TRIP, distant_voters};
use super::steps::{all_serve, leader, others, start, three_members};
use crate::simulation::run::runtime;

scenarios![
    concurrent_read_indexes_share_round_trips,
    read_index_takes_one_round_trip_at_each_of_three_voters,
    leader_and_one_follower_of_five_voters_get_no_read_index
];

/// Number of concurrent requests.
const REQUESTS: usize = 1_000;

/// Together they may take as long as this many sequential requests. The first may be sent before
/// the others have arrived, and the network latency is random.
const ROUND_TRIPS_MAX: usize = 10;

/// A follower receives 1,000 read index requests at once. It must batch them, so that they take no
/// longer than ten sequential requests.
fn concurrent_read_indexes_share_round_trips() {
    runtime().block_on(async {
        let cluster = three_members(None, |_| true);
        start(&cluster, 1..=3);
        all_serve(&cluster, &[1, 2, 3]).await;
        let (follower, _) = others(leader(&cluster, &[1, 2, 3]).await);
        let follower = cluster.running(follower).unwrap().consensus;

        // Time the sequential requests.
        let start = Instant::now();
        for _ in 0..ROUND_TRIPS_MAX {
            follower.wait_for_read_index().await.unwrap();
        }
        let limit = start.elapsed();

        // Compare the concurrent ones.
        let start = Instant::now();
        let answers = join_all((0..REQUESTS).map(|_| follower.wait_for_read_index())).await;
        assert!(answers.iter().all(Result::is_ok));
        assert!(start.elapsed() <= limit, "{REQUESTS} requests took {:?} of {limit:?}", start.elapsed());
    });
}

/// The requests overlap with each other, and with the regular heartbeats.
fn read_index_takes_one_round_trip_at_each_of_three_voters() {
    runtime().block_on(async {
        let cluster = distant_voters(None, 3);
        distant_members::start(&cluster).await;

        for member in 1..=3 {
            let consensus = &cluster.running(member).unwrap().consensus;
            // The first request opens a stream.
            consensus.wait_for_read_index().await.unwrap();
            sleep(2 * ROUND_TRIP).await;

            let requests = (0..100).map(|number| async move {
                sleep(Duration::from_millis(3 * number)).await;
                let sent_at = Instant::now();
                consensus.wait_for_read_index().await.unwrap();
                sent_at.elapsed().div_duration_f64(ROUND_TRIP)
            });
            let round_trips = join_all(requests).await;
            assert!(round_trips.iter().all(|each| (1.0..=1.2).contains(each)), "{member}: {round_trips:?}");
        }
    });
}

/// The follower's query still reaches the leader, but the other three can elect a new one.
fn leader_and_one_follower_of_five_voters_get_no_read_index() {
    runtime().block_on(async {
        let cluster = distant_voters(None, 5);
        let leader = distant_members::start(&cluster).await;
        let pair = [leader, leader % 5 + 1];
        let follower = cluster.running(pair[1]).unwrap().consensus;
        assert!(follower.wait_for_read_index().await.is_ok());

        cluster
            .network
            .partition(cluster.links().filter(|(from, to)| pair.contains(from) != pair.contains(to)));
        assert!(follower.wait_for_read_index().await.is_err());
    });
}
