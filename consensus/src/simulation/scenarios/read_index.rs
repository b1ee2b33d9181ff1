//! Checks that concurrent read index requests share round trips to the leader.

use futures_util::future::join_all;
use tokio::time::Instant;

use super::steps::{all_serve, leader, others, start, three_members};
use crate::simulation::run::runtime;

scenarios![concurrent_read_indexes_share_round_trips];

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
