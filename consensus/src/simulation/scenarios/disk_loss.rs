//! Checks what happens when a follower loses its disk, along with entries that it had acknowledged.

use std::time::Duration;

use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep, timeout};

use super::steps::{
    all_serve, all_votes_recovered, leader, others, start, start_voters, three_members, wait_for, write,
};
use crate::Role;
use crate::simulation::client_connection::SessionClient;
use crate::simulation::run::runtime;

scenarios![
    leader_refills_a_follower_that_lost_its_disk,
    member_with_lost_disk_does_not_elect_a_leader_without_acknowledged_writes
];

/// How long the member may take to recover. Without writes nothing is purged, so it must catch up
/// from the log and not from a snapshot.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Number of entries before the disk is lost. A leader first probes the middle of a log that is
/// longer than a few entries.
const ENTRIES: u64 = 40;

/// Wipes the disk of a follower. Returns whether it receives all entries again and accepts clients.
async fn emptied_member_recovers(bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |retention| retention.snapshot_every >= 1_000);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    all_votes_recovered(&cluster).await;
    let leader_id = leader(&cluster, &[1, 2, 3]).await;

    // Write enough entries, and wait until the follower has them all.
    while cluster.log(leader_id).last_durable().is_none_or(|last| last.index() < ENTRIES) {
        write(&cluster, leader_id).await;
    }
    let (emptied, _) = others(leader_id);
    let last_entry = wait_for(&cluster, "all entries are on its disk", || {
        cluster
            .log(emptied)
            .last_durable()
            .filter(|last| Some(*last) == cluster.log(leader_id).last_durable())
    })
    .await;

    // Wipe its disk, and give it time to catch up.
    assert!(cluster.lose_disk(emptied));
    start(&cluster, [emptied]);
    let started_at = Instant::now();
    while started_at.elapsed() < TIMEOUT && cluster.log(emptied).last_durable() < Some(last_entry) {
        sleep(Duration::from_millis(10)).await;
        assert!(!cluster.checker.has_violation(), "{:?}", cluster.checker.violation());
    }

    // It must accept a client if and only if it has caught up, under the same leader.
    assert_eq!(cluster.leader(), Some(leader_id));
    let running = cluster.running(emptied).unwrap();
    let is_accepted = SessionClient::new(1, 20_000).connect(&cluster, running).await.unwrap().is_some();
    if is_accepted {
        all_serve(&cluster, &[1, 2, 3]).await;
        all_votes_recovered(&cluster).await;
    }
    assert_eq!(is_accepted, cluster.log(emptied).last_durable() >= Some(last_entry));
    is_accepted
}

/// A follower restarts with an empty disk. The leader must send it the whole log again, although
/// the follower had already acknowledged those entries.
fn leader_refills_a_follower_that_lost_its_disk() {
    assert!(runtime().block_on(emptied_member_recovers(None)));
    assert!(!runtime().block_on(emptied_member_recovers(Some(Bug::ReversionForbidden))));
    assert!(!runtime().block_on(emptied_member_recovers(Some(Bug::GapAcknowledged))));
}

/// Whether the emptied member and one that has missed acknowledged writes form a quorum.
async fn lagging_member_is_elected(bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    let old_leader = start_voters(&cluster).await;
    let (lagging, emptied) = others(old_leader);
    write(&cluster, old_leader).await;
    all_serve(&cluster, &[1, 2, 3]).await;

    // Commit writes that the lagging member misses.
    cluster.shut_down(lagging).await;
    write(&cluster, old_leader).await;

    // Of the two members that have them, one goes down and the other loses its disk.
    cluster.crash(old_leader);
    assert!(cluster.lose_disk(emptied));

    // Run only the two members without those writes.
    cluster.clone().start(lagging).await;
    cluster.clone().start(emptied).await;
    let mut status = cluster.running(lagging).unwrap().consensus.status();
    if timeout(TIMEOUT, status.wait_for(|status| status.role == Role::Leader)).await.is_ok() {
        return true;
    }

    // The ensemble recovers when the old leader returns.
    start(&cluster, [old_leader]);
    all_serve(&cluster, &[1, 2, 3]).await;
    false
}

/// Only a lagging member and one with a wiped disk are running. They must not elect a leader,
/// because neither has the latest acknowledged writes.
fn member_with_lost_disk_does_not_elect_a_leader_without_acknowledged_writes() {
    assert!(!runtime().block_on(lagging_member_is_elected(None)));
    assert!(runtime().block_on(lagging_member_is_elected(Some(Bug::EmptyDiskVotes))));
}
