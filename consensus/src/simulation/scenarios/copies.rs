//! Starts machines from old copies of their disks, and runs clones beside their originals.
//!
//! A restored member has forgotten entries that it acknowledged, which Raft does not allow for, so
//! the logs can diverge. The members must then follow the majority's log, or refuse to serve and
//! tell the operator why.
//!
//! The file has both scripted scenarios and a random simulation ([`simulate_copies`]). A *clone* is
//! a second machine that runs with a copy of a member's disks, and so with the same id. A member
//! that gives up its diverged log *sets it aside*, and starts again with an empty one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use proto::MemberId;
use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;
use runtime::spawn_unowned;
use tokio::time::{Instant, sleep};

use super::steps::{
    TIMEOUT, all_serve, all_votes_recovered, commits_within, ensemble, fill_log, leader, others, start,
    start_at_newest_level, start_voters, status, wait_for_status, write,
};
use crate::NotReadyReason;
use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::copies::{DiskCopy, check_no_divergence};
use crate::simulation::faults::{FaultSchedule, end_faults};
use crate::simulation::run::{SimResult, record_run, runtime, supervise};
use crate::simulation::seed_runner::{run_seed, run_seeds, selected_bug};
use crate::simulation::view_oracles::check_read_indexes;
use crate::simulation::workload::NoWorkload;

scenarios![
    log_of_the_majority_prevails_even_over_a_later_term,
    diverged_logs_without_a_majority_elect_nobody_and_say_why,
    member_that_has_led_past_a_lost_commit_follows_its_successor,
    member_without_entries_gives_up_the_leader_of_a_lost_log,
    majority_of_new_logs_waits_for_the_operator,
    clone_that_no_member_calls_wins_no_election,
    old_copies_and_clones_leave_one_lineage,
    forks_are_checked_until_a_restore_and_after_the_members_agree_again,
    oracle_finds_a_divergence_that_is_not_checked,
    seeds_find_a_vote_that_is_behind_the_state,
    old_logs_beside_newer_states_stop_no_member,
];

/// How long a test watches for a forbidden event.
const OBSERVATION_TIME: Duration = Duration::from_secs(5);

/// Bugs that the seeds of this file find.
pub(super) const BUGS: [Bug; 2] = [Bug::HistoryNotChecked, Bug::VoteBehindState];

/// A machine that appears in no configuration.
const SPARE: u64 = 6;

/// Starts three voters. Returns the ensemble and its leader.
async fn start_three(bug: Option<Bug>) -> (Arc<SimCluster>, u64) {
    let cluster = ensemble(bug, 3, 0);
    let members = start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    supervise(cluster.clone());
    let leader = leader(&cluster, &members).await;
    (cluster, leader)
}

fn serves(cluster: &SimCluster, machine: u64) -> bool {
    cluster.running(machine).is_some_and(|running| running.serves())
}

/// Makes the log of member 3 diverge from the others, with this many elections in the part that
/// only member 3 keeps. On return, member 3 is down.
async fn leave_third_with_a_diverged_log(elections: u64) -> Arc<SimCluster> {
    let (cluster, _) = start_three(None).await;
    let copies = [1, 2].map(|member| (member, cluster.copy_disks(member)));

    // All three members move past the copies.
    for _ in 0..elections {
        let old = leader(&cluster, &[1, 2, 3]).await;
        cluster.crash(old);
        write(&cluster, others(old).0).await;
        start(&cluster, [old]);
    }
    write(&cluster, 3).await;
    all_serve(&cluster, &[1, 2, 3]).await;
    sleep(Duration::from_secs(1)).await;
    write(&cluster, 3).await;

    // Members 1 and 2 return to the copies, and commit different entries.
    cluster.crash(3);
    copies.iter().for_each(|(member, copy)| cluster.restore_disks(*member, copy));
    start(&cluster, [1, 2]);
    write(&cluster, 1).await;
    cluster
}

