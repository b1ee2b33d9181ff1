//! Tests failover: members crash, freeze and return while sessions write.

use std::net::SocketAddr;

use harness::connection::ConnectRequest;
use harness::load::WriteRecord;
use harness::load_check::check_load;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{Connection, Ensemble, EnsembleOptions, Load, Op, wait};

/// Writes that every session must complete before and after each fault.
const WRITES_PER_PHASE: u64 = 20;

/// Number of writing sessions, distributed evenly over the members.
const SESSIONS: usize = 6;

/// Compares the znodes of every member with the outcomes that the sessions saw. All members must be
/// running.
#[track_caller]
fn check(ensemble: &Ensemble, load: &Load, after: &str) {
    eprintln!("checking the members after {after}");
    check_load(&ensemble.addresses(), &load.pause());
    load.resume();
}

#[test]
fn killed_members_lose_no_acknowledged_write() {
    let mut ensemble = Ensemble::start_three();
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    load.wait_for_progress(WRITES_PER_PHASE);

    let leader = ensemble.wait_for_leader();
    ensemble.kill(leader);
    load.wait_for_progress(WRITES_PER_PHASE);
    ensemble.start_and_wait(leader);
    check(&ensemble, &load, "a leader crash");
    load.wait_for_progress(WRITES_PER_PHASE);

    let follower = ensemble.follower();
    ensemble.kill(follower);
    load.wait_for_progress(WRITES_PER_PHASE);
    ensemble.start_and_wait(follower);
    check(&ensemble, &load, "a follower crash");
    load.wait_for_progress(WRITES_PER_PHASE);

    ensemble.kill_all();
    ensemble.start_all();
    load.wait_for_progress(WRITES_PER_PHASE);
    check(&ensemble, &load, "a crash of all members");
}

#[test]
fn successive_leader_crashes_lose_no_acknowledged_write() {
    let mut ensemble = Ensemble::start_three();
    let load = Load::start(&ensemble.addresses(), SESSIONS);

    for _ in 0..4 {
        load.wait_for_progress(WRITES_PER_PHASE / 2);
        let leader = ensemble.wait_for_leader();
        ensemble.kill(leader);
        // The old leader restarts while the others are still electing.
        ensemble.start_member(leader);
    }

    load.wait_for_progress(WRITES_PER_PHASE);
    ensemble.wait_until_serving();
    check(&ensemble, &load, "four leader crashes");
}

#[test]
fn frozen_leader_is_replaced_and_follows_after_it_resumes() {
    check_leader_is_replaced(Ensemble::pause, Ensemble::resume);
}

#[test]
fn partitioned_leader_is_replaced_and_follows_after_the_partition() {
    check_leader_is_replaced(|ensemble, id| ensemble.isolate(id), |ensemble, id| ensemble.reconnect(id));
}

fn check_leader_is_replaced(begin_fault: fn(&mut Ensemble, usize), end_fault: fn(&mut Ensemble, usize)) {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_relays().with_slow_elections());
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    load.wait_for_progress(WRITES_PER_PHASE);

    let old = ensemble.wait_for_leader();
    begin_fault(&mut ensemble, old);
    let new = wait::until("another member led", || ensemble.leader().filter(|leader| *leader != old));
    load.wait_for_progress(WRITES_PER_PHASE);

    end_fault(&mut ensemble, old);
    ensemble.wait_until_serving();
    assert_ne!(ensemble.wait_for_leader(), old, "the returning member replaced a healthy leader ({new})");
    check(&ensemble, &load, "the return of the leader");
}

#[test]
fn follower_clients_stay_connected_when_the_leader_crashes() {
    // ZooKeeper disconnects all clients of all members.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let leader = ensemble.wait_for_leader();
    let survivors: Vec<_> =
        ensemble.ids().filter(|id| *id != leader).map(|id| ensemble.address(id)).collect();
    let load = Load::start(&survivors, SESSIONS);
    load.wait_for_progress(WRITES_PER_PHASE);

    ensemble.kill(leader);
    load.wait_for_progress(WRITES_PER_PHASE);

    let records = load.pause();
    check_load(&survivors, &records);
    let broken: Vec<u32> = records.iter().map(|record: &WriteRecord| record.connections_lost).collect();
    assert_eq!(broken, vec![0; SESSIONS], "connections broke, counted by session");
}

