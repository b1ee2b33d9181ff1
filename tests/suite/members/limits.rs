//! Tests the limits for connections and requests, and what happens to clients that exceed them.
//!
//! `corral.syncDelayMs` makes writes slow, so that requests stay in flight for a while. The tests
//! assert no times: the outcome is the same however long the requests take.

use std::fs::{self, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use harness::codes::{NO_NODE, THROTTLED};
use harness::connection::ConnectRequest;
use harness::disk_faults::DiskFault;
use harness::ensemble::parse_metric;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, corral_binary, wait};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The longest session timeout, because some clients are idle during hundreds of log syncs.
const TIMEOUT_MS: i32 = 60_000;

/// Starts a standalone server with these configuration lines. It is Corral, because ZooKeeper
/// has no `corral.syncDelayMs` and reads most of these keys only from system properties.
fn start_standalone(lines: &[&str]) -> Ensemble {
    Ensemble::start(&EnsembleOptions::corral(1).with_config_line(&lines.join("\n")))
}

fn create(path: &str, bytes: usize) -> Op {
    Op::create(path, &vec![7; bytes], PERSISTENT)
}

#[test]
fn connections_over_the_limit_are_rejected() {
    for key in ["maxClientCnxns", "maxCnxns"] {
        let ensemble = start_standalone(&[&format!("{key}=3")]);

        // Four-letter words and metric requests count as connections until they are closed, so the
        // first attempts may fail.
        let mut accepted: Vec<Connection> = Vec::new();
        wait::until("three clients were connected", || {
            let mut connection = Connection::dial(ensemble.address(1)).ok()?;
            accepted
                .extend(connection.handshake(&ConnectRequest::new(TIMEOUT_MS)).is_ok().then_some(connection));
            (accepted.len() == 3).then_some(())
        });

        for _ in 0..5 {
            let mut rejected_client = Connection::dial(ensemble.address(1)).unwrap();
            let refused = rejected_client.handshake(&ConnectRequest::new(TIMEOUT_MS));
            assert!(refused.is_err(), "{key}: {refused:?}");
        }
        assert!(accepted.iter_mut().all(|connection| connection.call(&Op::ping()).err == 0), "{key}");

        accepted.pop().unwrap().disconnect();
        // Send only one four-letter word, because its connection may still count when the next one
        // arrives.
        let mntr = wait::until("a four-letter word was accepted", || ensemble.four_letter(1, "mntr").ok());
        let rejected = parse_metric(&mntr, "connection_rejected");
        assert!(rejected >= 5, "{key}: {rejected}");
        wait::until("another client was accepted", || {
            Connection::dial(ensemble.address(1)).ok()?.handshake(&ConnectRequest::new(TIMEOUT_MS)).ok()
        });
    }
}

#[test]
fn clients_leave_file_descriptors_to_the_log_and_the_state() {
    let options = EnsembleOptions::corral(1)
        .with_config_line("maxClientCnxns=0")
        // Small segments, and a flush of the state after every few of them.
        .with_config_line("corral.logMaxMiB=8")
        .with_config_line("corral.snapshotEvery=10");
    let mut ensemble = Ensemble::prepare(&options);

    // A wrapper script starts the member with a limit of 1,024 open files.
    let limited = ensemble.directory(1).join("limited-corral");
    let corral = corral_binary().unwrap();
    fs::write(&limited, format!("#!/bin/sh\nulimit -n 1024\nexec '{}' \"$@\"\n", corral.display())).unwrap();
    fs::set_permissions(&limited, Permissions::from_mode(0o755)).unwrap();
    ensemble.set_binary(1, Some(limited));
    ensemble.start_and_wait(1);

    // The test process itself needs more than that.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let connect = |_| {
        let mut connection = Connection::dial(ensemble.address(1)).ok()?;
        connection.handshake(&ConnectRequest::new(TIMEOUT_MS)).is_ok().then_some(connection)
    };
    let mut clients: Vec<Connection> = (0..2_000).filter_map(connect).collect();
    assert!((500..=512).contains(&clients.len()), "{} clients were accepted", clients.len());

    let mut writer = clients.pop().unwrap();
    for number in 0..100 {
        // Each fills most of a segment of the log.
        assert_eq!(writer.call(&create(&format!("/large-{number}"), 200_000)).err, 0, "create {number}");
    }
    assert!(clients.iter_mut().all(|client| client.call(&Op::ping()).err == 0));

    clients.truncate(100);
    // Writes do not wait for the flush and the purge.
    let mntr = wait::until("the state was flushed and the log was purged", || {
        ensemble.four_letter(1, "mntr").ok().filter(|mntr| parse_metric(mntr, "corral_log_purged") > 0)
    });
    assert!(parse_metric(&mntr, "connection_rejected") >= 1_488);
}

