//! Checks voter recovery: the rules for a member that starts with an empty log.
//!
//! Such a member may have lost its disk, and with it votes and acknowledgements that Raft requires
//! to be durable. It must therefore query its peers before it acknowledges, votes or leads. Random
//! faults would rarely produce these cases. See `docs/internals/voter-recovery.md`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::limits::VOTE_TIMEOUT_MAX;
use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep};

use super::steps;
use super::steps::{all_serve, all_votes_recovered, leader, others, start, wait_for, write};
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    emptied_member_does_not_confirm_a_deposed_leader,
    emptied_member_waits_for_all_voters_before_it_acknowledges,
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

/// Starts three members, writes at each, and waits until all may vote.
async fn three_with_writes(bug: Option<Bug>) -> Arc<SimCluster> {
    let cluster = three(bug);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    for member in 1..=3 {
        write(&cluster, member).await;
    }
    all_votes_recovered(&cluster).await;
    cluster
}

/// Whether a deposed leader gets its leadership confirmed by a member that has lost its disk.
async fn deposed_leader_is_confirmed(bug: Option<Bug>) -> bool {
    let cluster = three_with_writes(bug).await;

    // Isolate the leader, and let the others elect a new one and write.
    let old = leader(&cluster, &[1, 2, 3]).await;
    cluster.partition(&BTreeSet::from([old]));
    let (one, other) = others(old);
    let new = leader(&cluster, &[one, other]).await;
    let emptied = if new == one { other } else { one };
    write(&cluster, new).await;

    // Wipe the follower and stop the new leader, which is then the only one to know the new term.
    cluster.crash(new);
    assert!(cluster.lose_disk(emptied));
    cluster.network.partition([]);
    start(&cluster, [emptied]);

    // The old leader and the emptied member look like a quorum.
    let until = Instant::now() + OBSERVATION_TIME;
    let mut confirmed = false;
    while Instant::now() < until && !confirmed {
        let Some(running) = cluster.running(old) else { break };
        confirmed = running.consensus.wait_for_read_index().await.is_ok();
        sleep(Duration::from_millis(20)).await;
    }

    // The ensemble recovers when the new leader returns.
    if !confirmed {
        recover(&cluster, new, emptied).await;
    }
    confirmed
}

/// Starts the `absent` member of three, and waits until the `emptied` one has recovered its vote.
async fn recover(cluster: &Arc<SimCluster>, absent: u64, emptied: u64) {
    start(cluster, [absent]);
    all_serve(cluster, &[1, 2, 3]).await;
    // The next write persists the fact that the emptied member has caught up.
    write(cluster, emptied).await;
    all_votes_recovered(cluster).await;
}

/// A member helps to elect a new leader, and then loses its disk. It must not confirm the old
/// leader, which could then serve stale reads.
fn emptied_member_does_not_confirm_a_deposed_leader() {
    assert!(!runtime().block_on(deposed_leader_is_confirmed(None)));
    assert!(runtime().block_on(deposed_leader_is_confirmed(Some(Bug::EmptyDiskAcknowledges))));
}

/// The leader needs the acknowledgement of an emptied member while another voter is down. That
/// member may have voted for the isolated one, which could win without the entries that are
/// acknowledged from here on. And the voter that is down may still accept its old machine.
fn emptied_member_waits_for_all_voters_before_it_acknowledges() {
    runtime().block_on(async {
        let cluster = steps::five_members(None);
        start(&cluster, 1..=5);
        all_serve(&cluster, &[1, 2, 3, 4, 5]).await;
        for member in 1..=5 {
            write(&cluster, member).await;
        }
        all_votes_recovered(&cluster).await;

        // Of five voters, one is down and one has lost its disk.
        let leader = leader(&cluster, &[1, 2, 3, 4, 5]).await;
        let others: Vec<u64> = (1..=5).filter(|member| *member != leader).collect();
        let [near, emptied, isolated, down] = others[..] else { unreachable!() };
        cluster.crash(down);
        cluster.crash(emptied);
        assert!(cluster.lose_disk(emptied));

        // Only the emptied member can reach the other two, so a write needs it for its quorum.
        let cuts = [leader, near].map(|one| [isolated, down].map(|other| [(one, other), (other, one)]));
        cluster.network.partition(cuts.into_iter().flatten().flatten());
        let zxid = || cluster.running(leader).unwrap().consensus.read(machine::Machine::last_zxid);
        let before = zxid();
        start(&cluster, [emptied]);

        let writing = tokio::time::timeout(3 * VOTE_TIMEOUT_MAX, write(&cluster, leader));
        assert!(writing.await.is_err() && zxid() == before, "an entry was acknowledged");
        start(&cluster, [down]);
        write(&cluster, leader).await;
    });
}

