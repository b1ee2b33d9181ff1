//! Scenarios of members with an empty log, which random faults would rarely produce.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::limits::VOTE_TIMEOUT_MAX;
use tokio::time::{Instant, sleep};

use super::steps;
use super::steps::{all_serve, all_votes_recovered, leader, others, start, wait_for, write};
use crate::runtime::injected_bugs::Bug;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    emptied_member_does_not_confirm_a_deposed_leader,
    emptied_member_waits_for_votes_in_flight_before_it_acknowledges,
    emptied_member_does_not_lead_before_it_has_caught_up,
    new_ensemble_starts_with_any_number_of_first_entries,
    new_ensemble_waits_for_all_voters,
    two_emptied_members_begin_no_ensemble_of_their_own,
    state_ahead_of_its_log_overrules_the_log
];

/// How long the test watches for a forbidden event.
const OBSERVATION_TIME: Duration = Duration::from_secs(4);

/// Creates three members that keep their whole log.
fn three(bug: Option<Bug>) -> Arc<SimCluster> {
    steps::three_members(bug, |retention| retention.snapshot_every >= 1_000)
}

/// Whether a deposed leader gets its leadership confirmed by a member that has lost its disk.
async fn deposed_leader_is_confirmed(bug: Option<Bug>) -> bool {
    let cluster = three(bug);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    for member in 1..=3 {
        write(&cluster, member).await;
    }
    all_votes_recovered(&cluster).await;
    let old = leader(&cluster, &[1, 2, 3]).await;
    cluster.partition(&BTreeSet::from([old]));
    let (one, other) = others(old);
    let new = leader(&cluster, &[one, other]).await;
    let emptied = if new == one { other } else { one };
    write(&cluster, new).await;
    // Only the new leader knows the new term now.
    cluster.crash(new);
    assert!(cluster.lose_disk(emptied));
    cluster.network.partition([]);
    start(&cluster, [emptied]);
    let until = Instant::now() + OBSERVATION_TIME;
    let mut confirmed = false;
    while Instant::now() < until && !confirmed {
        let Some(running) = cluster.running(old) else { break };
        confirmed = running.consensus.wait_for_read_index().await.is_ok();
        sleep(Duration::from_millis(20)).await;
    }
    if !confirmed {
        start(&cluster, [new]);
        all_serve(&cluster, &[1, 2, 3]).await;
        // The next write makes durable that the emptied member has caught up.
        write(&cluster, emptied).await;
        all_votes_recovered(&cluster).await;
    }
    confirmed
}

fn emptied_member_does_not_confirm_a_deposed_leader() {
    assert!(!runtime().block_on(deposed_leader_is_confirmed(None)));
    assert!(runtime().block_on(deposed_leader_is_confirmed(Some(Bug::EmptyDiskAcknowledges))));
}

/// The emptied member may have voted for the isolated one, which would win without the entries that
/// are acknowledged now.
fn emptied_member_waits_for_votes_in_flight_before_it_acknowledges() {
    runtime().block_on(async {
        let cluster = steps::five_members(None);
        start(&cluster, 1..=5);
        all_serve(&cluster, &[1, 2, 3, 4, 5]).await;
        for member in 1..=5 {
            write(&cluster, member).await;
        }
        all_votes_recovered(&cluster).await;
        let leader = leader(&cluster, &[1, 2, 3, 4, 5]).await;
        let others: Vec<u64> = (1..=5).filter(|member| *member != leader).collect();
        let [near, emptied, isolated, down] = others[..] else { unreachable!() };
        cluster.crash(down);
        cluster.crash(emptied);
        assert!(cluster.lose_disk(emptied));
        // Only the emptied member can reach it.
        cluster.network.partition([
            (leader, isolated),
            (isolated, leader),
            (near, isolated),
            (isolated, near),
        ]);
        let started_at = Instant::now();
        start(&cluster, [emptied]);
        write(&cluster, leader).await;
        let waited = started_at.elapsed();
        assert!(waited >= VOTE_TIMEOUT_MAX, "an entry was acknowledged after only {waited:?}");
    });
}