/// Member 3 returns with a diverged log, possibly of a later term. It must set that log aside and
/// follow the majority, without causing an election.
fn log_of_the_majority_prevails_even_over_a_later_term() {
    for elections in [0, 1, 3] {
        runtime().block_on(async {
            let cluster = leave_third_with_a_diverged_log(elections).await;
            let before = status(&cluster, 1);

            start(&cluster, [3]);
            all_serve(&cluster, &[1, 2, 3]).await;

            assert_eq!(
                cluster.checker.counts().1.get("histories set aside"),
                Some(&1),
                "{elections} elections"
            );
            assert_eq!(status(&cluster, 1).term, before.term, "the leader was disturbed");
            for member in 1..=3 {
                wait_for_status(&cluster, member, "knows no difference", |status| !status.members_differ())
                    .await;
            }
        });
    }
}

/// Only two members run, and their logs have diverged. Neither may serve or discard its log, and at
/// least one must report the divergence.
fn diverged_logs_without_a_majority_elect_nobody_and_say_why() {
    for elections in [0, 3] {
        runtime().block_on(async {
            let cluster = leave_third_with_a_diverged_log(elections).await;
            cluster.crash(1);
            cluster.crash(2);
            start(&cluster, [1, 3]);

            // Without a majority for either log, the members wait.
            sleep(OBSERVATION_TIME).await;
            assert!(!serves(&cluster, 1) && !serves(&cluster, 3));
            assert!(status(&cluster, 1).members_differ() || status(&cluster, 3).members_differ());
            assert!(!cluster.checker.has_recorded("histories set aside"));

            // Member 2 completes the majority for the log of member 1.
            start(&cluster, [2]);
            all_serve(&cluster, &[1, 2, 3]).await;
        });
    }
}

/// A follower learns of commits that it never receives, and the other two members lose them in a
/// restore. It then leads for a while. It must follow the next leader without setting its log
/// aside, because the lost commits were never part of it.
fn member_that_has_led_past_a_lost_commit_follows_its_successor() {
    runtime().block_on(async {
        let (cluster, restored) = start_three(None).await;
        let (laggard, third) = others(restored);
        let copies = [restored, third].map(|member| (member, cluster.copy_disks(member)));
        write(&cluster, laggard).await;

        // The laggard learns of commits that it never receives, and that the others then lose.
        cluster.network.stall_large_messages([(restored, laggard)]);
        fill_log(&cluster, restored, 50).await;
        sleep(Duration::from_millis(300)).await;
        for (member, copy) in &copies {
            cluster.restore_disks(*member, copy);
        }
        cluster.network.stall_large_messages([]);

        // The laggard wins the election.
        start(&cluster, [restored, third]);
        all_serve(&cluster, &[1, 2, 3]).await;
        assert_eq!(cluster.leader(), Some(laggard));

        // It is deposed, and must serve under its successor.
        cluster.partition(&BTreeSet::from([laggard]));
        leader(&cluster, &[restored, third]).await;
        cluster.partition(&BTreeSet::new());
        write(&cluster, laggard).await;
        assert!(!cluster.checker.has_recorded("histories set aside"));
    });
}

/// An observer with an empty log learns of commits that all voters then lose in a restore. It must
/// stop waiting for those commits, and serve with the restored voters.
fn member_without_entries_gives_up_the_leader_of_a_lost_log() {
    const OBSERVER: u64 = 4;

    runtime().block_on(async {
        let cluster = ensemble(None, 3, 1);
        let first = start_voters(&cluster).await;
        supervise(cluster.clone());
        let copies = [1, 2, 3].map(|member| (member, cluster.copy_disks(member)));

        // The observer learns of commits, but receives no entry, and so no list of the voters.
        fill_log(&cluster, first, 20).await;
        cluster.network.stall_large_messages([(first, OBSERVER)]);
        start(&cluster, [OBSERVER]);
        sleep(OBSERVATION_TIME).await;
        assert_eq!(cluster.log(OBSERVER).last_durable(), None);

        // All voters return to their copies.
        for (member, copy) in &copies {
            cluster.restore_disks(*member, copy);
        }
        cluster.network.stall_large_messages([]);
        start(&cluster, 1..=3);
        all_serve(&cluster, &[1, 2, 3, OBSERVER]).await;
    });
}

