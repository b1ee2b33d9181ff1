//! Tests that sessions and connections end neither early nor late, and that their ids are new.
//!
//! The simulation checks the exact bounds. These tests repeat a fault until the expected end
//! occurs.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use harness::codes::NO_NODE;
use harness::connection::ConnectRequest;
use harness::op::flags::EPHEMERAL;
use harness::session::Session;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

const LONG_MS: i32 = 120_000;

fn options(members: usize) -> EnsembleOptions {
    EnsembleOptions::members(members).with_config_line(&format!("maxSessionTimeout={LONG_MS}"))
}

#[test]
fn lock_of_a_dead_client_ends_although_the_leader_keeps_changing() {
    let mut ensemble = Ensemble::start(&options(3));
    let mut living = Session::open(&ensemble.addresses(), LONG_MS).unwrap();
    let (mut dead, _) = Connection::open(ensemble.address(1), 8_000);
    let heard_at = Instant::now();
    dead.succeed(&Op::create("/lock", b"", EPHEMERAL));
    drop(dead);

    let is_freed = (0..20).any(|_| {
        let leader = ensemble.wait_for_leader();
        ensemble.pause(leader);
        wait::until("another member led", || ensemble.leader().filter(|other| *other != leader));
        ensemble.resume(leader);
        thread::sleep(Duration::from_secs(2));
        living.call_until_answered(&Op::sync("/")).unwrap();
        living.call_until_answered(&Op::exists("/lock", false)).unwrap().err == NO_NODE
    });

    assert!(is_freed && heard_at.elapsed() >= Duration::from_secs(8), "{:?}", heard_at.elapsed());
}

#[test]
fn each_connection_closes_by_its_own_timeout() {
    // Every connection closes after `syncLimit` ticks, which must outlast the short timeout.
    let ensemble = Ensemble::start(&options(3).with_relays().with_config_line("syncLimit=40"));
    let member = ensemble.follower();
    let (mut long, _) = Connection::open(ensemble.address(member), LONG_MS);
    let (mut short, _) = Connection::open(ensemble.address(member), 14_000);

    ensemble.isolate(member);
    // The gap outlasts the time limit of one attempt at a read index.
    long.send(&Op::sync("/")).unwrap();
    short.expect_disconnect();

    ensemble.heal_network();
    assert_eq!(long.expect_reply().err, 0);
}

#[test]
fn clients_keep_their_sessions_through_a_backlog_that_outlasts_their_timeout() {
    let options =
        options(1).with_config_line("globalOutstandingLimit=1").with_config_line("corral.syncDelayMs=40");
    let server = Ensemble::start(&options);
    let address = server.address(1);
    // A session that writes alone is not held back.
    server.open(1).succeed(&Op::set_data("/", b"", -1));

    thread::scope(|scope| {
        for between in [Op::ping(), Op::sync("/"), Op::exists("/", false), Op::who_am_i()] {
            scope.spawn(move || {
                let (mut client, session) = Connection::open(address, 6_000);
                let ops = [Op::set_data("/", b"", -1), between].into_iter().cycle().take(400);
                client.send_at_once(ops).for_each(|_| assert_eq!(client.expect_reply().err, 0));
                assert_eq!(
                    Connection::connect(address, &ConnectRequest::resume(&session, 0)).1.session,
                    session.session
                );
            });
        }
    });
}

#[test]
fn session_ids_differ_after_an_empty_start() {
    for members in [1, 3] {
        let first_id = |_| {
            let mut ensemble = Ensemble::prepare(&options(members));
            ensemble.ids().for_each(|id| ensemble.start_member(id));
            Session::open(&[ensemble.address(1)], LONG_MS).unwrap().id()
        };
        assert_eq!((0..3).map(first_id).collect::<BTreeSet<_>>().len(), 3, "{members} members");
    }
}
