//! Checks that a follower of three voters commits in one round trip, and never without a majority.
//!
//! With three voters, the leader and one follower are a quorum. The leader therefore *announces*
//! its own fsync of an entry, and a follower that has also stored the entry commits it without
//! waiting for the leader's commit notice.

use std::time::Duration;

use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep, timeout};

use super::distant_members::{ROUND_TRIP, distant_voters, start};
use super::steps::{answer, connect, create, others, propose_create};
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    write_takes_one_round_trip_at_each_of_three_voters,
    write_takes_two_round_trips_at_a_follower_of_five_voters,
    announcements_add_at_most_one_message,
    follower_waits_for_the_fsync_of_a_second_member,
    follower_with_a_hung_disk_hears_of_the_commit_at_once
];

/// How many round trips the slowest of ten writes takes at this member.
async fn round_trips_of_a_write(cluster: &SimCluster, member: u64) -> f64 {
    let mut connection = connect(cluster, member).await;
    let mut slowest = Duration::ZERO;
    for number in 0..10 {
        let sent_at = Instant::now();
        create(&mut connection, &format!("/{member}-{number}")).await;
        slowest = slowest.max(sent_at.elapsed());
    }
    slowest.div_duration_f64(ROUND_TRIP)
}

/// With three voters, a write must take about one round trip, whichever member receives it.
fn write_takes_one_round_trip_at_each_of_three_voters() {
    runtime().block_on(async {
        let cluster = distant_voters(None, 3);
        start(&cluster).await;

        for member in 1..=3 {
            let round_trips = round_trips_of_a_write(&cluster, member).await;
            assert!((1.0..=1.2).contains(&round_trips), "member {member}: {round_trips}");
        }
    });
}

/// With five voters, the leader and one follower are not a quorum. A write at a follower must wait
/// for the commit notice, and so takes two round trips.
fn write_takes_two_round_trips_at_a_follower_of_five_voters() {
    runtime().block_on(async {
        let cluster = distant_voters(None, 5);
        let follower = start(&cluster).await % 5 + 1;

        let round_trips = round_trips_of_a_write(&cluster, follower).await;
        assert!((2.0..=2.2).contains(&round_trips), "{round_trips}");
    });
}

/// The number of messages between members that one write at the leader causes.
async fn messages_for_a_write(cluster: &SimCluster, leader: u64) -> u64 {
    const WRITES: u64 = 50;
    let delivered = || cluster.checker.counts().1["messages delivered"];
    let mut connection = connect(cluster, leader).await;

    let started_at = Instant::now();
    let at_start = delivered();
    for number in 0..WRITES {
        create(&mut connection, &format!("/{number}")).await;
        // Otherwise the next entry would carry the commit index.
        sleep(ROUND_TRIP).await;
    }
    let after_writes = delivered();

    // Subtract the traffic of an equally long idle period.
    sleep(started_at.elapsed()).await;
    let while_idle = delivered() - after_writes;
    (after_writes - at_start - while_idle + WRITES / 2) / WRITES
}

/// Announcements replace commit notices. Only the follower whose acknowledgement comes second may
/// receive both, because its disk could be slow.
fn announcements_add_at_most_one_message() {
    let messages = runtime().block_on(async {
        let cluster = distant_voters(None, 3);
        messages_for_a_write(&cluster, start(&cluster).await).await
    });

    // For each follower there is an entry, an acknowledgement, and a notice or an announcement.
    assert!((6..=7).contains(&messages), "{messages}");
}

/// Whether a follower answers a write that is only on its own disk.
async fn answers_alone(bug: Option<Bug>) -> bool {
    let cluster = distant_voters(bug, 3);
    let leader = start(&cluster).await;
    let (follower, third) = others(leader);
    let mut connection = connect(&cluster, follower).await;

    [leader, third].into_iter().for_each(|member| cluster.log(member).set_hangs(true));
    propose_create(&mut connection, "/alone");
    timeout(10 * ROUND_TRIP, answer(&mut connection)).await.is_ok()
}

/// The disks of the leader and of one follower hang. The other follower must not answer a write,
/// because no quorum has stored it.
fn follower_waits_for_the_fsync_of_a_second_member() {
    assert!(!runtime().block_on(answers_alone(None)));
    assert!(runtime().block_on(answers_alone(Some(Bug::CommitBeforeLeaderFsync))));
}

/// A follower's own disk hangs, so it cannot commit early. The leader must send it the commit
/// notice without delay, so that its writes take two round trips.
fn follower_with_a_hung_disk_hears_of_the_commit_at_once() {
    runtime().block_on(async {
        let cluster = distant_voters(None, 3);
        let (follower, _) = others(start(&cluster).await);
        cluster.log(follower).set_hangs(true);

        let round_trips = round_trips_of_a_write(&cluster, follower).await;
        assert!((2.0..=2.2).contains(&round_trips), "{round_trips}");
    });
}
