//! Checks that a broken connection speeds up failover, but never deposes a live leader.
//!
//! When a process dies, its operating system closes its connections, so the followers need not wait
//! for an election timeout. But a network can also reset the connections of a healthy leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep};

use super::steps::{connect, leader, others, start_voters, status, with_defaults, write};
use crate::peer::simulated::SimNetwork;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    killed_leader_is_replaced_without_an_election_timeout,
    silent_leader_gets_its_whole_timeout,
    resets_do_not_depose_a_living_leader,
    writes_continue_soon_after_a_reset,
    one_follower_cannot_end_the_lease_of_the_others,
];

/// Kills the leader, with `disconnect` as the effect on the network. Returns the milliseconds until
/// another member leads.
async fn failover_ms(voters: u64, disconnect: fn(&SimNetwork, u64)) -> u128 {
    let cluster = with_defaults(None, voters);
    let old = start_voters(&cluster).await;
    write(&cluster, old).await;

    let crashed_at = Instant::now();
    cluster.crash_with(old, disconnect);
    leader(&cluster, &Vec::from_iter((1..=voters).filter(|member| *member != old))).await;
    crashed_at.elapsed().as_millis()
}

/// The leader is killed, so its connections close. Another member must lead within 60 ms, even if
/// the leader's address goes silent afterwards, as when its container is removed.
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

/// The leader loses power, so its connections go silent. The followers must wait for the election
/// timeout before they replace it.
fn silent_leader_gets_its_whole_timeout() {
    let took = runtime().block_on(failover_ms(3, SimNetwork::cut_power));
    assert!((230..=450).contains(&took), "{took} ms");
}

/// Starts three voters with this round trip between them. Returns the ensemble and its leader.
async fn start_apart(bug: Option<Bug>, round_trip: Duration) -> (Arc<SimCluster>, u64) {
    let cluster = with_defaults(bug, 3);
    cluster.links().for_each(|(one, other)| cluster.network.set_round_trip(one, other, round_trip));
    let leader = start_voters(&cluster).await;
    (cluster, leader)
}

/// Resets all connections 100 times. Returns the number of elections that this causes.
async fn elections_after_resets(bug: Option<Bug>, round_trip: Duration) -> u64 {
    let (cluster, leader) = start_apart(bug, round_trip).await;
    let term = status(&cluster, leader).term;

    for _ in 0..100 {
        cluster.links().for_each(|(one, other)| cluster.network.close_connections(one, other));
        sleep(3 * round_trip + cluster.rng.millis(5..200)).await;
    }
    status(&cluster, leader).term - term
}

/// All connections are reset repeatedly while the leader is healthy. No election may follow.
fn resets_do_not_depose_a_living_leader() {
    for round_trip in [0, 10, 100].map(Duration::from_millis) {
        assert_eq!(runtime().block_on(elections_after_resets(None, round_trip)), 0, "{round_trip:?} apart");
    }

    // The injected bug shows that the resets can cause elections.
    assert!(
        runtime().block_on(elections_after_resets(Some(Bug::BrokenStreamUnanswered), Duration::ZERO)) > 5
    );
}

/// All connections are reset. Each time, the next write must commit within 50 ms.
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

/// One follower loses its link to the leader, and sees the connection close. The other follower
/// still hears from the leader, so no member may enter a new term.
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