#[test]
fn writes_in_flight_are_limited_while_others_write() {
    let ensemble = start_standalone(&["globalOutstandingLimit=5", "corral.syncDelayMs=100"]);

    let mut other = ensemble.open(1);
    assert_eq!(other.call(&create("/other", 1)).err, 0);
    let mut pipelined = ensemble.open(1);
    let fsyncs_before = ensemble.metric(1, "cnt_fsynctime");

    let ops: Vec<Op> = (0..60).map(|number| create(&format!("/pipelined-{number}"), 1)).collect();
    pipelined.send_at_once(ops);
    other.succeed(&Op::exists("/", false));
    for xid in 1..=60 {
        let reply = pipelined.expect_reply();
        assert_eq!((reply.xid, reply.err), (xid, 0));
    }

    // ZooKeeper accepts one request more than the limit, and so does Corral.
    let fsyncs = ensemble.metric(1, "cnt_fsynctime") - fsyncs_before;
    assert!(fsyncs >= 60 / 6 - 1, "60 writes took only {fsyncs} fsyncs");
    ensemble.wait_for_metric(1, "outstanding_requests", 0);
}

#[test]
fn connect_requests_are_rate_limited() {
    let lines = ["connectionMaxTokens=20", "connection_throttle_fill_time=3600000"];
    let ensemble = start_standalone(&lines);

    let mut accepted = Vec::new();
    let refused = loop {
        let mut connection = Connection::dial(ensemble.address(1)).unwrap();
        match connection.handshake(&ConnectRequest::new(TIMEOUT_MS)) {
            Ok(response) => {
                assert_ne!(response.session, 0);
                accepted.push(connection);
            }
            Err(error) => break error,
        }
        assert!(accepted.len() <= 20, "the token bucket holds only 20 tokens");
    };

    // The health probe of the harness has taken some of the tokens.
    assert!(accepted.len() > 5, "{}: {refused}", accepted.len());
    ensemble.wait_for_metric_in(1, "connection_rejected", 1..);
    ensemble.wait_for_metric_in(1, "cnt_connection_token_deficit", 1..);
    assert!(accepted.iter_mut().all(|connection| connection.call(&Op::ping()).err == 0));
    assert!(
        ensemble.four_letter(1, "srvr").unwrap().contains("Mode: standalone"),
        "four-letter words take no tokens"
    );
}

#[test]
fn throttled_requests_wait_and_are_then_answered() {
    let lines = [
        "zookeeper.request_throttle_max_requests=1",
        "requestThrottleStallTime=20",
        "corral.syncDelayMs=100",
    ];
    let ensemble = start_standalone(&lines);
    let mut one = ensemble.open(1);
    let mut other = ensemble.open(1);

    let ops = |name: &str| (0..5).map(|number| create(&format!("/{name}-{number}"), 1)).collect::<Vec<_>>();
    one.send_at_once(ops("one"));
    other.send_at_once(ops("other"));

    for connection in [&mut one, &mut other] {
        for xid in 1..=5 {
            let reply = connection.expect_reply();
            assert_eq!((reply.xid, reply.err), (xid, 0));
        }
    }

    ensemble.wait_for_metric_in(1, "request_throttle_wait_count", 1..);
    ensemble.wait_for_metric(1, "throttled_ops", 0);
    assert_eq!(ensemble.open(1).call(&Op::get_children("/", false)).children().len(), 11);
}

