//! Checks elections and write latency when disks become slow or hang.

use std::time::Duration;

use futures_util::future::join_all;
use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep};

use super::steps::{
    commits_within, connect, create, others, start_voters, status, wait_for_status, with_defaults,
};
use crate::Work;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    leader_is_elected_after_the_disks_became_slow,
    slow_disks_keep_their_leader,
    write_waits_for_two_slow_syncs_at_most,
    clients_of_a_member_with_a_slow_disk_do_not_wait_for_it,
    leader_with_a_hung_disk_hands_over
];

fn slow_down(cluster: &SimCluster, members: impl IntoIterator<Item = u64>, millis: u64) {
    for member in members {
        cluster.set_disk_latency(member, millis..millis + 1, 0..1);
    }
}

/// Slows the disks of all but `fast` followers, and crashes the leader. Returns whether the rest
/// commit in time. An election needs three consecutive fsyncs, and the first write one more.
async fn leader_is_elected_in_time(bug: Option<Bug>, voters: u64, fast: usize, millis: u64) -> bool {
    let cluster = with_defaults(bug, voters);
    let leader = start_voters(&cluster).await;
    let rest: Vec<u64> = (1..=voters).filter(|member| *member != leader).collect();

    slow_down(&cluster, rest.iter().skip(fast).copied(), millis);
    cluster.crash(leader);
    commits_within(&cluster, &rest, Duration::from_millis(1_000 + 5 * millis)).await
}

/// The leader crashes when fsyncs take up to five seconds, far longer than an election timeout. The
/// rest must still elect a leader within the time of a few fsyncs.
fn leader_is_elected_after_the_disks_became_slow() {
    for (voters, fast) in [(3, 0), (3, 1), (5, 0), (5, 2)] {
        for millis in [150, 250, 2_000, 5_000] {
            let is_elected = runtime().block_on(leader_is_elected_in_time(None, voters, fast, millis));
            assert!(is_elected, "{voters} voters, {fast} fast ones, syncs of {millis} ms");
        }
    }

    assert!(!runtime().block_on(leader_is_elected_in_time(Some(Bug::VotesInterrupted), 3, 1, 5_000)));
}

/// Whether all members keep their leader while a client writes.
async fn leader_stays(bug: Option<Bug>, millis: u64) -> bool {
    let cluster = with_defaults(bug, 3);
    let leader = start_voters(&cluster).await;
    let mut connection = connect(&cluster, others(leader).0).await;
    slow_down(&cluster, 1..=3, millis);

    let writes = async {
        for number in 0..10 {
            create(&mut connection, &format!("/{number}")).await;
        }
    };
    let loss_of_the_leader = async {
        while (1..=3).all(|member| status(&cluster, member).leader.is_some_and(|id| id.get() == leader)) {
            sleep(Duration::from_millis(10)).await;
        }
    };

    tokio::select! {
        biased;
        () = writes => true,
        () = loss_of_the_leader => false,
    }
}

/// Every fsync on every member takes up to eight seconds. Slow is not dead, so no member may lose
/// its leader.
fn slow_disks_keep_their_leader() {
    for millis in [400, 2_000, 8_000] {
        assert!(runtime().block_on(leader_stays(None, millis)), "syncs of {millis} ms");
    }

    assert!(!runtime().block_on(leader_stays(Some(Bug::HeartbeatWaitsForDisk), 2_000)));
}

/// Three clients write while every fsync takes one second. As in ZooKeeper, a write must wait only
/// for the fsync in progress and then for its own.
fn write_waits_for_two_slow_syncs_at_most() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let leader = start_voters(&cluster).await;
        let connections = join_all((1..=3).map(|member| connect(&cluster, member))).await;
        slow_down(&cluster, 1..=3, 1_000);

        let writers = connections.into_iter().zip(1..).map(async |(mut connection, writer)| {
            for number in 0..10 {
                sleep(Duration::from_millis(110 * writer)).await;
                let began_at = Instant::now();
                create(&mut connection, &format!("/{writer}-{number}")).await;
                assert!(began_at.elapsed() < Duration::from_millis(2_100), "{:?}", began_at.elapsed());
            }
        });
        join_all(writers).await;
        assert_eq!(cluster.leader(), Some(leader));
    });
}

/// One member has a slow disk, and the other two are a quorum. Its clients' writes must stay fast,
/// even if it is the leader.
fn clients_of_a_member_with_a_slow_disk_do_not_wait_for_it() {
    for is_leader in [false, true] {
        runtime().block_on(async {
            let cluster = with_defaults(None, 3);
            let leader = start_voters(&cluster).await;
            let slow = if is_leader { leader } else { others(leader).0 };
            let mut connection = connect(&cluster, slow).await;
            slow_down(&cluster, [slow], 2_000);

            for number in 0..200 {
                let began_at = Instant::now();
                create(&mut connection, &format!("/{number}")).await;
                assert!(
                    began_at.elapsed() < Duration::from_millis(500),
                    "write {number}, leads: {is_leader}"
                );
            }
        });
    }
}

/// Whether the leadership moves to another member after the leader's disk has hung for `syncLimit`.
async fn hung_leader_is_replaced(bug: Option<Bug>) -> bool {
    let cluster = with_defaults(bug, 3);
    let leader = start_voters(&cluster).await;
    let follower = others(leader).0;
    let mut connection = connect(&cluster, follower).await;

    // The followers are a quorum, so writes still commit.
    cluster.log(leader).set_hangs(true);
    create(&mut connection, "/committed-by-the-followers").await;

    wait_for_status(&cluster, leader, "reports its hung disk", |status| status.stall == Some(Work::LogSync))
        .await;
    sleep(Duration::from_secs(1)).await;
    status(&cluster, follower).leader.is_some_and(|id| id.get() != leader)
}

/// The leader's disk hangs. The leader must report the stall and hand over its leadership.
fn leader_with_a_hung_disk_hands_over() {
    assert!(runtime().block_on(hung_leader_is_replaced(None)));
    assert!(!runtime().block_on(hung_leader_is_replaced(Some(Bug::NoHandover))));
}
