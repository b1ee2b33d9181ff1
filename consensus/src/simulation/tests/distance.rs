//! Checks that distant members elect a leader and keep it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::run::runtime;
use super::scenario::{start, three_members, write};
use crate::peer::simulated::NetworkFaults;
use crate::runtime::injected_bugs::Bug;
use crate::simulation::cluster::SimCluster;

/// Longer than the shortest election timeout of near members, 300 ms.
const ROUND_TRIP: Duration = Duration::from_millis(500);

/// Time for an election, also the first one.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(10);

/// How long the leader must stay without any request.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// The leader and its term, once it and a follower serve.
async fn elected(cluster: &SimCluster) -> Option<(u64, u64)> {
    let started_at = Instant::now();
    while started_at.elapsed() < ELECTION_TIME_MAX {
        sleep(Duration::from_millis(10)).await;
        assert!(!cluster.checker.has_violation(), "{:?}", cluster.checker.violation());
        let serving = cluster.all_running().values().filter(|member| member.serves()).count();
        if let Some(leader) = cluster.leader().filter(|_| serving >= 2) {
            return Some((leader, term(cluster, leader)));
        }
    }
    None
}

fn term(cluster: &SimCluster, member: u64) -> u64 {
    cluster.running(member).map_or(0, |running| running.consensus.status().borrow().term)
}

async fn leader_is_elected_and_stays(bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    cluster.network.set_faults(NetworkFaults { delay: 0..5, late: 0, lost: 0, duplicated: 0 });
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        cluster.network.set_round_trip(one, other, ROUND_TRIP);
    }
    start(&cluster, 1..=3);
    let Some((leader, elected_in)) = elected(&cluster).await else { return false };
    let started_at = Instant::now();
    while started_at.elapsed() < IDLE_TIME {
        sleep(Duration::from_millis(10)).await;
        let serves = cluster.running(leader).is_some_and(|running| running.serves());
        if !serves || term(&cluster, leader) != elected_in {
            return false;
        }
    }
    write(&cluster, leader).await;
    cluster.crash(leader);
    let Some((next, _)) = elected(&cluster).await else { return false };
    write(&cluster, next).await;
    true
}

#[test]
fn distant_members_elect_a_leader_and_keep_it() {
    assert!(runtime().block_on(leader_is_elected_and_stays(None)));
    assert!(!runtime().block_on(leader_is_elected_and_stays(Some(Bug::RoundTripsIgnored))));
}