/// Whether a member that lost its disk, and received only part of its log again, is elected by one
/// that never had the rest.
async fn partly_refilled_member_leads(bug: Option<Bug>) -> bool {
    let cluster = three(bug);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    for member in 1..=3 {
        write(&cluster, member).await;
    }
    all_votes_recovered(&cluster).await;
    let old = leader(&cluster, &[1, 2, 3]).await;
    let (emptied, isolated) = others(old);
    cluster.partition(&BTreeSet::from([isolated]));
    sleep(Duration::from_millis(100)).await;
    let isolated_last = cluster.log(isolated).last_durable().unwrap();
    write(&cluster, old).await;
    cluster.crash(old);
    cluster.crash(emptied);
    cluster.state(emptied).replace();
    cluster.log(emptied).start_recovery(isolated_last.index() + 1);
    cluster.network.partition([]);
    start(&cluster, [emptied]);
    let until = Instant::now() + OBSERVATION_TIME;
    let mut led = false;
    while Instant::now() < until && !led {
        sleep(Duration::from_millis(20)).await;
        led = cluster.leader().is_some();
    }
    if !led {
        start(&cluster, [old]);
        all_serve(&cluster, &[1, 2, 3]).await;
        // The next write makes durable that the emptied member has caught up.
        write(&cluster, emptied).await;
        all_votes_recovered(&cluster).await;
    }
    led
}

fn emptied_member_does_not_lead_before_it_has_caught_up() {
    assert!(!runtime().block_on(partly_refilled_member_leads(None)));
    assert!(runtime().block_on(partly_refilled_member_leads(Some(Bug::EmptyDiskCampaigns))));
}

/// Restarts a new ensemble after a power failure, with the first leader's first entry on this
/// many members.
async fn restart_new_ensemble(members_with_entry: usize) {
    let cluster = three(None);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    let leader = leader(&cluster, &[1, 2, 3]).await;
    (1..=3).for_each(|member| cluster.crash(member));
    let (one, other) = others(leader);
    for (place, member) in (0..).zip([leader, one, other]) {
        cluster.state(member).replace();
        cluster.log(member).start_recovery(if place < members_with_entry { u64::MAX } else { 0 });
    }
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    let has_caught_up = |member| cluster.running(member).unwrap().consensus.status().borrow().vote_recovered;
    wait_for(&cluster, "all have caught up", || (1..=3).all(has_caught_up).then_some(())).await;
    // The next writes make durable that the members have caught up.
    for member in 1..=3 {
        write(&cluster, member).await;
    }
    all_votes_recovered(&cluster).await;
}

/// A new ensemble begins, whichever members have received the first entry of its first leader.
fn new_ensemble_starts_with_any_number_of_first_entries() {
    for members_with_entry in 1..=3 {
        runtime().block_on(restart_new_ensemble(members_with_entry));
    }
}

fn new_ensemble_waits_for_all_voters() {
    runtime().block_on(async {
        let cluster = three(None);
        start(&cluster, [1, 2]);
        sleep(OBSERVATION_TIME).await;
        assert_eq!((cluster.leader(), cluster.log(1).first()), (None, None));
        start(&cluster, [3]);
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}

fn two_emptied_members_begin_no_ensemble_of_their_own() {
    runtime().block_on(async {
        let cluster = three(None);
        start(&cluster, 1..=3);
        all_serve(&cluster, &[1, 2, 3]).await;
        write(&cluster, 3).await;
        cluster.shut_down(3).await;
        for member in [1, 2] {
            cluster.crash(member);
            cluster.wipe_disks(member);
        }
        start(&cluster, [1, 2]);
        sleep(OBSERVATION_TIME).await;
        assert_eq!(cluster.leader(), None);
        start(&cluster, [3]);
        let knows_of_loss = |member| steps::status(&cluster, member).is_majority_lost();
        wait_for(&cluster, "both report the loss", || (knows_of_loss(1) && knows_of_loss(2)).then_some(()))
            .await;
        assert_eq!(cluster.running(3).unwrap().consensus.read(|machine| machine.stats().sessions), 4);
    });
}

fn state_ahead_of_its_log_overrules_the_log() {
    runtime().block_on(async {
        let cluster = three(None);
        start(&cluster, 1..=3);
        all_serve(&cluster, &[1, 2, 3]).await;
        all_votes_recovered(&cluster).await;
        let first = leader(&cluster, &[1, 2, 3]).await;
        write(&cluster, first).await;
        cluster.crash(first);
        let (one, other) = others(first);
        let second = leader(&cluster, &[one, other]).await;
        start(&cluster, [first]);
        all_serve(&cluster, &[1, 2, 3]).await;
        write(&cluster, second).await;
        let behind = if second == one { other } else { one };
        all_serve(&cluster, &[1, 2, 3]).await;
        cluster.shut_down(behind).await;
        cluster.log(behind).replace_last_term();
        start(&cluster, [behind]);
        all_serve(&cluster, &[1, 2, 3]).await;
        write(&cluster, behind).await;
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}