/// Whether the ensemble serves after the leader and a follower have lost their disks.
async fn serves_without_two_disks(bug: Option<Bug>) -> bool {
    let (cluster, first) = start_three(bug).await;
    let (second, survivor) = others(first);
    cluster.checker.allow_forks();

    // Commit a write that the survivor misses, and lose both copies of it.
    cluster.crash(survivor);
    write(&cluster, first).await;
    for member in [first, second] {
        cluster.crash(member);
        cluster.wipe_disks(member);
    }

    // Either the survivor serves, or the loss is reported.
    start(&cluster, 1..=3);
    sleep(OBSERVATION_TIME).await;
    let serves = serves(&cluster, survivor);
    assert_ne!(status(&cluster, first).is_majority_lost(), serves);
    serves
}

/// Two of three voters lose their disks, and with them an acknowledged write. The ensemble must not
/// serve, and must report the lost majority to the operator.
fn majority_of_new_logs_waits_for_the_operator() {
    assert!(!runtime().block_on(serves_without_two_disks(None)));
    assert!(runtime().block_on(serves_without_two_disks(Some(Bug::LostMajorityIgnored))));
}

/// Whether a clone of the leader commits with one follower, while the original commits with the
/// other. All members have the same configuration, so the member's name resolves to the original.
async fn clone_forms_a_quorum(bug: Option<Bug>) -> bool {
    let (cluster, original) = start_three(bug).await;
    cluster.restore_disks(SPARE, &cluster.copy_disks(original));
    let follower = others(original).0;
    cluster.partition(&BTreeSet::from([follower, SPARE]));

    // Keep the follower from campaigning, so that the clone campaigns again and again.
    cluster.running(follower).unwrap().consensus.member.node.election.set_excluded(true);
    start(&cluster, [SPARE]);
    sleep(Duration::from_millis(100)).await;
    commits_within(&cluster, &[SPARE], OBSERVATION_TIME).await
}

/// A clone of the leader is partitioned together with one follower. The clone must not win an
/// election, because that would split the ensemble in two.
fn clone_that_no_member_calls_wins_no_election() {
    assert!(!runtime().block_on(clone_forms_a_quorum(None)));
    assert!(runtime().block_on(clone_forms_a_quorum(Some(Bug::CloneAdmitted))));
}

/// Keeps writing by opening sessions on random members that serve.
pub(super) async fn keep_writing(cluster: Arc<SimCluster>) {
    for number in 1_000_000.. {
        sleep(cluster.rng.millis(1..150)).await;
        if cluster.is_over() {
            return;
        }

        if let Some(running) =
            cluster.running(cluster.rng.in_range(1..cluster.size + 1)).filter(RunningMember::serves)
        {
            let cluster = cluster.clone();
            spawn_unowned(async move {
                let mut client = SessionClient::new(number, 2_000);
                if client.connect(&cluster, running).await.is_ok() {
                    cluster.acknowledge(client.last_zxid);
                }
            });
        }
    }
}

/// The volumes that are restored from an old copy.
#[derive(Clone, Copy)]
enum Volumes {
    /// Log and state, from the same moment.
    Both,
    Log,
    State,
    /// Log and state, from independently chosen copies.
    EachAlone,
}

