//! A follower loses its disk, with the entries that it had acknowledged.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::steps::{
    all_serve, all_votes_recovered, leader, others, start, start_voters, three_members, wait_for, write,
};
use crate::Role;
use crate::runtime::injected_bugs::Bug;
use crate::simulation::client_connection::SessionClient;
use crate::simulation::run::runtime;

scenarios![
    leader_refills_a_follower_that_lost_its_disk,
    member_with_lost_disk_does_not_elect_a_leader_without_acknowledged_writes
];

/// How long the member may take. Without writes nothing is purged, so it must be filled from the
/// log and not by a snapshot.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Number of entries before the disk is lost. A leader first probes the middle of a log that is
/// longer than a few entries.
const ENTRIES: u64 = 40;

/// Whether the member receives all entries again and accepts clients.
async fn emptied_member_recovers(bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |retention| retention.snapshot_every >= 1_000);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    all_votes_recovered(&cluster).await;
    let leader_id = leader(&cluster, &[1, 2, 3]).await;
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
    assert!(cluster.lose_disk(emptied));
    start(&cluster, [emptied]);
    let started_at = Instant::now();
    while started_at.elapsed() < TIMEOUT && cluster.log(emptied).last_durable() < Some(last_entry) {
        sleep(Duration::from_millis(10)).await;
        assert!(!cluster.checker.has_violation(), "{:?}", cluster.checker.violation());
    }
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
    cluster.shut_down(lagging).await;
    write(&cluster, old_leader).await;
    cluster.crash(old_leader);
    assert!(cluster.lose_disk(emptied));
    cluster.clone().start(lagging).await;
    cluster.clone().start(emptied).await;
    let mut status = cluster.running(lagging).unwrap().consensus.status();
    if timeout(TIMEOUT, status.wait_for(|status| status.role == Role::Leader)).await.is_ok() {
        return true;
    }
    start(&cluster, [old_leader]);
    all_serve(&cluster, &[1, 2, 3]).await;
    false
}

fn member_with_lost_disk_does_not_elect_a_leader_without_acknowledged_writes() {
    assert!(!runtime().block_on(lagging_member_is_elected(None)));
    assert!(runtime().block_on(lagging_member_is_elected(Some(Bug::EmptyDiskVotes))));
}
