//! Tests `corral drain`, which moves the leadership and all clients away from a member.
//!
//! The command exits with 0 if the member is drained, with 1 if it refuses, and with 3 if it has a
//! warning, such as clients that have returned or a quorum that needs the member.

use harness::connection::ConnectRequest;
use harness::disk_faults::DiskFault;
use harness::idle_sessions::{IdleSessionOptions, IdleSessions};
use harness::watched_load::under_load;
use harness::watches::ReconnectBehavior;
use harness::{
    Connection, Ensemble, Op, Watcher, accepts_sessions, corral_command, output_text, run_corral,
    unless_stalled, wait,
};

use super::super::{TIMEOUT_MS, create};
use super::{expect, options};

/// Runs `corral health`. Returns whether it passed, and its output.
fn health(ensemble: &Ensemble, id: usize, option: Option<&str>) -> (bool, String) {
    let address = ensemble.address(id).to_string();
    let output = run_corral(&Vec::from_iter(["health", &address].into_iter().chain(option)));
    (output.status.success(), output_text(&output))
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn drained_leader_loses_no_write_session_or_event() {
    let ensemble = Ensemble::start(&options());
    let drained = ensemble.wait_for_leader();
    let asked = ensemble.follower();

    let records = under_load(&ensemble.addresses(), |load| {
        expect(&ensemble, asked, &format!("drain {drained}"), 0, "is drained");
        assert_ne!(ensemble.wait_for_leader(), drained);
        load.wait_for_progress(10);

        let status = ensemble.wait_for_verdict(asked, &["status"], "degraded");
        let row = &status["members"][drained - 1];
        assert!(row["health"] == "draining" && row["connections"] == 0, "{status:#}");
        ensemble.wait_for_metric(drained, "corral_draining", 1);
        assert!(!accepts_sessions(ensemble.address(drained)));
        expect(&ensemble, asked, &format!("leader {drained}"), 1, "it is draining");

        // Only the readiness probe fails.
        let passes = [None, Some("--in-sync=own"), Some("--in-sync=all")]
            .map(|option| health(&ensemble, drained, option).0);
        assert_eq!(passes, [true, false, true]);
        assert!(health(&ensemble, drained, None).1.contains("but this member is draining"));

        expect(&ensemble, drained, &format!("drain --undo {drained}"), 0, "is not draining");
        assert!(accepts_sessions(ensemble.address(drained)));
        ensemble.wait_for_metric(drained, "corral_draining", 0);
    });

    for record in records {
        let was_on_drained = record.number % 3 + 1 == drained;
        assert_eq!(record.connections_lost, u32::from(was_on_drained), "session {}", record.number);
    }
}

#[test]
fn drain_closes_few_connections_at_a_time_and_outlives_its_command() {
    const SESSIONS: usize = 600;
    let mut ensemble = Ensemble::start(&options());
    let drained = ensemble.follower();
    let idle = IdleSessionOptions {
        sessions: SESSIONS,
        timeout_ms: TIMEOUT_MS,
        ephemerals_parent: None,
        watches: 1,
    };
    // Reconnect only to the other members. A client that has waited a second for a CPU would be
    // accepted by the drained member again.
    let others = Vec::from_iter(ensemble.others(drained).into_iter().map(|id| ensemble.address(id)));
    let sessions = IdleSessions::start(&idle, &[ensemble.address(drained)], &others);
    sessions.wait_until_connected();

    // At this rate, the drain would take ten minutes.
    let member = drained.to_string();
    let server = ensemble.connect_string();
    let mut command =
        corral_command(&["drain", &member, "--rate", "1", "--server", &server]).spawn().unwrap();
    wait::until("the drain began", || (sessions.connections_lost() > 0).then_some(()));
    command.kill().unwrap();
    command.wait().unwrap();

    let moved = sessions.connections_lost();
    wait::until("the drain went on", || (sessions.connections_lost() > moved).then_some(()));
    assert!(sessions.connections_lost() < SESSIONS);

    expect(&ensemble, drained, &format!("drain {drained} --rate 500"), 0, "is drained");
    sessions.wait_until_connected();
    assert_eq!((sessions.connections_lost(), sessions.expired()), (SESSIONS, 0));

    // A restart ends the drain.
    ensemble.stop(drained);
    ensemble.start_and_wait(drained);
    ensemble.wait_for_metric(drained, "corral_draining", 0);
}

#[test]
fn client_with_one_address_returns_with_its_session() {
    let ensemble = Ensemble::start(&options());
    let drained = ensemble.follower();
    let leader = ensemble.wait_for_leader();
    let address = ensemble.address(drained);
    let watcher = Watcher::start(&[address], TIMEOUT_MS, "/", ReconnectBehavior::Nothing);

    expect(&ensemble, leader, &format!("drain {drained}"), 3, "have returned: 1.");
    create(&ensemble, leader, "/after");
    wait::until("the watcher received the event", || {
        watcher.events().iter().any(|event| event.path == "/after").then_some(())
    });

    // The drained member must also tell a client that its session has ended.
    let (mut client, response) = Connection::open(ensemble.address(leader), TIMEOUT_MS);
    client.succeed(&Op::close_session());
    let request = ConnectRequest::resume(&response, 0);
    let rejection =
        wait::until("the member answered", || Connection::try_connect(address, &request, wait::TIMEOUT).ok());
    assert_eq!(rejection.1.session, 0);
}

#[test]
fn draining_member_is_ready_until_its_last_session_has_left() {
    let ensemble = Ensemble::start(&options());
    let drained = ensemble.follower();
    let leader = ensemble.wait_for_leader();
    let is_ready = || {
        let probe = || unless_stalled(|| health(&ensemble, drained, Some("--in-sync=own")).0);
        wait::until("the probe ran without a stall of the machine", probe)
    };

    let (mut client, response) = Connection::open(ensemble.address(drained), TIMEOUT_MS);
    let request = ConnectRequest::resume(&response, 0);
    let resume_at = |id| {
        let connect = || Connection::try_connect(ensemble.address(id), &request, wait::TIMEOUT).ok();
        let (connection, resumed) = wait::until("the member accepted the session", connect);
        assert_eq!(resumed.session, response.session);
        connection
    };

    let member = drained.to_string();
    let server = ensemble.connect_string();
    let mut command = corral_command(&["drain", &member, "--server", &server]).spawn().unwrap();
    assert!(client.receive_within(wait::TIMEOUT).is_err());
    assert!(health(&ensemble, drained, None).1.contains("but this member is draining"));
    assert!(is_ready(), "the session has not arrived anywhere");

    let returned = resume_at(drained);
    assert_eq!(command.wait().unwrap().code(), Some(3));
    assert!(is_ready(), "the session has returned");
    drop(returned);
    assert!(is_ready(), "the session has lost its connection");

    let _moved = resume_at(leader);
    wait::until("the probe failed", || (!is_ready()).then_some(()));
}

#[test]
fn drain_yields_while_no_other_member_accepts_clients() {
    let mut ensemble = Ensemble::start(&options());

    for (id, code) in [(1, 0), (2, 3)] {
        expect(&ensemble, id, &format!("drain {id}"), code, "is drained");
    }
    assert_eq!(ensemble.wait_for_leader(), 3);
    expect(&ensemble, 1, "drain 3", 1, "no other member accepts sessions");

    ensemble.stop(3);
    ensemble.wait_until_serving();
    assert!(health(&ensemble, 1, Some("--in-sync=own")).0);

    ensemble.start_member(3);
    wait::until("member 3 had the leadership and all new clients again", || {
        let accepts = [1, 2].map(|id| accepts_sessions(ensemble.address(id)));
        (ensemble.leader() == Some(3) && accepts == [false; 2]).then_some(())
    });
}

#[test]
fn drain_warns_if_the_quorum_needs_its_member() {
    let mut ensemble = Ensemble::start(&options());
    let leader = ensemble.wait_for_leader();
    let followers = ensemble.others(leader);
    ensemble.kill(followers[0]);

    expect(&ensemble, leader, &format!("drain {}", followers[1]), 3, "do not stop it");
}

#[test]
fn drain_relies_on_no_voter_that_is_drained_or_has_a_hung_disk() {
    let ensemble = Ensemble::start(&options().with_disk_faults());
    let leader = ensemble.wait_for_leader();
    let [first, second] = ensemble.others(leader)[..] else { unreachable!() };

    expect(&ensemble, leader, &format!("drain {first}"), 0, "is drained");
    expect(&ensemble, leader, &format!("drain {second}"), 3, "do not stop it");
    expect(&ensemble, leader, &format!("drain --undo {first}"), 0, "is not draining");
    expect(&ensemble, leader, &format!("drain {second}"), 0, "is drained");

    ensemble.set_disk_fault(first, Some((DiskFault::Hang, "/data/log/")));
    create(&ensemble, leader, "/unsynced");
    wait::until("the status counted no spare voter", || {
        ensemble.ask(leader, &["status"]).to_string().contains("voter fails, writes stop").then_some(())
    });
    assert!(!health(&ensemble, leader, Some("--in-sync=all")).0);
    expect(&ensemble, leader, &format!("drain {second}"), 3, "do not stop it");
    ensemble.set_disk_fault(first, None);
}
