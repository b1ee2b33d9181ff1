//! Tests many large sessions that end together, and long lists that change while they are read.

use std::collections::BTreeSet;
use std::time::Duration;

use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};
use proto::limits::{CHILDREN_PER_LOCK_MAX, ENDING_ITEMS_MAX};

use super::{TIMEOUT_MS, start_standalone};

/// The number of large sessions. A member ends only so many watches and ephemerals at a time
/// ([`ENDING_ITEMS_MAX`]), and each session has a quarter of that.
const SESSIONS: usize = 32;

/// Starts a member with a slow disk, and sessions that each have many watches and a znode below
/// `/sessions`. Also returns an unrelated client.
fn start_large_sessions(timeout_ms: i32) -> (Ensemble, Connection, Vec<Connection>) {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_sync_delay(Duration::from_millis(100)));
    let (mut other, _) = Connection::open(ensemble.address(1), 2 * TIMEOUT_MS);
    other.create("/sessions");

    let mut sessions: Vec<_> =
        (0..SESSIONS).map(|_| Connection::open(ensemble.address(1), timeout_ms).0).collect();
    for number in 0..SESSIONS {
        sessions.iter_mut().chain([&mut other]).for_each(|client| drop(client.call(&Op::ping())));
        let client = &mut sessions[number];
        let watches = (1..ENDING_ITEMS_MAX / 4).map(|number| Op::exists(&format!("/{number}"), true));
        client.send_at_once(watches).for_each(|_| drop(client.expect_reply()));
    }

    for (number, client) in sessions.iter_mut().enumerate() {
        client.send(&Op::create(&format!("/sessions/{number}"), b"", EPHEMERAL)).unwrap();
    }
    sessions.iter_mut().for_each(|client| assert_eq!(client.expect_reply().err, 0));
    (ensemble, other, sessions)
}

#[track_caller]
fn wait_until_sessions_are_gone(other: &mut Connection) {
    wait::until("all sessions had ended", || {
        other.call(&Op::get_children("/sessions", false)).children().is_empty().then_some(())
    });
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn write_does_not_wait_for_all_large_sessions_that_close_before_it() {
    let (_ensemble, mut other, mut sessions) = start_large_sessions(2 * TIMEOUT_MS);

    // The ping lets the member read the closes first. Waiting for one of them to commit could take
    // too long, because the member lets further ones into the log after `LARGE_WRITE_HOLD_MAX`.
    sessions.iter_mut().for_each(|client| drop(client.send(&Op::close_session())));
    other.call(&Op::ping());
    let written = other.call(&Op::create("/between", b"", PERSISTENT)).zxid;

    let closed: Vec<i64> = sessions.iter_mut().map(|client| client.expect_reply().zxid).collect();
    assert!(closed.iter().any(|zxid| *zxid > written), "written at {written}, closed at {closed:?}");
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn large_sessions_end_although_their_clients_do_not_wait_for_the_reply() {
    let (_ensemble, mut other, sessions) = start_large_sessions(2 * TIMEOUT_MS);

    for mut client in sessions {
        client.send(&Op::close_session()).unwrap();
    }

    let is_gone = || other.call(&Op::get_children("/sessions", false)).children().is_empty().then_some(());
    assert!(wait::within(Duration::from_secs(30), is_gone).is_some(), "they were left to expire");
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn large_sessions_that_expire_together_all_end() {
    let (_ensemble, mut other, sessions) = start_large_sessions(20_000);
    drop(sessions);
    wait_until_sessions_are_gone(&mut other);
}

#[test]
fn long_list_shows_exactly_the_writes_before_it() {
    let ensemble = start_standalone();
    let (mut client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    client.create("/queue");

    let create_child = |name: &str| Op::create(&format!("/queue/{name}"), b"", PERSISTENT);
    let mut expected: BTreeSet<String> =
        (0..3 * CHILDREN_PER_LOCK_MAX).map(|number| number.to_string()).collect();
    for names in Vec::from_iter(&expected).chunks(1_000) {
        let creates: Vec<_> = names.iter().map(|name| create_child(name)).collect();
        assert_eq!(client.call(&Op::multi(&creates)).err, 0);
    }

    for round in 0..20 {
        let new = format!("{round}-new");
        let old = expected.pop_first().unwrap();
        let list = Op::get_children("/queue", false);
        let delete = Op::delete(&format!("/queue/{old}"));
        client.send_at_once([delete, list.clone(), create_child(&new), list]);
        for added in [None, Some(new)] {
            assert_eq!(client.expect_reply().err, 0);
            expected.extend(added);
            assert!(client.expect_reply().children().iter().eq(&expected), "round {round}");
        }
    }
}