/// Whether a member that lost its disk, and received only part of its log again, is elected by one
/// that never had the rest.
async fn partly_refilled_member_leads(bug: Option<Bug>) -> bool {
    let cluster = three_with_writes(bug).await;

    // Commit writes that the isolated member misses.
    let old = leader(&cluster, &[1, 2, 3]).await;
    let (emptied, isolated) = others(old);
    cluster.partition(&BTreeSet::from([isolated]));
    sleep(Duration::from_millis(100)).await;
    let isolated_last = cluster.log(isolated).last_durable().unwrap();
    write(&cluster, old).await;

    // Stop the leader. The emptied member has got back only part of its log.
    cluster.crash(old);
    cluster.crash(emptied);
    cluster.state(emptied).replace();
    cluster.log(emptied).start_recovery(isolated_last.index() + 1);
    cluster.network.partition([]);
    start(&cluster, [emptied]);

    // Watch for a leader.
    let until = Instant::now() + OBSERVATION_TIME;
    let mut led = false;
    while Instant::now() < until && !led {
        sleep(Duration::from_millis(20)).await;
        led = cluster.leader().is_some();
    }

    // The ensemble recovers when the old leader returns.
    if !led {
        recover(&cluster, old, emptied).await;
    }
    led
}

/// A member that lost its disk has received only part of its log again. It must not become the
/// leader, because acknowledged writes are missing from that part.
fn emptied_member_does_not_lead_before_it_has_caught_up() {
    assert!(!runtime().block_on(partly_refilled_member_leads(None)));
    assert!(runtime().block_on(partly_refilled_member_leads(Some(Bug::EmptyDiskCampaigns))));
}

/// Restarts a new ensemble after a power loss, when only this many members have stored the first
/// entry of the first leader.
async fn restart_new_ensemble(members_with_entry: usize) {
    let cluster = three(None);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    let leader = leader(&cluster, &[1, 2, 3]).await;

    // Put all members back into voter recovery, with or without entries.
    (1..=3).for_each(|member| cluster.crash(member));
    let (one, other) = others(leader);
    for (place, member) in (0..).zip([leader, one, other]) {
        cluster.state(member).replace();
        cluster.log(member).start_recovery(if place < members_with_entry { u64::MAX } else { 0 });
    }

    // They must serve and recover their votes.
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    let has_caught_up = |member| cluster.running(member).unwrap().consensus.status().borrow().vote_recovered;
    wait_for(&cluster, "all have caught up", || (1..=3).all(has_caught_up).then_some(())).await;

    // The next writes persist the fact that the members have caught up.
    for member in 1..=3 {
        write(&cluster, member).await;
    }
    all_votes_recovered(&cluster).await;
}

/// A new ensemble loses power during its bootstrap. It must start again, however many members have
/// received the first entry of its first leader.
fn new_ensemble_starts_with_any_number_of_first_entries() {
    for members_with_entry in 1..=3 {
        runtime().block_on(restart_new_ensemble(members_with_entry));
    }
}

/// Two of three voters start with empty disks. They must not bootstrap until the third is up.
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

/// Two of three voters lose their disks while the third is down. They must not bootstrap a new
/// ensemble. When the third returns, they must report the lost majority and leave its data intact.
fn two_emptied_members_begin_no_ensemble_of_their_own() {
    runtime().block_on(async {
        let cluster = three(None);
        start(&cluster, 1..=3);
        all_serve(&cluster, &[1, 2, 3]).await;
        write(&cluster, 3).await;
        cluster.shut_down(3).await;

        // The two emptied members elect nobody.
        for member in [1, 2] {
            cluster.crash(member);
            cluster.wipe_disks(member);
        }
        start(&cluster, [1, 2]);
        sleep(OBSERVATION_TIME).await;
        assert_eq!(cluster.leader(), None);

        // The third member still has the four sessions that `write` opened.
        start(&cluster, [3]);
        let knows_of_loss = |member| steps::status(&cluster, member).is_majority_lost();
        wait_for(&cluster, "both report the loss", || (knows_of_loss(1) && knows_of_loss(2)).then_some(()))
            .await;
        assert_eq!(cluster.running(3).unwrap().consensus.read(|machine| machine.stats().sessions), 4);
    });
}

/// A member's log ends with entries of an older term that conflict with its newer state. The state
/// must take precedence, so that the member starts and rejoins.
fn state_ahead_of_its_log_overrules_the_log() {
    runtime().block_on(async {
        let cluster = three(None);
        start(&cluster, 1..=3);
        all_serve(&cluster, &[1, 2, 3]).await;
        all_votes_recovered(&cluster).await;
        let first = leader(&cluster, &[1, 2, 3]).await;
        write(&cluster, first).await;

        // Write in a second term.
        cluster.crash(first);
        let (one, other) = others(first);
        let second = leader(&cluster, &[one, other]).await;
        start(&cluster, [first]);
        all_serve(&cluster, &[1, 2, 3]).await;
        write(&cluster, second).await;
        let behind = if second == one { other } else { one };
        all_serve(&cluster, &[1, 2, 3]).await;

        // Remove that term from a follower's log, but not from its state.
        cluster.shut_down(behind).await;
        cluster.log(behind).replace_last_term();

        start(&cluster, [behind]);
        all_serve(&cluster, &[1, 2, 3]).await;
        write(&cluster, behind).await;
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}