/// Restores one, two or all machines from copies of any age, and may start a clone.
async fn simulate_copies(seed: u64, checker: Arc<InvariantChecker>, bug: Option<Bug>) {
    let rng = SimRng::new(seed);
    let cluster = SimCluster::new(rng.clone(), checker, bug, true, Arc::new(NoWorkload));
    let members = start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    supervise(cluster.clone());
    spawn_unowned(check_no_divergence(cluster.clone()));
    spawn_unowned(check_read_indexes(cluster.clone()));
    spawn_unowned(keep_writing(cluster.clone()));

    let faults = FaultSchedule::new(&rng, true).with_own_names();
    let mut copies: BTreeMap<u64, Vec<DiskCopy>> = BTreeMap::new();

    // In each round, first copy all disks, and perhaps inject faults.
    for _ in 0..rng.in_range(1..4) {
        for member in &members {
            copies.entry(*member).or_default().push(cluster.copy_disks(*member));
            sleep(rng.millis(0..400)).await;
        }
        if rng.chance(600) {
            faults.inject(&cluster, rng.millis(200..2_000)).await;
        }

        // Restore the volumes of some members from any of their copies.
        let any_copy = |member: u64| {
            &copies[&member][usize::try_from(rng.in_range(0..copies[&member].len() as u64)).unwrap()]
        };
        let mut order = members.clone();
        order.sort_by_cached_key(|_| rng.next_u64());
        let (restored, others) = order.split_at(rng.choose(&[1, 2, order.len()]));
        let volumes =
            rng.choose(&[Volumes::Both, Volumes::Both, Volumes::Log, Volumes::State, Volumes::EachAlone]);
        for member in restored {
            let current = cluster.copy_disks(*member);
            let old = any_copy(*member);
            let (log, state) = match volumes {
                Volumes::Both => (old, old),
                Volumes::Log => (old, &current),
                Volumes::State => (&current, old),
                Volumes::EachAlone => (old, any_copy(*member)),
            };
            cluster.restore_volumes(*member, log, state);
        }

        // Restart the members at random times, perhaps together with a clone.
        others.iter().filter(|_| rng.chance(600)).for_each(|member| cluster.crash(*member));
        order.iter().for_each(|member| cluster.start_after(*member, rng.millis(0..3_000)));
        if rng.chance(300) {
            cluster.restore_disks(cluster.size, any_copy(order[0]));
            cluster.start_later(cluster.size);
        }
        sleep(rng.millis(1_000..5_000)).await;
    }

    end_faults(&cluster);
    wait_for_service_or_advice(&cluster, &members).await;
}

/// Waits until all members serve with one state, or until they tell the operator to choose between
/// their logs. Any other outcome is a violation.
pub(super) async fn wait_for_service_or_advice(cluster: &Arc<SimCluster>, members: &[u64]) {
    let mut waits_since = Instant::now();
    while !cluster.checker.has_violation() {
        sleep(Duration::from_millis(100)).await;
        if members.iter().all(|member| serves(cluster, *member)) {
            cluster.finish();
            let digests = || {
                members
                    .iter()
                    .filter_map(|member| cluster.running(*member))
                    .map(|running| running.consensus.read(Machine::digest))
            };
            if digests().collect::<BTreeSet<u64>>().len() == 1 {
                return cluster.checker.record("ends in service", &[]);
            }
        }
        if waits_since.elapsed() < TIMEOUT {
            continue;
        }

        // Follow the advice to run `corral recover`, and wait again.
        if let Some(replaced) = members.iter().find(|member| is_replaced(cluster, **member)) {
            cluster.checker.record("old copies recovered", &[*replaced]);
            cluster.recover(*replaced);
            waits_since = Instant::now();
            continue;
        }

        // Otherwise the members must explain why none of them serves.
        let statuses: Vec<_> = members.iter().map(|member| status(cluster, *member)).collect();
        let has_advice =
            statuses.iter().any(|status| status.is_majority_lost() || !status.diverged_peers.is_empty());
        if has_advice && statuses.iter().all(|status| !status.recovered) {
            return cluster.checker.record("ends with advice", &[]);
        }
        cluster.checker.report_violation(&format!("neither service nor advice: {statuses:?}"));
    }
}

