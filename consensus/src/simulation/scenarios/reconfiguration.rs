//! Checks that a reconfiguration survives a change of leader in the middle of it.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep};

use super::steps::{
    all_serve, all_votes_recovered, leader, others, start, three_and_spare_members, wait_for, write,
};
use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::RunningMember;
use crate::simulation::operator::membership_changes::reconfigure;
use crate::simulation::run::runtime;

scenarios![
    new_leader_keeps_a_change_that_it_has_not_applied,
    reconfiguration_is_finished_once_its_joint_entry_is_in_the_log
];

/// How long the added member may take to serve.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Write latency of the next leader's log, in milliseconds. After its election, it commits nothing
/// for this long.
const WRITE_LATENCY: u64 = 100;

/// Whether an added member still serves after a change of leader. The member is added once the log
/// has this many `entries`.
async fn added_member_remains(bug: Option<Bug>, entries: u64) -> bool {
    let cluster = three_and_spare_members(bug, 1, |retention| retention.snapshot_every == 25);
    start(&cluster, 1..=4);
    all_serve(&cluster, &[1, 2, 3]).await;
    let old = leader(&cluster, &[1, 2, 3]).await;

    // Write enough entries for a flush of the state, which then lists three members.
    while cluster.log(old).last_durable().is_none_or(|last| last.index() < entries) {
        write(&cluster, old).await;
    }
    all_serve(&cluster, &[1, 2, 3]).await;
    sleep(Duration::from_secs(1)).await;

    let (one, other) = others(old);
    // This follower misses the change, so the other one must become the next leader.
    cluster.crash(one);

    // Add member 4 as an observer.
    let mut client = SessionClient::new(1_000, 20_000);
    let running =
        wait_for(&cluster, "the leader serves", || cluster.running(old).filter(RunningMember::serves)).await;
    let connection = client.connect(&cluster, running).await.unwrap().unwrap();
    reconfigure(&cluster, &mut client, connection, &(1..=4).map(|member| (member, member <= 3)).collect())
        .await
        .unwrap();
    wait_for(&cluster, "member 4 is added", || cluster.running(4).filter(RunningMember::serves)).await;

    // Crash the rest. The change stays in their logs, but not in their states, and they forget that
    // it was committed.
    for member in [old, other, 4] {
        cluster.state(member).discard_unsynced();
        cluster.crash(member);
        cluster.log(member).remove_committed();
    }

    // The next leader is elected well before it applies the change.
    cluster.set_disk_latency(other, WRITE_LATENCY..WRITE_LATENCY + 1, 0..1);
    start(&cluster, [one, other, 4]);
    let started_at = Instant::now();
    while started_at.elapsed() < TIMEOUT {
        sleep(Duration::from_millis(10)).await;
        assert!(!cluster.checker.has_violation(), "{:?}", cluster.checker.violation());
        let is_settled = [one, other]
            .iter()
            .all(|member| cluster.running(*member).is_some_and(|running| running.serves()));
        if is_settled && cluster.running(4).is_some_and(|running| running.serves()) {
            // The new member must also remain in the ensemble.
            sleep(Duration::from_secs(2)).await;
            write(&cluster, one).await;
            return cluster.members().contains_key(&4)
                && cluster.running(4).is_some_and(|running| running.serves());
        }
    }
    false
}

/// A new leader has a committed membership change in its log, but has not applied it yet. It must
/// not undo the change on the basis of its older state.
fn new_leader_keeps_a_change_that_it_has_not_applied() {
    // The bug shows only in some orders of events, so a single run would be sensitive to every
    // timer.
    let outcomes = |bug| [31, 34, 37].map(|entries| runtime().block_on(added_member_remains(bug, entries)));

    assert_eq!(outcomes(None), [true; 3]);
    assert!(outcomes(Some(Bug::ReconcilesBeforeApply)).contains(&false));
}

/// Two voters are replaced, and the leader dies after it has sent the joint membership entry. Its
/// successor commits that entry with the new voters, which then stay down for longer than a
/// `reconfig` would wait for them. The change must still be completed when they return.
fn reconfiguration_is_finished_once_its_joint_entry_is_in_the_log() {
    runtime().block_on(async {
        let cluster = three_and_spare_members(None, 2, |retention| retention.snapshot_every >= 1_000);
        start(&cluster, 1..=5);
        all_serve(&cluster, &[1, 2, 3]).await;
        all_votes_recovered(&cluster).await;
        let old = leader(&cluster, &[1, 2, 3]).await;
        let (next, third) = others(old);

        let member = |id| cluster.running(id).unwrap().consensus.member;
        let metrics = |id| member(id).raft().unwrap().metrics().borrow_watched().clone();
        let is_joint = |id| metrics(id).membership_config.membership().get_joint_config().len() == 2;

        // Slow disks keep the joint entry uncommitted until the leader has died.
        for id in 1..=5 {
            cluster.set_disk_latency(id, 40..41, 0..1);
        }

        // Request the change, and crash the leader as soon as `next` has the joint entry.
        let wanted = [old, 4, 5].map(|id| (id, true)).into();
        let mut client = SessionClient::new(1_000, 600_000);
        let connection = client.connect(&cluster, cluster.running(old).unwrap()).await.unwrap().unwrap();
        tokio::select! {
            biased;
            () = wait_for(&cluster, "the joint entry is sent", || is_joint(next).then_some(())) => {}
            _ = reconfigure(&cluster, &mut client, connection, &wanted) => panic!("no joint entry"),
        }
        let committed = metrics(next).last_log_index;
        cluster.crash(old);

        // Only `next` may campaign. Wait until it has applied the joint entry.
        for id in [third, 4, 5] {
            member(id).node.election.set_handed_over(true);
        }
        let raft = member(next).raft().unwrap();
        raft.wait(Some(TIMEOUT)).applied_index_at_least(committed, "the joint entry").await.unwrap();

        // The new voters stay down beyond the timeout.
        cluster.crash(4);
        cluster.crash(5);
        sleep(2 * proto::limits::RECONFIG_SYNC_TIMEOUT).await;

        // When they return, the ensemble leaves the joint membership.
        start(&cluster, [old, 4, 5]);
        all_serve(&cluster, &[old, 4, 5]).await;
        let is_finished = || cluster.members() == wanted && !is_joint(old);
        wait_for(&cluster, "only the new voters remain", || is_finished().then_some(())).await;
    });
}