#[test]
fn requests_throttled_for_too_long_are_rejected_in_order() {
    let lines = [
        "request_throttle_max_requests=1",
        "request_throttle_stall_time=20",
        "zookeeper.throttled_op_wait_time=1",
        "corral.syncDelayMs=300",
    ];
    let ensemble = start_standalone(&lines);
    let mut client = ensemble.open(1);

    let ops = [
        create("/done", 1),
        create("/refused", 1),
        Op::exists("/done", true),
        Op::sync("/"),
        Op::ping(),
        Op::auth("ip", b""),
        Op::set_watches(0, [&[], &["/awaited"], &[]]),
    ];

    let errors: Vec<i32> = client.send_at_once(ops).map(|_| client.expect_reply().err).collect();
    assert_eq!(errors, [0, THROTTLED, THROTTLED, THROTTLED, 0, 0, 0]);

    client.succeed(&Op::exists("/done", false));
    assert_eq!(client.call(&Op::exists("/refused", false)).err, NO_NODE);
    ensemble.wait_for_metric(1, "throttled_ops", 3);
    client.succeed(&Op::close_session());
}

#[test]
fn requests_of_a_closed_connection_are_dropped() {
    let lines = [
        "request_throttle_max_requests=1",
        "request_throttle_stall_time=20",
        "request_stale_latency_check=true",
    ];
    let options = EnsembleOptions::corral(1).with_disk_faults().with_config_line(&lines.join("\n"));
    let ensemble = Ensemble::start(&options);

    // The session outlasts a stall of the machine, but not the sync of its first write.
    let (mut client, _) = Connection::open(ensemble.address(1), 7_000);
    ensemble.set_disk_fault(1, Some((DiskFault::SlowSync(Duration::from_millis(7_500)), "/data/")));
    client.send_at_once([create("/first", 1), create("/stale", 1), create("/next", 1)]);

    // Pings keep the session alive, or the connection would be closed for its silence. It is closed
    // in any case, and the requests that waited are not executed.
    loop {
        match client.receive_within(Duration::from_millis(200)) {
            Err(error) if error.kind() != ErrorKind::TimedOut => break,
            _ if client.send(&Op::ping()).is_err() => break,
            _ => {}
        }
    }

    ensemble.set_disk_fault(1, None);
    ensemble.wait_for_metric_in(1, "stale_requests", 1..);
    // The pings that followed are dropped too.
    ensemble.wait_for_metric_in(1, "stale_requests_dropped", 2..);
    let mut other = ensemble.open(1);
    for path in ["/stale", "/next"] {
        assert_eq!(other.call(&Op::exists(path, false)).err, NO_NODE, "{path}");
    }
}

