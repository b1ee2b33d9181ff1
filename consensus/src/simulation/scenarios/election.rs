//! Checks that the two remaining members of three elect a leader, even with unlucky timing.

use std::collections::BTreeSet;
use std::time::Duration;

use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep};

use super::steps::{
    all_serve, all_votes_recovered, leader, others, start, status, three_members, wait_for, write,
};
use crate::peer::simulated::NetworkFaults;
use crate::simulation::run::runtime;

scenarios![candidate_waits_for_a_slow_vote, simultaneous_pre_votes_elect_a_leader];

/// How long the ensemble may be without a leader.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Write latency of the slow disk in milliseconds. The fast member starts the next election after
/// 300 to 600 ms.
const WRITE_LATENCY: u64 = 400;

/// Whether a leader is elected although one member takes longer to save a vote than the other would
/// wait by default.
async fn leader_is_elected() -> bool {
    let cluster = three_members(None, |_| true);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    all_votes_recovered(&cluster).await;
    let old_leader = leader(&cluster, &[1, 2, 3]).await;
    write(&cluster, old_leader).await;
    all_serve(&cluster, &[1, 2, 3]).await;

    // Restart two of the members, one of them with a slow disk.
    let (quick, slow) = others(old_leader);
    for member in 1..=3 {
        cluster.crash(member);
    }
    cluster.set_disk_latency(slow, WRITE_LATENCY..WRITE_LATENCY + 1, 0..1);
    start(&cluster, [quick, slow]);

    // Wait until both serve.
    let started_at = Instant::now();
    while started_at.elapsed() < TIMEOUT {
        sleep(Duration::from_millis(10)).await;
        assert!(!cluster.checker.has_violation(), "{:?}", cluster.checker.violation());
        if [quick, slow].iter().all(|member| cluster.running(*member).is_some_and(|running| running.serves()))
        {
            return true;
        }
    }
    false
}

/// A voter needs longer to fsync its vote than the shortest election timeout. The candidate must
/// wait for that vote instead of starting one election after another.
fn candidate_waits_for_a_slow_vote() {
    assert!(runtime().block_on(leader_is_elected()));
}

/// How often a leader is isolated. The other two start an election within 300 ms of each other, and
/// messages take up to 20 ms. In about one of ten elections their pre-votes cross.
const ELECTIONS: usize = 200;

/// How many of those elections may still need a second term. The tie-break does not cover a member
/// whose timer fires at the instant when it receives a vote request.
const REPEATED_ELECTIONS_MAX: usize = 3;

/// Isolates the leader repeatedly. Returns how many elections had no winner in their first term.
async fn repeated_elections(bug: Option<Bug>) -> usize {
    let cluster = three_members(bug, |_| true);
    cluster.network.set_faults(NetworkFaults { delay: 10..20, late: 0, lost: 0, duplicated: 0 });
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    all_votes_recovered(&cluster).await;

    let mut leading = leader(&cluster, &[1, 2, 3]).await;
    let mut repeated = 0;
    for _ in 0..ELECTIONS {
        // Isolate the leader, and count the terms that the others need to replace it.
        let before = status(&cluster, leading).term;
        cluster.partition(&BTreeSet::from([leading]));
        let (one, other) = others(leading);
        let next = leader(&cluster, &[one, other]).await;
        repeated += usize::from(status(&cluster, next).term > before + 1);

        // Let the old leader rejoin.
        cluster.network.partition([]);
        let follows = || status(&cluster, leading).leader.is_some_and(|id| id.get() == next).then_some(());
        wait_for(&cluster, "the old leader follows", follows).await;
        all_serve(&cluster, &[1, 2, 3]).await;
        leading = next;
    }
    repeated
}

/// Two members often send their pre-votes at the same time. A tie-break must keep them from
/// splitting the vote, so that nearly every election succeeds in its first term.
fn simultaneous_pre_votes_elect_a_leader() {
    assert!(runtime().block_on(repeated_elections(None)) <= REPEATED_ELECTIONS_MAX);
    assert!(runtime().block_on(repeated_elections(Some(Bug::NoPreVoteTiebreak))) > REPEATED_ELECTIONS_MAX);
}
