//! Tests the read-only mode of a member without a quorum.
//!
//! Such a member opens *local* sessions for clients that accept the mode. They can only read, and
//! end when the quorum returns. Ordinary, replicated sessions are called *global*. The four-letter
//! word `isro` answers `rw`, `ro`, or `null` if the member does not serve.

use std::io::ErrorKind;

use harness::codes::{CREATED, NO_NODE, NOT_READ_ONLY};
use harness::connection::ConnectRequest;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet, ServerKind, wait};

use crate::{READ_PERMISSION, opcode};

/// Long enough that no member without a leader disconnects its clients during a test.
const TIMEOUT_MS: i32 = 60_000;

/// Returns the connect request of a client that accepts a read-only server.
fn read_only_request() -> ConnectRequest {
    ConnectRequest { read_only: Some(true), ..ConnectRequest::new(TIMEOUT_MS) }
}

/// Starts three members with read-only mode.
fn start_ensemble() -> Ensemble {
    let options = EnsembleOptions::members(3).with_jvm_flag("-Dreadonlymode.enabled=true");
    // Without this setting, ZooKeeper's reply to a read-only connect request is malformed.
    let is_apache = options.server.is_apache();
    Ensemble::start(&if is_apache { options.with_config_line("localSessionsEnabled=true") } else { options })
}

/// Kills the other members and waits until this one is read-only. Restarting one of them restores
/// the quorum.
#[track_caller]
fn isolate(ensemble: &mut Ensemble, id: usize) {
    ensemble.wait_until_recovered();
    for other in ensemble.ids().filter(|other| *other != id) {
        ensemble.kill(other);
    }
    wait_for_isro(ensemble, id, "ro");
    if !ServerKind::under_test().is_apache() {
        // The member answers `ro` shortly before it opens read-only sessions.
        ensemble.wait_for_line(id, &["entering read-only mode"]);
    }
}

#[track_caller]
fn wait_for_isro(ensemble: &Ensemble, id: usize, isro: &str) {
    let answers = || ensemble.four_letter(id, "isro").is_ok_and(|answer| answer == isro).then_some(());
    wait::until(&format!("member {id} answered `{isro}`"), answers);
}

/// Checks that a member closes the connection without a response to this connect request.
#[track_caller]
fn check_disconnected(ensemble: &Ensemble, id: usize, request: &ConnectRequest) {
    let answer = Connection::dial(ensemble.address(id)).unwrap().handshake(request);
    let ended = answer.as_ref().is_err_and(|error| error.kind() != ErrorKind::TimedOut);
    assert!(ended, "expected no response to {request:?}, got {answer:?}");
}

#[test]
fn linearizable_reads_do_not_hold_a_read_only_client_back() {
    let mut ensemble = start_ensemble();
    ensemble.restart_with(1, "corral.linearizableReads=true");
    ensemble.wait_until_serving();
    isolate(&mut ensemble, 1);

    let (mut client, _) = Connection::connect(ensemble.address(1), &read_only_request());
    client.succeed(&Op::exists("/", false));
}