#[test]
fn total_size_of_large_requests_is_limited() {
    let lines = ["largeRequestThreshold=1000", "largeRequestMaxBytes=5000", "corral.syncDelayMs=500"];
    let ensemble = start_standalone(&lines);

    let mut small = ensemble.open(1);
    let ops: Vec<Op> = (0..10).map(|number| create(&format!("/small-{number}"), 800)).collect();
    small.send_at_once(ops);
    assert!((0..10).all(|_| small.expect_reply().err == 0), "requests below the threshold must not count");

    let mut greedy = ensemble.open(1);
    // The length prefix is enough for the rejection.
    greedy.write(&5_001_u32.to_be_bytes()).unwrap();
    greedy.expect_disconnect();
    ensemble.wait_for_metric(1, "large_requests_rejected", 1);

    let mut one = ensemble.open(1);
    let mut other = ensemble.open(1);
    let large = || Op::set_data("/", &[7; 2_000], -1);
    let are_two_in_flight = || (ensemble.metric(1, "outstanding_requests") >= 2).then_some(());
    // The first two are in flight for only one fsync. A stalled test misses that and tries again.
    // The result is the error with which the third client's connection ends.
    let end = wait::until("a third large request was rejected", || {
        one.send_at_once([large(), large()]);
        let third = wait::within(Duration::from_secs(5), are_two_in_flight).map(|()| {
            other.send_at_once([large()]);
            other.receive()
        });
        assert_eq!([one.expect_reply().err, one.expect_reply().err], [0, 0]);
        third?.err()
    });
    assert_ne!(end.kind(), ErrorKind::TimedOut, "the client was not disconnected");
    ensemble.wait_for_metric(1, "large_requests_rejected", 2);

    // Answered and rejected requests release their share of the limit.
    for number in 4..10 {
        assert_eq!(ensemble.open(1).call(&create(&format!("/large-{number}"), 4_000)).err, 0);
    }
}

#[test]
fn writes_of_a_busy_client_do_not_delay_other_clients() {
    // Each sync of the log takes a second.
    let ensemble = start_standalone(&["corral.syncDelayMs=1000", "globalOutstandingLimit=150"]);

    let mut greedy = ensemble.open(1);
    let mut modest = ensemble.open(1);
    assert_eq!(modest.call(&create("/modest", 1)).err, 0);

    let ops: Vec<Op> = (0..1_000).map(|number| create(&format!("/greedy-{number}"), 1)).collect();
    greedy.send_at_once(ops);
    let first = greedy.expect_reply();
    let between = modest.call(&create("/modest/between", 1));
    assert_eq!([first.err, between.err], [0, 0]);

    let before = between.zxid - first.zxid;
    assert!(before < 4 * 150, "{before} writes of the greedy client were ordered first");
    assert!((1..1_000).all(|_| greedy.expect_reply().err == 0), "a write of the greedy client failed");
}

#[test]
fn replies_over_jute_maxbuffer_are_sent_and_counted() {
    let ensemble = start_standalone(&["jute.maxbuffer=4096"]);
    let mut client = ensemble.open(1);
    assert_eq!(client.call(&create("/parent", 1)).err, 0);
    for number in 0..100 {
        assert_eq!(client.call(&create(&format!("/parent/{number:060}"), 1)).err, 0);
    }

    ensemble.wait_for_metric(1, "corral_large_replies", 0);
    // The reply is sent in full, because the client may have a higher `jute.maxbuffer`.
    assert_eq!(client.call(&Op::get_children("/parent", false)).children().len(), 100);
    ensemble.wait_for_metric(1, "corral_large_replies", 1);
    ensemble.wait_for_line(1, &["larger than jute.maxbuffer"]);
}

#[test]
fn connections_without_a_connect_request_are_closed() {
    let ensemble = start_standalone(&[]);
    let mut silent = Connection::dial(ensemble.address(1)).unwrap().into_stream();
    let mut incomplete = Connection::dial(ensemble.address(1)).unwrap().into_stream();
    incomplete.write_all(&[0, 0, 0, 45, 0]).unwrap();

    for stream in [&mut silent, &mut incomplete] {
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        let mut received = Vec::new();
        std::io::Read::read_to_end(stream, &mut received).unwrap();
        assert_eq!(received, b"");
    }
    ensemble.wait_for_metric(1, "sessionless_connections_expired", 2);
}

#[test]
fn unknown_configuration_keys_are_logged() {
    let ensemble = start_standalone(&["foo=bar", "tickTmie=2000"]);
    let log = ensemble.log(1);
    assert!(log.contains("foo") && log.contains("did you mean `tickTime`?"), "{log}");
}