/// Whether any member advises running `corral recover` on this one.
fn is_replaced(cluster: &SimCluster, member: u64) -> bool {
    let advises = |running: &RunningMember| {
        running.consensus.status().borrow().not_ready_reason
            == Some(NotReadyReason::Replaced(MemberId::new(member)))
    };
    cluster.all_running().iter().any(|(machine, running)| *machine != cluster.size && advises(running))
}

fn run_copies(seed: u64, bug: Option<Bug>) -> Result<SimResult, String> {
    run_seed(seed, "simulate SIMULATION=old_copies", |verbose| {
        record_run(verbose, async |checker| simulate_copies(seed, checker, bug).await)
    })
}

/// Runs random restores and clones. Members that serve together must never have diverged logs, and
/// each run must end in service or in advice to the operator.
fn old_copies_and_clones_leave_one_lineage() {
    let bug = selected_bug(&BUGS);
    run_seeds(4, &|seed| run_copies(seed, bug));
}

/// Tests the checker itself. It must suspend Raft's invariants at a restore, and enforce them again
/// once all members agree.
fn forks_are_checked_until_a_restore_and_after_the_members_agree_again() {
    runtime().block_on(async {
        let (cluster, leader) = start_three(None).await;
        spawn_unowned(check_no_divergence(cluster.clone()));
        let follower = others(leader).0;
        let copy = cluster.copy_disks(follower);
        assert_eq!(cluster.checker.baseline(), Some(0));

        // The checks stay suspended while the restored member is down.
        cluster.restore_disks(follower, &copy);
        sleep(OBSERVATION_TIME).await;
        assert_eq!(cluster.checker.baseline(), None);

        // Once it has rejoined, two leaders in one term are a violation again.
        start(&cluster, [follower]);
        sleep(OBSERVATION_TIME).await;
        assert_eq!(cluster.checker.violation(), None);
        (1..=2).for_each(|member| cluster.checker.check_leader(member, 99));
        assert!(cluster.checker.violation().unwrap().contains("two leaders"));
    });
}

/// With the divergence check disabled, the oracle must find diverged logs within 100 seeds.
fn oracle_finds_a_divergence_that_is_not_checked() {
    let has_diverged = |failure: String| failure.contains("serve in one ensemble");
    assert!((0..100).any(|seed| run_copies(seed, Some(Bug::HistoryNotChecked)).is_err_and(has_diverged)));
}

/// If a member keeps the vote of an old log beside a newer state, one of 300 seeds must crash it.
fn seeds_find_a_vote_that_is_behind_the_state() {
    let has_crashed = |failure: String| failure.contains("has panicked") || failure.contains("has stopped");
    assert!((0..300).any(|seed| run_copies(seed, Some(Bug::VoteBehindState)).is_err_and(has_crashed)));
}

/// The logs of all members are restored from old copies, while their states stay current. The
/// members must start, and continue after the last zxid of their states.
fn old_logs_beside_newer_states_stop_no_member() {
    runtime().block_on(async {
        let (cluster, _) = start_three(None).await;
        let old = [1, 2, 3].map(|member| (member, cluster.copy_disks(member)));

        // Advance the ensemble by three terms.
        for _ in 0..3 {
            let former = leader(&cluster, &[1, 2, 3]).await;
            cluster.crash(former);
            write(&cluster, others(former).0).await;
            start(&cluster, [former]);
            all_serve(&cluster, &[1, 2, 3]).await;
        }
        let last_zxid = |member| cluster.running(member).unwrap().consensus.read(Machine::last_zxid);
        let before = last_zxid(1);

        // Restore only the logs.
        for (member, copy) in &old {
            cluster.shut_down(*member).await;
            cluster.restore_volumes(*member, copy, &cluster.copy_disks(*member));
        }

        start(&cluster, 1..=3);
        write(&cluster, 1).await;
        all_serve(&cluster, &[1, 2, 3]).await;
        assert!(last_zxid(1) > before);
    });
}
