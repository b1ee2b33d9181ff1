//! Tests that lagging members get in sync again without affecting clients or other members.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use harness::codes::{CREATED, DATA_CHANGED};
use harness::connection::{ConnectRequest, Reply};
use harness::load::WriteRecord;
use harness::load_check::check_load;
use harness::op::flags::PERSISTENT;
use harness::watcher::{ReceivedEvent, Watcher};
use harness::watches::ReconnectBehavior;
use harness::{Connection, Ensemble, EnsembleOptions, Load, Op, wait};
use proto::limits::DISK_CHECK_INTERVAL;

/// Longer than any fault of these tests.
const TIMEOUT_MS: i32 = 30_000;

/// Number of writing sessions, distributed evenly over the members.
const SESSIONS: usize = 6;

/// Writes that every session must complete before, during and after a member's downtime.
const WRITES_PER_PHASE: u64 = 20;

/// Logged by a member that has received a snapshot.
const SNAPSHOT_INSTALLED: &str = "the state was replaced by a snapshot";

/// Metric with the index up to which the log is compacted.
const COMPACTED: &str = "corral_log_purged";

/// Far more entries than are written between two compactions, as the state is made durable every 50
/// entries.
const ENTRIES_BETWEEN_COMPACTIONS_MAX: i64 = 300;

/// Stops a member while the others take writes, and restarts it. If `is_long`, the member stays
/// down until the log entries that it needs are compacted. Returns whether it received a snapshot.
#[track_caller]
fn receives_snapshot_after_downtime(options: &EnsembleOptions, is_long: bool) -> bool {
    let mut ensemble = Ensemble::start(&options.clone().with_slow_elections());
    let leader = ensemble.wait_for_leader();
    let stopped = ensemble.follower();
    let others = ensemble.others(stopped);

    // The member of one watcher stops, that of the other keeps running.
    let mut members = vec![ensemble.address(stopped)];
    members.extend(others.iter().map(|id| ensemble.address(*id)));
    let moving = Watcher::start(&members, TIMEOUT_MS, "/", ReconnectBehavior::Nothing);
    let staying = Watcher::start(&[ensemble.address(leader)], TIMEOUT_MS, "/", ReconnectBehavior::Nothing);
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    load.wait_for_progress(WRITES_PER_PHASE);
    let elections_before = elections(&ensemble, &others);

    ensemble.kill(stopped);
    load.wait_for_progress(WRITES_PER_PHASE);
    if is_long {
        // Raft keeps the entries that it is sending to a member until it notices that the member is
        // gone.
        let end = ensemble.metric(leader, COMPACTED) + ENTRIES_BETWEEN_COMPACTIONS_MAX;
        wait::until("the log was compacted", || {
            load.wait_for_progress(WRITES_PER_PHASE);
            (ensemble.metric(leader, COMPACTED) > end).then_some(())
        });
    }

    ensemble.start_and_wait(stopped);
    load.wait_for_progress(WRITES_PER_PHASE);

    let records = load.pause();
    assert_eq!(ensemble.wait_for_leader(), leader, "the leader changed");
    assert_eq!(elections(&ensemble, &others), elections_before, "there was an election");
    check_load(&ensemble.addresses(), &records);
    for record in &records {
        assert_eq!(record.violations, Vec::<String>::new(), "session {}", record.number);
        // Sessions were opened on the members round-robin.
        let home = record.number % ensemble.ids().count() + 1;
        assert!(home == stopped || record.connections_lost == 0, "a connection to member {home} broke");
    }

    for watcher in [&moving, &staying] {
        wait::until("a watcher received all events", || {
            missing_events(&records, &watcher.events()).is_empty().then_some(())
        });
    }

    ensemble.log(stopped).contains(SNAPSHOT_INSTALLED)
}

/// Returns how often each member has looked for a leader.
fn elections(ensemble: &Ensemble, members: &[usize]) -> Vec<i64> {
    members.iter().map(|id| ensemble.metric(*id, "looking_count")).collect()
}

/// Lists acknowledged changes that a watcher of the whole tree has not received. An event may be
/// repeated after a reconnect, if it came after the last reply that the watcher had received.
fn missing_events(records: &[WriteRecord], received: &[ReceivedEvent]) -> Vec<String> {
    let mut events: BTreeMap<(i32, &str), i32> = BTreeMap::new();
    let received: BTreeSet<_> = received.iter().map(|event| (event.zxid, event.kind, &*event.path)).collect();
    for (_, kind, path) in received {
        *events.entry((kind, path)).or_default() += 1;
    }

    let times = |kind: i32, path: &str| events.get(&(kind, path)).copied().unwrap_or_default();
    let mut missing = Vec::new();
    for record in records {
        let named =
            record.fixed_names.iter().filter(|(_, acknowledged)| **acknowledged).map(|(path, _)| path);
        let created = named.chain(record.sequential.keys()).filter(|path| times(CREATED, path) != 1);
        missing.extend(created.map(|path| format!("creation of {path}")));
        let counter = format!("{}/counter", record.root());
        let count = record.counter_writes;
        let changes = times(DATA_CHANGED, &counter);
        if changes < count.acknowledged || changes > count.acknowledged + count.unknown {
            missing.push(format!("{counter}: {changes} change events for {count:?}"));
        }
    }
    missing
}

