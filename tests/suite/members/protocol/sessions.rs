//! Tests how sessions move between members, close and expire.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use harness::codes::{DELETED, NO_NODE};
use harness::connection::{ConnectRequest, PING_XID};
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{Connection, Ensemble, Op, Packet, is_apache, wait};

use super::{TIMEOUT_MS, read_data, start_standalone};

#[test]
fn session_moves_between_members_with_its_ephemerals() {
    let ensemble = Ensemble::start_three();
    let (mut old, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let created = old.call(&Op::create("/mine", b"1", EPHEMERAL));
    assert_eq!(created.err, 0);

    // The second reconnect is to the same member.
    for member in [2, 2, 3, 1] {
        let (mut new, again) =
            Connection::connect(ensemble.address(member), &ConnectRequest::resume(&response, created.zxid));
        assert_eq!((again.session, &again.password), (response.session, &response.password));
        assert_eq!(again.timeout_ms, response.timeout_ms);
        // The new member is at least as recent as the last zxid of the client, so no sync is
        // needed.
        let (data, stat) = new.call(&Op::get_data("/mine", false)).data();
        assert_eq!((data.unwrap().as_ref(), stat.ephemeral_owner), (b"1".as_slice(), response.session));

        // The old connection must not accept writes any more.
        let stale = format!("/from-the-old-connection-{member}");
        let _may_fail = old.send(&Op::create(&stale, b"", PERSISTENT));
        old.expect_disconnect();
        new.succeed(&Op::sync("/"));
        assert_eq!(read_data(&mut new, &stale), Err(NO_NODE));
        old = new;
    }

    // The session still owns its ephemeral znode, so closing it deletes the znode.
    old.succeed(&Op::close_session());
    let mut other = ensemble.open(2);
    other.call(&Op::sync("/"));
    assert_eq!(read_data(&mut other, "/mine"), Err(NO_NODE));
}

#[test]
fn wrong_session_password_is_rejected_without_affecting_the_owner() {
    let ensemble = Ensemble::start_three();
    let (mut owner, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);

    owner.call(&Op::create("/owned", b"", EPHEMERAL));
    owner.call(&Op::get_data("/owned", true));
    // ZooKeeper disconnects the owner before it checks the password, if both are on one member.
    let members: &[usize] = if is_apache() { &[2, 3] } else { &[1, 2, 3] };
    let wrong = [vec![7; 16], vec![0; 16], vec![], response.password[..15].to_vec()];
    for member in members {
        for password in &wrong {
            let request =
                ConnectRequest { password: password.clone(), ..ConnectRequest::resume(&response, 0) };
            check_refused(ensemble.address(*member), &request);
        }
        let unknown =
            ConnectRequest { session: response.session + 1_000_000, ..ConnectRequest::resume(&response, 0) };
        check_refused(ensemble.address(*member), &unknown);
    }

    // The session still has its connection, its ephemeral and its watch.
    let (events, reply) = owner.call_with_events(&Op::delete("/owned"));
    assert_eq!((events, reply.err), (vec![(DELETED, "/owned".to_owned())], 0));
}

/// Checks that the member answers with the response for an expired session, and disconnects.
#[track_caller]
fn check_refused(address: SocketAddr, request: &ConnectRequest) {
    for (read_only, bytes) in [(Some(false), 37), (None, 36)] {
        let (mut connection, response) =
            Connection::connect(address, &ConnectRequest { read_only, ..request.clone() });
        assert_eq!((response.timeout_ms, response.session), (0, 0));
        assert_eq!((response.password, response.bytes), (vec![0; 16], bytes));
        connection.expect_disconnect();
    }
}

#[test]
fn client_of_a_replaced_ensemble_learns_that_its_session_expired() {
    let ensemble = start_standalone();
    let (mut owner, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let before = owner.call(&Op::ping()).zxid;

    for request in [ConnectRequest::new(TIMEOUT_MS), ConnectRequest::resume(&response, 0)] {
        let mut connection = Connection::dial(ensemble.address(1)).unwrap();
        let request = ConnectRequest { last_zxid: i64::MAX / 2, ..request };
        // ZooKeeper closes the connection without a response.
        let timeout_ms = connection.handshake(&request).ok().map(|response| response.timeout_ms);
        assert_eq!(timeout_ms, (!is_apache()).then_some(0));
    }

    // The session stays with its connection, and none was opened.
    assert_eq!(owner.call(&Op::ping()).zxid, before);
}

#[test]
fn expired_session_loses_its_ephemerals() {
    let ensemble = Ensemble::start_three();
    const TIMEOUT_MS: i32 = 6_000;
    let timeout = Duration::from_millis(u64::try_from(TIMEOUT_MS).unwrap());
    let (mut silent, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let (mut pinging, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let mut observer = ensemble.open(2);

    // Taken before the request, because the reply may be read any time later.
    let last_request = Instant::now();
    silent.succeed(&Op::create("/silent", b"", EPHEMERAL));
    pinging.succeed(&Op::create("/pinging", b"", EPHEMERAL));
    observer.call(&Op::sync("/"));
    observer.succeed(&Op::exists("/silent", true));

    let event = wait::until("the ephemeral of the silent session was deleted", || {
        pinging.call(&Op::ping());
        observer.send(&Op::ping()).unwrap();
        match observer.receive().unwrap() {
            Packet::Reply(_) => None,
            event => {
                assert_eq!(observer.expect_reply().xid, PING_XID);
                Some(event)
            }
        }
    });

    assert!(matches!(event, Packet::Event { kind: DELETED, path, .. } if path == "/silent"));
    assert!(last_request.elapsed() >= timeout, "expired after {:?}", last_request.elapsed());
    silent.expect_disconnect();
    check_refused(ensemble.address(3), &ConnectRequest::resume(&response, 0));
    assert_eq!(
        read_data(&mut observer, "/pinging"),
        Ok(String::new()),
        "a session that sends pings must not expire"
    );
}

#[test]
fn close_session_deletes_ephemerals_replies_and_disconnects() {
    let ensemble = start_standalone();
    let (mut leaving, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let mut staying = ensemble.open(1);
    for path in ["/one", "/two"] {
        leaving.call(&Op::create(path, b"", EPHEMERAL));
    }

    let xid = leaving.send(&Op::close_session()).unwrap();
    let _too_late = leaving.send(&Op::create("/too-late", b"", PERSISTENT));
    let reply = leaving.expect_reply();
    assert_eq!((reply.xid, reply.err, reply.body.len()), (xid, 0, 0));
    leaving.expect_disconnect();

    for path in ["/one", "/two", "/too-late"] {
        assert_eq!(read_data(&mut staying, path), Err(NO_NODE), "{path}");
    }
    check_refused(ensemble.address(1), &ConnectRequest::resume(&response, 0));
}
