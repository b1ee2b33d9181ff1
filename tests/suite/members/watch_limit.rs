//! Tests the memory for the watches of a member's clients.
//!
//! Watches have what the data leaves of twice the memory limit. The tests watch missing znodes, so
//! `NoNode` (-101) means that the watch was set.

use harness::codes::{CREATED, NO_NODE, SYSTEM_ERROR};
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::tree::pipeline;
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet};

const TIMEOUT_MS: i32 = 60_000;

/// ZooKeeper has no such limit, so these tests always run Corral.
fn start(limit_mib: usize) -> Ensemble {
    let options = EnsembleOptions::corral(1);
    Ensemble::start(&options.with_admin().with_config_line(&format!("corral.memoryMaxMiB={limit_mib}")))
}

fn long_path(number: usize) -> String {
    format!("/{number}{}", "x".repeat(9_000))
}

/// Sets a watch. Returns `false` if the member closes the connection instead.
fn watch(client: &mut Connection, number: usize) -> bool {
    match client.send(&Op::exists(&long_path(number), true)).and_then(|_| client.receive()) {
        Ok(packet) => assert!(matches!(&packet, Packet::Reply(reply) if reply.err == NO_NODE), "{packet:?}"),
        Err(_) => return false,
    }
    true
}

#[test]
fn largest_watcher_is_disconnected_and_keeps_its_session_and_its_watches() {
    let ensemble = start(4);
    let (mut greedy, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let mut modest = ensemble.open(1);
    assert!((2_000..2_020).all(|number| watch(&mut modest, number)));
    let seen = greedy.call(&Op::create("/lock", b"", EPHEMERAL)).zxid;

    let granted = (0..2_000).take_while(|number| watch(&mut greedy, *number)).count();
    assert!((750..900).contains(&granted), "{granted} watches of 9 kB were accepted");
    ensemble.wait_for_metric(1, "corral_watches_refused", 1);
    ensemble.wait_for_line(1, &["Too many watches", "corral.memoryMaxMiB"]);
    assert!(ensemble.ask(1, &["status"]).to_string().contains("has disconnected its largest watcher"));
    modest.succeed(&Op::exists("/lock", false));

    // Its list needs memory too, but that must not keep it from returning.
    let mut greedy = ensemble.reattach(1, &session, seen);
    let paths: Vec<_> = (0..granted - 10).map(long_path).collect();
    for part in paths.iter().map(String::as_str).collect::<Vec<_>>().chunks(14) {
        greedy.succeed(&Op::set_watches(seen, [&[], part, &[]]));
    }
    let last = paths.last().unwrap();
    assert_eq!(greedy.call_with_events(&Op::create(last, b"", PERSISTENT)).0, [(CREATED, last.clone())]);
}

#[test]
fn data_displaces_watches() {
    let ensemble = start(4);
    let mut watcher = ensemble.open(1);
    assert!((0..700).all(|number| watch(&mut watcher, number)));

    let mut writer = ensemble.open(1);
    for number in 0..7 {
        writer.succeed(&Op::create(&format!("/{number}"), &[7; 500_000], PERSISTENT));
    }
    watcher.expect_disconnect();
}

/// Together, these watches take more memory in the replicated table than the limit allows for data.
#[test]
fn watches_of_many_caches_stop_no_write() {
    let (caches, znodes, limit_mib) = harness::size((20, 2_000, 4), (200, 10_000, 204));
    let ensemble = start(limit_mib);
    let reads: Vec<_> =
        (0..znodes).map(|n| Op::exists(&format!("/services/instance-{n:021}"), true)).collect();

    let mut clients: Vec<_> =
        (0..caches).map(|_| Connection::open(ensemble.address(1), TIMEOUT_MS).0).collect();
    // The clients take turns, so that none is silent for its session timeout.
    for batch in reads.chunks(500) {
        for client in &mut clients {
            assert!(pipeline(client, batch).unwrap().iter().all(|reply| reply.err == NO_NODE));
        }
    }

    let mut writer = ensemble.open(1);
    writer.succeed(&Op::create("/config", &[7; 900_000], PERSISTENT));
    ensemble.wait_for_metric(1, "corral_watches_refused", 0);
    ensemble.wait_for_metric_in(1, "corral_watches_left_out", 1..);

    // The watch of a small client is still replicated.
    let (mut waiter, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    waiter.call(&Op::exists("/lock", true));
    let seen = waiter.call(&Op::delete("/never")).zxid;
    let mut waiter = ensemble.reattach(1, &session, seen);
    writer.call(&Op::create("/lock", b"", EPHEMERAL));
    assert_eq!(waiter.call_with_events(&Op::ping()).0, [(CREATED, "/lock".to_owned())]);
}

/// Each of Curator's caches adds its watch again after a reconnect.
#[test]
fn watch_that_the_session_has_is_accepted_at_the_limit() {
    let ensemble = start(4);
    let add = |number| Watch::Persistent.set_request(&long_path(number));
    let (mut client, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let granted = (0..1_000).take_while(|number| client.call(&add(*number)).err == 0).count();

    let mut client = ensemble.reattach(1, &session, 0);
    let write = Op::set_data("/", b"", -1);
    let between_writes = (0..granted).flat_map(|number| [write.clone(), add(number)]);
    for requests in [Vec::from_iter((0..granted).map(add)), between_writes.collect()] {
        assert!(pipeline(&mut client, &requests).unwrap().iter().all(|reply| reply.err == 0));
    }

    for new in [add(granted), Watch::Recursive.set_request(&long_path(0))] {
        assert_eq!(client.call(&new).err, SYSTEM_ERROR);
    }
}

/// No disconnect frees a persistent watch, so these must not fill the memory of other watchers.
#[test]
fn persistent_watches_of_absent_clients_disconnect_nobody() {
    let ensemble = start(4);
    let mut modest = ensemble.open(1);
    assert!((2_000..2_020).all(|number| watch(&mut modest, number)));

    let add = |number| Watch::Persistent.set_request(&long_path(number));
    for _ in 0..8 {
        let (mut greedy, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
        let error = (0..1_000).map(|number| greedy.call(&add(number)).err).find(|err| *err != 0);
        assert_eq!(error, Some(SYSTEM_ERROR));
    }

    assert!(watch(&mut modest, 2_020));
    assert_eq!(ensemble.open(1).call(&Watch::Recursive.set_request("/")).err, 0);
    ensemble.wait_for_metric(1, "corral_watches_refused", 8);
}