#[test]
fn election_waits_for_the_vote_of_a_member_with_a_slow_disk() {
    // ZooKeeper has no setting for slow syncs.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let slow = ensemble.follower();
    ensemble.stop(slow);
    // Longer than a member with a fast disk takes to store its own vote.
    ensemble.append_config_line(slow, "corral.syncDelayMs=200");
    ensemble.start_and_wait(slow);

    let leader = ensemble.wait_for_leader();
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    load.wait_for_progress(WRITES_PER_PHASE / 10);

    let stopped = if leader == slow { ensemble.follower() } else { leader };
    ensemble.kill(stopped);
    load.wait_for_progress(WRITES_PER_PHASE / 10);

    ensemble.start_and_wait(stopped);
    check(&ensemble, &load, "an election that needed the vote of the slow member");
}

#[test]
fn two_of_three_members_serve_and_one_does_not() {
    let mut ensemble = Ensemble::start_three();
    let leader = ensemble.wait_for_leader();
    let others = ensemble.others(leader);
    let (mut client, response) = Connection::open(ensemble.address(leader), 20_000);

    ensemble.kill(others[0]);
    client.create("/by-two");

    ensemble.kill(others[1]);
    // This write is never acknowledged: the connection ends, and new connections are rejected.
    let _sent = client.send(&Op::create("/by-one", b"", PERSISTENT));
    client.expect_disconnect();

    let remaining = ensemble.address(leader);
    let result = Connection::dial(remaining)
        .and_then(|mut connection| connection.handshake(&ConnectRequest::new(20_000)));
    assert!(result.is_err(), "a member without a quorum opened a session: {result:?}");

    for id in others {
        ensemble.start_member(id);
    }
    ensemble.wait_until_serving();
    let (mut client, again) = Connection::connect(remaining, &ConnectRequest::resume(&response, 0));
    assert_eq!(again.session, response.session, "the session must survive the loss of the quorum");
    client.succeed(&Op::exists("/by-two", false));
}

#[test]
fn minority_disconnects_its_clients_although_its_old_leader_answers() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(5).with_relays());
    let minority = [ensemble.wait_for_leader(), ensemble.follower()];
    let others: Vec<usize> = ensemble.ids().filter(|id| !minority.contains(id)).collect();
    let partition = || ensemble.partition(&minority, &others);
    check_client_moves(ensemble.address(minority[1]), ensemble.address(others[0]), partition);
}

#[test]
fn member_that_cannot_reach_its_leader_disconnects_its_clients() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_relays().with_slow_elections());
    let leader = ensemble.wait_for_leader();
    let member = ensemble.follower();

    let block_link = || ensemble.relay(member, leader).unwrap().block();
    check_client_moves(ensemble.address(member), ensemble.address(leader), block_link);

    // The member still receives heartbeats, so it starts no election, and serves again as soon as
    // the leader receives its replies.
    assert_eq!(ensemble.wait_for_leader(), leader);
    ensemble.heal_network();
    ensemble.wait_until_serving();
}

/// Checks that a fault makes a member disconnect its client, and that the client finds its session
/// and its ephemeral on another member.
#[track_caller]
fn check_client_moves(from: SocketAddr, to: SocketAddr, fault: impl FnOnce()) {
    let (mut client, response) = Connection::open(from, 30_000);
    client.succeed(&Op::create("/lock", b"", EPHEMERAL));

    fault();
    // The client must keep sending. The other members expire a session that has been silent for its
    // timeout, and delete its lock.
    let read = Op::exists("/lock", false);
    wait::until("the client was disconnected", || {
        client.send(&read).and_then(|_| client.receive()).is_err().then_some(())
    });

    let (mut client, again) = Connection::connect(to, &ConnectRequest::resume(&response, 0));
    assert_eq!((again.session, client.call(&read).err), (response.session, 0));
}