#[test]
fn short_absence_is_caught_up_from_the_log_without_disturbance() {
    // ZooKeeper loses events of persistent watches.
    assert!(!receives_snapshot_after_downtime(&EnsembleOptions::corral(3), false));
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn follower_that_has_missed_some_large_values_receives_no_snapshot() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3).with_slow_elections());
    let (leader, follower) = (ensemble.wait_for_leader(), ensemble.follower());
    let mut writer = ensemble.open(leader);
    let value = vec![7; 500_000];
    writer.succeed_all((0..160).map(|number| Op::create(&format!("/{number}"), &value, PERSISTENT)));
    ensemble.open(follower).succeed(&Op::sync("/"));

    // The follower misses 25 of 80 MB. Then the log is larger than the tree, and must be purged.
    ensemble.stop(follower);
    writer.succeed_all((0..50).map(|number| Op::set_data(&format!("/{number}"), &value, -1)));
    ensemble.wait_for_metric_in(leader, COMPACTED, 50..);
    std::thread::sleep(2 * DISK_CHECK_INTERVAL);

    ensemble.start_and_wait(follower);
    assert_eq!(ensemble.open(follower).call(&Op::exists("/49", false)).stat().version, 1);
    assert!(!ensemble.log(follower).contains(SNAPSHOT_INSTALLED));
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn long_absence_is_caught_up_by_snapshot_without_disturbance() {
    // These settings compact the log so early that even a short downtime requires a snapshot.
    let options = EnsembleOptions::corral(3)
        .with_config_line("corral.snapshotEvery=50")
        .with_config_line("corral.logKeep=10");
    assert!(receives_snapshot_after_downtime(&options, true));
}

/// Log size limit of the members of the next test, in MiB.
const LOG_MIB: u64 = 16;

/// Data size of each write of that test, in bytes.
const WRITE_BYTES: usize = 100_000;

/// Number of sessions that write.
const WRITERS: usize = 4;

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn slow_member_does_not_make_the_logs_of_others_grow_without_limit() {
    let mut ensemble = Ensemble::start(
        &EnsembleOptions::corral(3)
            .with_slow_elections()
            .with_config_line(&format!("corral.logMaxMiB={LOG_MIB}")),
    );
    let leader = ensemble.wait_for_leader();
    let slow = ensemble.follower();

    ensemble.restart_with(slow, "corral.syncDelayMs=2000");
    ensemble.wait_until_serving();
    assert_eq!(ensemble.wait_for_leader(), leader);

    let stop = AtomicBool::new(false);
    let written = AtomicU64::new(0);
    let log = ensemble.directory(leader).join("data/log");
    let mut largest = 0;
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let address = ensemble.address(leader);
            let stop = &stop;
            let written = &written;
            scope.spawn(move || write_until_stopped(address, writer, stop, written));
        }

        // Write several times the limit, and until the slow member has needed a snapshot.
        let done = wait::within(wait::TIMEOUT, || {
            largest = largest.max(dir_size(&log));
            let has_snapshot = ensemble.log(slow).contains(SNAPSHOT_INSTALLED);
            (has_snapshot && written.load(Ordering::SeqCst) > 8 * (LOG_MIB << 20)).then_some(())
        });
        stop.store(true, Ordering::SeqCst);

        let written = written.load(Ordering::SeqCst) >> 20;
        let largest = largest >> 20;
        eprintln!("wrote {written} MiB; the leader's log took up to {largest} MiB");
        assert!(done.is_some(), "the slow member received no snapshot:\n{}", ensemble.log(slow));
    });

    // Twice the limit, and as much again for writes during compaction on a busy machine.
    assert!(largest <= 4 * (LOG_MIB << 20), "the leader's log took {} MiB", largest >> 20);

    // The slow member gets in sync and stays so.
    let (mut client, _) = Connection::open(ensemble.address(leader), TIMEOUT_MS);
    client.create("/after");
    let reads: Vec<Op> =
        (0..WRITERS).map(|writer| Op::get_data(&format!("/large-{writer}"), false)).collect();
    let replies = wait::until("the slow member was in sync", || {
        let mut client = try_open(ensemble.address(slow))?;
        client.try_call(&Op::get_data("/after", false)).filter(|reply| reply.err == 0)?;
        reads.iter().map(|read| client.try_call(read)).collect::<Option<Vec<Reply>>>()
    });

    assert_eq!(ensemble.wait_for_leader(), leader, "the leader changed");
    let snapshots = ensemble.log(slow).matches(SNAPSHOT_INSTALLED).count();
    eprintln!("the slow member received {snapshots} snapshots");
    let (mut other, _) = Connection::open(ensemble.address(leader), TIMEOUT_MS);
    for (writer, (read, reply)) in reads.iter().zip(replies).enumerate() {
        assert!(reply.data() == other.call(read).data(), "the slow member has other data of writer {writer}");
    }
}

/// Tries to open a session on the slow member. One sync takes as long there as the election
/// timeout, so the member disconnects its clients from time to time.
fn try_open(member: SocketAddr) -> Option<Connection> {
    let connected = Connection::try_connect(member, &ConnectRequest::new(TIMEOUT_MS), wait::TIMEOUT);
    connected.ok().map(|(client, _)| client)
}

/// Writes random data until `stop` is set.
fn write_until_stopped(member: SocketAddr, writer: usize, stop: &AtomicBool, written: &AtomicU64) {
    let (mut client, _) = Connection::open(member, TIMEOUT_MS);
    let path = format!("/large-{writer}");
    client.create(&path);

    let mut random = fastrand::Rng::with_seed(writer as u64);
    let mut data: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(WRITE_BYTES).collect();
    while !stop.load(Ordering::SeqCst) {
        data.rotate_left(1);
        client.succeed(&Op::set_data(&path, &data, -1));
        written.fetch_add(WRITE_BYTES as u64, Ordering::SeqCst);
        // Several times the rate of the slow disk, but less than the maximum.
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the size of a directory. Files may disappear meanwhile.
fn dir_size(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).unwrap();
    entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum()
}
