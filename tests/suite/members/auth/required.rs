//! Tests members that require authentication.

use harness::codes::{AUTH_REQUIRED, DATA_CHANGED};
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind};

use super::digest_md5::{authenticate, log_in, token};
use super::{SASL_CLASS, TIMEOUT_MS, options_with_users};

/// One request of each kind that must be rejected before a login.
fn requests() -> Vec<Op> {
    vec![
        Op::ping(),
        Op::create("/a", b"", PERSISTENT),
        Op::get_data("/", true),
        Op::exists("/", false),
        Op::sync("/"),
        Op::who_am_i(),
        Op::set_watches(0, [&["/"], &[], &[]]),
        Op::multi(&[]),
        Op::close_session(),
    ]
}

#[test]
fn unauthenticated_client_is_disconnected_after_any_request() {
    let options = EnsembleOptions::members(1)
        .with_config_line("enforce.auth.enabled=true")
        .with_config_line("enforce.auth.schemes=digest");
    let mut ensemble = Ensemble::prepare(&options);
    ensemble.start_and_wait(1);

    for op in requests() {
        let mut connection = ensemble.open(1);
        let reply = connection.call(&op);
        assert_eq!(
            (reply.zxid, reply.err, reply.body.len()),
            (0, AUTH_REQUIRED, 0),
            "operation {}",
            op.opcode
        );
        connection.expect_disconnect();
    }

    // The `ip` scheme does not satisfy the requirement.
    let mut connection = ensemble.open(1);
    connection.succeed(&Op::auth("ip", b""));
    // Unlike an accepted ping, a rejected one keeps its xid.
    connection.send_as(7, &Op::ping()).unwrap();
    let reply = connection.expect_reply();
    assert_eq!((reply.xid, reply.err), (7, AUTH_REQUIRED));
    connection.expect_disconnect();

    let mut connection = ensemble.open(1);
    connection.succeed(&Op::auth("digest", b"anna:secret"));
    let set_watches = Op::set_watches(0, [&[], &[], &[]]).opcode;
    for op in requests().into_iter().filter(|op| op.opcode != set_watches) {
        assert_eq!(connection.call(&op).err, 0, "operation {}", op.opcode);
    }
}

#[test]
fn session_survives_a_rejected_connection_without_authentication() {
    let (options, _jaas) = options_with_users(3);
    let ensemble = Ensemble::start(&options.with_config_line("sessionRequireClientSASLAuth=true"));
    let (mut connection, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    // Unlike an accepted ping, a rejected one keeps its xid.
    connection.send_as(7, &Op::ping()).unwrap();
    let reply = connection.expect_reply();
    assert_eq!((reply.xid, reply.err), (7, AUTH_REQUIRED));
    connection.expect_disconnect();

    let mut connection = ensemble.reattach(2, &response, 0);
    authenticate(&mut connection, "bob", "bobsecret");
    connection.succeed(&Op::ping());
    connection.create("/a");

    // Each new connection must authenticate again.
    let mut connection = ensemble.reattach(3, &response, 0);
    assert_eq!(connection.call(&Op::exists("/a", false)).err, AUTH_REQUIRED);
    connection.expect_disconnect();

    let mut connection = ensemble.open(1);
    let (reply, _) = log_in(&mut connection, "bob", "wrong");
    assert_eq!((reply.zxid, reply.err, token(&reply)), (0, AUTH_REQUIRED, None));
    connection.expect_disconnect();
}

#[test]
fn missed_events_are_sent_only_after_authentication() {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper sends missed events only to clients that send their watches.
    }

    let (options, _jaas) = options_with_users(2);
    let ensemble = Ensemble::start(&options.with_config_line("sessionRequireClientSASLAuth=true"));
    let (mut watcher, response) = Connection::open(ensemble.address(1), 10_000);
    authenticate(&mut watcher, "bob", "bobsecret");
    let seen = watcher.call(&Op::create("/a", b"", PERSISTENT)).zxid;
    watcher.succeed(&Op::get_data("/a", true));
    watcher.create("/mark");
    drop(watcher);

    let mut writer = ensemble.open(2);
    authenticate(&mut writer, "eve", "evesecret");
    writer.succeed(&Op::set_data("/a", b"1", -1));

    let mut reconnected = ensemble.reattach(2, &response, seen);
    let result = reconnected.receive_within(std::time::Duration::from_millis(600));
    assert!(
        result.is_err_and(|error| error.kind() == std::io::ErrorKind::TimedOut),
        "an unauthenticated client received a packet"
    );

    authenticate(&mut reconnected, "bob", "bobsecret");
    assert_eq!(reconnected.call_with_events(&Op::ping()).0, [(DATA_CHANGED, "/a".to_owned())]);
}

#[test]
fn configuration_that_rejects_all_clients_prevents_the_start() {
    for lines in [
        &["sessionRequireClientSASLAuth=true"][..],
        &["enforce.auth.enabled=true"],
        &["enforce.auth.enabled=true", "enforce.auth.schemes=x509", SASL_CLASS],
    ] {
        let options = EnsembleOptions::members(1).with_config_line(&lines.join("\n"));
        let mut ensemble = Ensemble::prepare(&options);
        ensemble.start_member(1);
        assert!(!ensemble.wait_for_exit(1).success(), "{lines:?}");
    }
}
