//! Tests the memory limit for the watches of a member's clients.
//!
//! The tests watch missing znodes with long paths. So `NoNode` (-101) means that the watch was set,
//! and `SystemError` (-1) that the limit has rejected it.

use harness::codes::{NO_NODE, SYSTEM_ERROR};
use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind};

const TIMEOUT_MS: i32 = 30_000;

#[test]
fn watch_memory_is_limited_but_reconnecting_clients_keep_their_watches() {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper has no such limit.
    }

    // Watches may take a quarter of the memory limit, and those of one connection half of that.
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_config_line("corral.memoryMaxMiB=8"));
    let path = |n: usize| format!("/{n}{}", "x".repeat(9_000));
    let (mut greedy, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let set = |client: &mut Connection, n: usize| client.call(&Op::exists(&path(n), true)).err;

    let count = (0..1_000)
        .find(|n| set(&mut greedy, *n) == SYSTEM_ERROR)
        .expect("the watches of one connection are limited");
    assert!((100..130).contains(&count), "{count} watches of 9 kB were accepted");
    assert_eq!(greedy.call(&Watch::Recursive.set_request("/y")).err, SYSTEM_ERROR);
    assert_eq!(greedy.call(&Op::exists("/y", false)).err, NO_NODE, "a read without a watch must be answered");
    ensemble.wait_for_metric_in(1, "corral_watches_refused", 2..);
    ensemble.wait_for_line(1, &["memory limit for watches reached", "corral.memoryMaxMiB"]);

    let (mut modest, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    assert_eq!(set(&mut modest, 1_000), NO_NODE, "another connection must be able to watch");
    for n in 0..2 {
        assert_eq!(modest.call(&Op::create(&path(n), b"", PERSISTENT)).err, 0);
        assert_eq!(greedy.expect_event().1, path(n));
    }
    assert_eq!(set(&mut greedy, 1_001), NO_NODE, "a watch that fired must free its memory");
    let seen = greedy.call(&Op::ping()).zxid;

    // A reconnecting client may exceed the limit of one connection. Otherwise watches would be lost
    // when members take over clients.
    greedy.disconnect();
    let (mut greedy, _) = Connection::connect(ensemble.address(1), &ConnectRequest::resume(&response, seen));
    let list = |from: usize| {
        let paths: Vec<String> = (from..from + 100).map(path).collect();
        let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
        Op::set_watches2(seen, [&[], &paths, &[], &[], &[]])
    };
    assert_eq!([2, 102].map(|from| greedy.call(&list(from)).err), [0, 0]);
    assert_eq!(modest.call(&Op::create(&path(201), b"", PERSISTENT)).err, 0);
    assert_eq!(greedy.expect_event().1, path(201));

    // A list is limited too, unless it contains only replicated watches.
    assert_eq!([202, 302, 402].map(|from| greedy.call(&list(from)).err), [0; 3]);
    greedy.send(&list(502)).unwrap();
    greedy.expect_disconnect();
    ensemble.wait_for_line(1, &["Too many watches", "corral.memoryMaxMiB"]);
    assert_eq!(set(&mut modest, 1_002), NO_NODE);
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn six_hundred_clients_watch_six_hundred_znodes_within_the_defaults_of_the_chart() {
    // The default for a container of 1 GiB.
    let options = EnsembleOptions::members(1).with_config_line("corral.memoryMaxMiB=204");
    let ensemble = Ensemble::start(&options);
    let paths: Vec<String> =
        (0..600).map(|n| format!("/services/orders/instances/instance-{n:010}")).collect();

    let mut clients = Vec::new();
    for _ in &paths {
        let (mut client, _) = Connection::open(ensemble.address(1), 60_000);
        for path in &paths {
            client.send(&Op::exists(path, true)).unwrap();
        }
        assert!(paths.iter().all(|_| client.expect_reply().err == NO_NODE), "client {}", clients.len());
        clients.push(client);
    }

    assert_eq!(ensemble.open(1).call(&Op::create("/services", b"", PERSISTENT)).err, 0);
}

/// kazoo sends no watch list after a reconnect. It repeats its reads with a watch instead, as it
/// does after each event.
#[test]
fn clients_keep_and_replace_their_watches_on_a_member_that_is_beyond_its_limit() {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper has no such limit.
    }

    // Each client takes 40 % of the memory for watches, and all six end on one member.
    let options = EnsembleOptions::members(3).with_admin().with_config_line("corral.memoryMaxMiB=8");
    let ensemble = Ensemble::start(&options);
    let path = |client: usize, n: usize| format!("/{client}-{n}{}", "x".repeat(4_000));
    let watch = |connection: &mut Connection, client, n| {
        connection.call_with_events(&Op::exists(&path(client, n), true)).1.err
    };

    let sessions = [1, 1, 2, 2, 3, 3].into_iter().enumerate().map(|(client, member)| {
        let (mut connection, response) = Connection::open(ensemble.address(member), 60_000);
        (0..200).for_each(|n| assert_eq!(watch(&mut connection, client, n), NO_NODE));
        // The reply to a write shows that the watches are replicated.
        (response, connection.call(&Op::delete("/none")).zxid)
    });
    let sessions = Vec::from_iter(sessions);

    let mut writer = ensemble.open(1);
    let mut fire = |client, n| assert_eq!(writer.call(&Op::create(&path(client, n), b"", PERSISTENT)).err, 0);
    (0..6).for_each(|client| (0..10).for_each(|n| fire(client, n)));

    let mut connections = Vec::new();
    for (client, (response, seen)) in sessions.iter().enumerate() {
        let (mut connection, _) =
            Connection::connect(ensemble.address(1), &ConnectRequest::resume(response, *seen));
        (0..200).for_each(|n| assert_ne!(watch(&mut connection, client, n), SYSTEM_ERROR, "{client}, {n}"));
        connections.push(connection);
    }

    fire(5, 100);
    assert_eq!([100, 200].map(|n| watch(&mut connections[5], 5, n)), [0, SYSTEM_ERROR]);
    let status = ensemble.ask(1, &["status"]);
    assert!(status.to_string().contains("has rejected watches"), "{status:#}");
    assert!(ensemble.ask(1, &["sessions"]).to_string().contains("\"watches\":200"));
}