#[test]
fn member_without_quorum_serves_reads_until_there_is_a_leader() {
    let mut ensemble = start_ensemble();
    let is_apache = ServerKind::under_test().is_apache();
    let id = ensemble.follower();

    let (mut writer, _) = Connection::open(ensemble.address(id), TIMEOUT_MS);
    writer.succeed(&Op::create("/a", b"x", PERSISTENT));
    let (mut global_client, global) = Connection::connect(ensemble.address(id), &read_only_request());
    assert_eq!(global.read_only, Some(false), "a member with a quorum must not be read-only");
    let seen = global_client.call(&Op::get_data("/a", false)).zxid;

    isolate(&mut ensemble, id);
    // The replicated session of this client must not silently become a read-only one.
    global_client.expect_disconnect();
    if !is_apache {
        check_disconnected(
            &ensemble,
            id,
            &ConnectRequest { read_only: Some(true), ..ConnectRequest::resume(&global, seen) },
        );
    }

    // The member refuses clients that do not accept read-only mode, or that are ahead of it.
    for read_only in [None, Some(false)] {
        check_disconnected(&ensemble, id, &ConnectRequest { read_only, ..read_only_request() });
    }
    check_disconnected(&ensemble, id, &ConnectRequest { last_zxid: seen + 1, ..read_only_request() });

    if !is_apache {
        // A client that does not accept read-only mode stays connected, as in an election: its
        // reads are answered and its writes wait.
        assert_eq!(writer.call(&Op::get_data("/a", false)).data().0.unwrap(), "x");
        writer.send(&Op::set_data("/a", b"y", -1)).unwrap();
    }

    let (mut local_client, local) = Connection::connect(ensemble.address(id), &read_only_request());
    assert_eq!((local.read_only, local.timeout_ms, local.bytes), (Some(true), TIMEOUT_MS, 37));
    assert_ne!(local.session, 0);
    if !is_apache {
        assert_eq!(local.session >> 56, 0, "the top byte must be 0, unlike in replicated sessions");
    }

    // A read-only session cannot write.
    let multi = Op::multi(&[Op::set_data("/a", b"z", -1)]);
    for write in [
        Op::create("/b", b"", PERSISTENT),
        Op::create2("/b", b"", EPHEMERAL),
        Op::create_container("/b"),
        Op::create_ttl("/b", b"", 1_000),
        Op::delete("/a"),
        Op::set_data("/a", b"z", -1),
        Op::set_acl("/a", READ_PERMISSION, "world", "anyone"),
        multi,
        Op::sync("/a"),
        Op::raw(opcode::RECONFIG, |out| out.extend_from_slice(&[0xff; 20])),
        Op::raw(opcode::CREATE, |_| {}),
    ] {
        let reply = local_client.call(&write);
        assert_eq!((reply.err, reply.zxid), (NOT_READ_ONLY, seen), "operation {}", write.opcode);
    }

    // It can read, set watches and log in.
    let reply = local_client.call(&Op::get_data("/a", true));
    assert_eq!((reply.zxid, reply.data().0.unwrap()), (seen, "x".into()));
    assert_eq!(local_client.call(&Op::get_children("/", true)).children(), ["a", "zookeeper"]);
    assert_eq!(local_client.call(&Op::exists("/b", true)).err, NO_NODE);
    assert_eq!(local_client.call(&Watch::Recursive.set_request("/a")).err, 0);
    local_client.succeed(&Op::set_watches(seen, [&["/a"], &["/b"], &["/"]]));
    local_client.succeed(&Op::ping());
    local_client.succeed(&Op::auth("digest", b"joe:secret"));
    assert_eq!(local_client.call(&Op::who_am_i()).identities().len(), 2);

    let four_letter = |word: &str| ensemble.four_letter(id, word).unwrap();
    let srvr = four_letter("srvr");
    assert!(srvr.contains("\nREAD-ONLY mode; serving only read-only clients\nLatency"), "{srvr}");
    assert!(srvr.contains("\nMode: read-only\n"), "{srvr}");
    let mntr = four_letter("mntr");
    assert!(mntr.contains("zk_server_state\tread-only\n"), "{mntr}");
    if !is_apache {
        assert!(mntr.contains("zk_local_sessions\t1\n"), "{mntr}");
        assert!(mntr.contains("zk_global_sessions\t2\n"), "{mntr}");
    }

    // A read-only session can be closed, or resumed over another connection to the same member.
    let (mut other, ended) = Connection::connect(ensemble.address(id), &read_only_request());
    assert_ne!(ended.session, local.session);
    other.succeed(&Op::close_session());
    other.expect_disconnect();

    local_client.disconnect();
    let resume = ConnectRequest { read_only: Some(true), ..ConnectRequest::resume(&local, seen) };
    let (mut local_client, response) = Connection::connect(ensemble.address(id), &resume);
    assert_eq!((response.session, response.read_only), (local.session, Some(true)));
    let wrong = ConnectRequest { password: vec![1; 16], ..resume.clone() };
    assert_eq!(Connection::connect(ensemble.address(id), &wrong).1.session, 0);

    // Once there is a quorum, the member disconnects read-only clients, so that they get a full
    // session.
    let restarted = ensemble.ids().find(|other| *other != id).unwrap();
    ensemble.start_member(restarted);
    local_client.expect_disconnect();
    wait_for_isro(&ensemble, id, "rw");
    if !is_apache {
        let Ok(Packet::Reply(reply)) = writer.receive() else { panic!("the write was not answered") };
        assert_eq!((reply.err, reply.stat().version), (0, 1));
    }
    assert_eq!(
        Connection::connect(ensemble.address(id), &resume).1.session,
        0,
        "a read-only session must end with the mode"
    );

    let (mut reconnected, response) = Connection::connect(ensemble.address(id), &read_only_request());
    assert_eq!(response.read_only, Some(false));
    reconnected.create("/b");

    // The replicated session from before is still valid.
    if !is_apache {
        let mut resumed = ensemble.reattach(id, &global, seen);
        assert_eq!(resumed.call(&Op::get_data("/a", false)).data().0.unwrap(), "y");
    }
}

#[test]
fn watch_of_a_read_only_client_fires_at_most_once_before_it_is_disconnected() {
    if ServerKind::under_test().is_apache() {
        return;
    }

    let mut ensemble = start_ensemble();
    let id = ensemble.follower();
    let (mut writer, _) = Connection::open(ensemble.address(id), TIMEOUT_MS);

    isolate(&mut ensemble, id);
    writer.send(&Op::create("/a", b"", PERSISTENT)).unwrap();
    let (mut reader, _) = Connection::connect(ensemble.address(id), &read_only_request());
    assert_eq!(reader.call(&Op::exists("/a", true)).err, NO_NODE);

    let restarted = ensemble.ids().find(|other| *other != id).unwrap();
    ensemble.start_member(restarted);
    // Either the event or the end of the connection may come first, but no other packet.
    match reader.receive() {
        Ok(Packet::Event { kind, path, .. }) => {
            assert_eq!((kind, path.as_str()), (CREATED, "/a"));
            reader.expect_disconnect();
        }
        Ok(reply) => panic!("expected an event or a disconnect, got {reply:?}"),
        Err(error) => assert_ne!(error.kind(), ErrorKind::TimedOut, "the client was not disconnected"),
    }

    wait_for_isro(&ensemble, id, "rw");
}

#[test]
fn member_without_quorum_serves_no_client_when_the_mode_is_off() {
    let mut ensemble = Ensemble::start_three();
    let id = ensemble.follower();
    for other in ensemble.ids().filter(|other| *other != id) {
        ensemble.kill(other);
    }

    wait_for_isro(&ensemble, id, "null");
    // Longer than a member waits before it enters read-only mode.
    std::thread::sleep(proto::limits::READ_ONLY_MODE_DELAY * 2);
    wait_for_isro(&ensemble, id, "null");
    check_disconnected(&ensemble, id, &read_only_request());
}
