//! Starts a second machine with the id of a voter whose first machine still exists.
//!
//! If both machines counted as that voter, two disjoint quorums could form. So the new machine
//! claims a higher *incarnation* of the id, and its peers reject the old machine from then on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use proto::MemberId;
use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;
use tokio::time::sleep;

use super::steps::{
    all_serve, all_votes_recovered, leader, others, start, start_at_newest_level, three_and_spare_members,
    wait_for, write,
};
use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::SimCluster;
use crate::simulation::faults::{FaultSchedule, end_faults};
use crate::simulation::run::{record_run, runtime, start_clients, supervise};
use crate::simulation::seed_runner::{run_seed, run_seeds};
use crate::simulation::workload::NoWorkload;

scenarios![
    replaced_machine_forms_no_quorum_when_it_returns,
    replaced_machine_commits_nothing_through_an_open_stream,
    machine_that_no_member_calls_replaces_none,
    member_moves_to_an_empty_host_only_when_it_has_stopped,
    two_machines_with_one_id_lose_no_acknowledged_write
];

/// How long a test watches for a forbidden event.
const OBSERVATION_TIME: Duration = Duration::from_secs(4);

/// The spare machine of an ensemble of three.
const SPARE: u64 = 4;

async fn start_three(bug: Option<Bug>) -> Arc<SimCluster> {
    let cluster = three_and_spare_members(bug, 1, |_| true);
    start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    cluster
}

/// Starts the last machine with an empty disk and this id.
fn start_spare_as(cluster: &Arc<SimCluster>, id: u64) {
    cluster.sim_members.lock().get_mut(&cluster.size).unwrap().id = id;
    start(cluster, [cluster.size]);
}

fn serves(cluster: &SimCluster, machine: u64) -> bool {
    cluster.running(machine).is_some_and(|running| running.serves())
}

/// Gives the leader an empty new host in the files of the others, while it still runs. Returns
/// whether it has kept serving with the same log. If so, the move is completed.
async fn moving_member_is_left_alone(bug: Option<Bug>) -> bool {
    let cluster = start_three(bug).await;
    let moved = leader(&cluster, &[1, 2, 3]).await;
    let (one, other) = others(moved);
    let incarnation = || {
        let peers = &cluster.running(one).unwrap().consensus.member.peers;
        peers.identity().incarnations.of(MemberId::new(moved))
    };
    let before = incarnation();

    let mut file = cluster.file(one);
    file.get_mut(&moved).unwrap().host = SPARE;
    [one, other, SPARE].into_iter().for_each(|machine| cluster.edit_file(machine, file.clone()));
    start_spare_as(&cluster, moved);
    cluster.reload(one).await;
    cluster.reload(other).await;

    sleep(OBSERVATION_TIME).await;
    if incarnation() != before || !serves(&cluster, moved) {
        return false;
    }
    cluster.crash(moved);
    all_serve(&cluster, &[one, other, SPARE]).await;
    true
}

fn member_moves_to_an_empty_host_only_when_it_has_stopped() {
    assert!(runtime().block_on(moving_member_is_left_alone(None)));
    assert!(!runtime().block_on(moving_member_is_left_alone(Some(Bug::ProbeCountsAsCall))));
}

/// Whether the old machine and a voter that still has its address form a second quorum.
async fn replaced_machine_forms_a_quorum(bug: Option<Bug>) -> bool {
    let cluster = start_three(bug).await;
    let first = leader(&cluster, &[1, 2, 3]).await;
    let (replaced, stale) = others(first);

    // Replace a follower. Only the leader learns its new address.
    cluster.crash(replaced);
    cluster.network.names().set_record(first, replaced, SPARE);
    start_spare_as(&cluster, replaced);
    all_serve(&cluster, &[first, stale, SPARE]).await;

    // Commit a write that neither the old machine nor the stale voter has.
    cluster.crash(stale);
    write(&cluster, first).await;

    // Start those two on their own.
    cluster.partition(&BTreeSet::from([replaced, stale]));
    start(&cluster, [replaced, stale]);
    sleep(OBSERVATION_TIME).await;
    serves(&cluster, replaced) || serves(&cluster, stale)
}

/// A replaced machine returns, together with a voter that still has its address. That voter must
/// remember the replacement across its restart, so that the two cannot serve.
fn replaced_machine_forms_no_quorum_when_it_returns() {
    assert!(!runtime().block_on(replaced_machine_forms_a_quorum(None)));
    assert!(runtime().block_on(replaced_machine_forms_a_quorum(Some(Bug::IncarnationNotSaved))));
}

