//! A broken connection shortens the wait for a dead leader, and does not depose a living one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::steps::{connect, leader, others, start_voters, status, with_defaults, write};
use crate::peer::simulated::SimNetwork;
use crate::runtime::injected_bugs::Bug;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    killed_leader_is_replaced_without_an_election_timeout,
    silent_leader_gets_its_whole_timeout,
    resets_do_not_depose_a_living_leader,
    writes_continue_soon_after_a_reset,
    one_follower_cannot_end_the_lease_of_the_others,
];

/// The milliseconds until another member leads.
async fn failover_ms(voters: u64, disconnect: fn(&SimNetwork, u64)) -> u128 {
    let cluster = with_defaults(None, voters);
    let old = start_voters(&cluster).await;
    write(&cluster, old).await;

    let crashed_at = Instant::now();
    cluster.crash_with(old, disconnect);
    leader(&cluster, &Vec::from_iter((1..=voters).filter(|member| *member != old))).await;
    crashed_at.elapsed().as_millis()
}

fn killed_leader_is_replaced_without_an_election_timeout() {
    let remove_container = |network: &SimNetwork, member| {
        network.crash(member);
        network.cut_power(member);
    };
    for voters in [3, 5] {
        for disconnect in [SimNetwork::crash, remove_container] {
            let took = runtime().block_on(failover_ms(voters, disconnect));
            assert!(took <= 60, "{voters} voters took {took} ms");
        }
    }
}

fn silent_leader_gets_its_whole_timeout() {
    let took = runtime().block_on(failover_ms(3, SimNetwork::cut_power));
    assert!((230..=450).contains(&took), "{took} ms");
}

async fn start_apart(bug: Option<Bug>, round_trip: Duration) -> (Arc<SimCluster>, u64) {
    let cluster = with_defaults(bug, 3);
    cluster.links().for_each(|(one, other)| cluster.network.set_round_trip(one, other, round_trip));
    let leader = start_voters(&cluster).await;
    (cluster, leader)
}

/// The elections that 100 resets of all connections cause.
async fn elections_after_resets(bug: Option<Bug>, round_trip: Duration) -> u64 {
    let (cluster, leader) = start_apart(bug, round_trip).await;
    let term = status(&cluster, leader).term;

    for _ in 0..100 {
        cluster.links().for_each(|(one, other)| cluster.network.close_connections(one, other));
        sleep(3 * round_trip + cluster.rng.millis(5..200)).await;
    }
    status(&cluster, leader).term - term
}

fn resets_do_not_depose_a_living_leader() {
    for round_trip in [0, 10, 100].map(Duration::from_millis) {
        assert_eq!(runtime().block_on(elections_after_resets(None, round_trip)), 0, "{round_trip:?} apart");
    }
    assert!(
        runtime().block_on(elections_after_resets(Some(Bug::BrokenStreamUnanswered), Duration::ZERO)) > 5
    );
}

fn writes_continue_soon_after_a_reset() {
    runtime().block_on(async {
        let (cluster, leader) = start_apart(None, Duration::ZERO).await;

        for _ in 0..20 {
            let reset_at = Instant::now();
            cluster.links().for_each(|(one, other)| cluster.network.close_connections(one, other));
            connect(&cluster, leader).await;
            assert!(reset_at.elapsed() < Duration::from_millis(50), "{:?}", reset_at.elapsed());

            sleep(cluster.rng.millis(50..200)).await;
        }
    });
}

fn one_follower_cannot_end_the_lease_of_the_others() {
    runtime().block_on(async {
        let (cluster, leader) = start_apart(None, Duration::ZERO).await;
        let (follower, _) = others(leader);
        let term = status(&cluster, leader).term;

        cluster.network.partition([(leader, follower), (follower, leader)]);
        cluster.network.close_connections(leader, follower);
        sleep(Duration::from_secs(1)).await;

        let terms = BTreeSet::from([1, 2, 3].map(|member| status(&cluster, member).term));
        assert_eq!(terms, [term].into());
    });
}