/// Whether the old machine commits an entry through a stream that was opened before it was
/// replaced. With `replaces_leader` it is the sender of that stream, and otherwise the receiver.
async fn open_stream_commits(replaces_leader: bool, bug: Option<Bug>) -> bool {
    let cluster = start_three(bug).await;
    let first = leader(&cluster, &[1, 2, 3]).await;
    let (follower, third) = others(first);
    let (replaced, peer) = if replaces_leader { (first, follower) } else { (follower, first) };

    // Replace the machine. The stream between it and its peer stays open.
    cluster.network.names().set_record(third, replaced, SPARE);
    cluster.network.close_connections(third, replaced);
    start_spare_as(&cluster, replaced);
    wait_for(&cluster, "the peer knows the new machine", || {
        cluster.log(peer).has_incarnations().then_some(())
    })
    .await;

    // Leave those two alone, and try to write.
    cluster.partition(&BTreeSet::from([first, follower]));
    let running = cluster.running(first).unwrap();
    let last_zxid = || cluster.running(follower).unwrap().consensus.read(Machine::last_zxid);
    let before = last_zxid();

    // The follower could commit without its leader.
    SessionClient::new(0, 20_000).connect(&cluster, running).await.unwrap().is_some() || last_zxid() > before
}

/// A machine is replaced while it has an open log stream. From then on, that stream must not commit
/// anything, in either direction.
fn replaced_machine_commits_nothing_through_an_open_stream() {
    for replaces_leader in [false, true] {
        assert!(!runtime().block_on(open_stream_commits(replaces_leader, None)));
        assert!(runtime().block_on(open_stream_commits(replaces_leader, Some(Bug::ReplacedPeerKeepsCalls))));
    }
}

/// A machine starts with the id of a healthy member, but no address leads to it. It must not serve,
/// and the real member must be unaffected.
fn machine_that_no_member_calls_replaces_none() {
    runtime().block_on(async {
        let cluster = start_three(None).await;

        start_spare_as(&cluster, 2);
        sleep(OBSERVATION_TIME).await;

        write(&cluster, 2).await;
        assert!(!serves(&cluster, SPARE));
    });
}

/// Each member reaches one of the two machines at random, while clients write and faults occur.
async fn simulate_two_machines(seed: u64, checker: Arc<InvariantChecker>) {
    let rng = SimRng::new(seed);
    let cluster = SimCluster::new(rng.clone(), checker, None, true, Arc::new(NoWorkload));
    let mut members = start_at_newest_level(&cluster).await;
    supervise(cluster.clone());
    let clients = start_clients(&cluster);
    all_votes_recovered(&cluster).await;

    // Start a second machine with the id of a random voter.
    let replaced = rng.in_range(1..cluster.voters + 1);
    let spare = cluster.size;
    members.retain(|member| *member != replaced);
    start_spare_as(&cluster, replaced);

    // Keep switching the other members between the two machines.
    let faults = FaultSchedule::new(&rng, true).with_own_names();
    for _ in 0..4 {
        for member in &members {
            cluster.network.names().set_record(*member, replaced, rng.choose(&[replaced, spare]));
            cluster.network.close_connections(*member, rng.choose(&[replaced, spare]));
        }
        sleep(rng.millis(0..1_000)).await;
        faults.inject(&cluster, rng.millis(200..1_500)).await;
    }

    end_faults(&cluster);
    // Point all members at the new machine. This is repeated, because a member keeps its last
    // address while lookups still hang, and the machine at that address is refilled.
    for _ in 0..3 {
        for member in &members {
            cluster.network.names().set_record(*member, replaced, spare);
            cluster.network.close_connections(*member, replaced);
        }
        sleep(OBSERVATION_TIME).await;
        cluster.finish();
    }

    // The new machine has taken over, with every acknowledged write.
    members.push(spare);
    all_serve(&cluster, &members).await;
    wait_for(&cluster, "the old machine is out", || (!serves(&cluster, replaced)).then_some(())).await;
    write(&cluster, spare).await;
    for client in clients {
        assert_eq!(cluster.running(spare).unwrap().consensus.read(|machine| client.check(machine)), Ok(()));
    }
}

/// Runs random faults while two machines compete for one id. No acknowledged write may be lost.
fn two_machines_with_one_id_lose_no_acknowledged_write() {
    run_seeds(4, &|seed| {
        run_seed(seed, "simulate SIMULATION=two_machines", |verbose| {
            record_run(verbose, async |checker| simulate_two_machines(seed, checker).await)
        })
    });
}
