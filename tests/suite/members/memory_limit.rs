//! Tests members at their memory limit, which reject only the writes that add data.
//!
//! `corral.memoryMaxMiB` limits the estimated size of the replicated state, which the metric
//! `corral_world_bytes` shows. A rejected write gets `SystemError` (-1) by default.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use harness::codes::{NO_NODE, SYSTEM_ERROR, THROTTLED};
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{CallOutcome, Connection, Ensemble, EnsembleOptions, Op, Session, wait};

/// Longer than any fault of these tests.
const TIMEOUT_MS: i32 = 30_000;

/// Memory limit for the replicated state of these members, in bytes.
const MEMORY_MAX: i64 = 8 << 20;

/// Data size of each znode, in bytes.
const ZNODE_BYTES: usize = 10_000;

/// Number of writing sessions. Each starts at another member.
const WRITERS: usize = 3;

/// Requests that a pipelining session has in flight.
const IN_FLIGHT: usize = 450;

/// Upper bound of what one log entry adds to the state here, in bytes.
const ENTRY_MAX: i64 = 12 << 17;

/// Parent of all znodes of the writers.
const ROOT: &str = "/full";

/// Log lines, in the order in which they must appear.
const NEAR_LIMIT: &str = "memory usage above 90 % of the limit";
const OVER_LIMIT: &str = "memory limit exceeded";
const BELOW_LIMIT: &str = "memory usage below 80 % of the limit again";

/// A session that creates and deletes znodes, and the outcomes that it knows.
struct Writer {
    session: Session,
    /// The number of the writer, and of its next znode. Together they name that znode.
    number: usize,
    next: usize,
    /// Znodes that exist, according to the replies.
    existing: BTreeSet<String>,
    /// Znodes that may exist, because the connection broke before the reply.
    unknown: BTreeSet<String>,
    /// Unexpected answers.
    unexpected: Vec<String>,
}

impl Writer {
    fn open(members: &[SocketAddr], number: usize) -> Self {
        let mut members = members.to_vec();
        members.rotate_left(number);
        let session = Session::open(&members, TIMEOUT_MS).expect("a session");
        let existing = BTreeSet::new();
        let unknown = BTreeSet::new();
        Self { session, number, next: 0, existing, unknown, unexpected: Vec::new() }
    }

    /// Creates a znode. Returns whether the memory limit rejected it.
    fn create(&mut self) -> bool {
        let name = format!("{}-{:05}", self.number, self.next);
        self.next += 1;
        match self.session.call(&Op::create(&format!("{ROOT}/{name}"), &[7; ZNODE_BYTES], PERSISTENT)) {
            Ok(CallOutcome::Reply(reply)) if reply.err == 0 => drop(self.existing.insert(name)),
            Ok(CallOutcome::Reply(reply)) if reply.err == SYSTEM_ERROR => return true,
            Ok(CallOutcome::NoReply) => drop(self.unknown.insert(name)),
            other => self.unexpected.push(format!("create {name}: {other:?}")),
        }
        false
    }

    /// Deletes its oldest znode.
    fn delete(&mut self) {
        let Some(name) = self.existing.pop_first() else { return };
        match self.session.call(&Op::delete(&format!("{ROOT}/{name}"))) {
            Ok(CallOutcome::Reply(reply)) if reply.err == 0 => {}
            Ok(CallOutcome::NoReply) => drop(self.unknown.insert(name)),
            other => self.unexpected.push(format!("delete {name}: {other:?}")),
        }
    }

    /// Creates znodes until three in a row are rejected.
    fn fill(&mut self) {
        let mut rejected = 0;
        while rejected < 3 && self.unexpected.is_empty() {
            rejected = if self.create() { rejected + 1 } else { 0 };
            assert!(self.existing.len() < 2 * MEMORY_MAX as usize / ZNODE_BYTES, "no write is rejected");
        }
    }

    /// Creates znodes, and deletes some, until `stop` is set.
    fn churn(&mut self, stop: &AtomicBool, rejected: &AtomicU64) {
        while !stop.load(Ordering::SeqCst) {
            for _ in 0..4 {
                rejected.fetch_add(u64::from(self.create()), Ordering::SeqCst);
            }
            self.delete();
        }
    }
}

/// Calls `run` in a session that is closed afterwards. An open session would take memory until it
/// expires.
fn with_session<T>(ensemble: &Ensemble, member: usize, run: impl FnOnce(&mut Connection) -> T) -> T {
    let (mut client, _) = Connection::open(ensemble.address(member), TIMEOUT_MS);
    let result = run(&mut client);
    client.succeed(&Op::close_session());
    result
}

/// Returns the size of the state once all members report the same.
#[track_caller]
fn state_bytes(ensemble: &Ensemble) -> i64 {
    wait::until("all members reported the same state size", || {
        let all: BTreeSet<i64> = ensemble.ids().map(|id| ensemble.metric(id, "corral_world_bytes")).collect();
        all.first().copied().filter(|_| all.len() == 1)
    })
}

/// Checks that each member has all acknowledged znodes, and no others except those whose outcome is
/// unknown.
#[track_caller]
fn check(ensemble: &Ensemble, writers: &[Writer]) {
    for writer in writers {
        assert_eq!(writer.unexpected, Vec::<String>::new(), "writer {}", writer.number);
    }

    for member in ensemble.ids() {
        let znodes: BTreeSet<String> = with_session(ensemble, member, |client| {
            client.succeed(&Op::sync(ROOT));
            client.call(&Op::get_children(ROOT, false)).children().into_iter().collect()
        });
        for writer in writers {
            let lost: Vec<_> = writer.existing.difference(&znodes).collect();
            assert!(lost.is_empty(), "member {member} has lost {lost:?}");
        }

        let known = |name: &&String| {
            writers.iter().any(|writer| writer.existing.contains(*name) || writer.unknown.contains(*name))
        };
        let unexplained: Vec<_> = znodes.iter().filter(|name| !known(name)).collect();
        assert!(unexplained.is_empty(), "member {member} has znodes that no client created: {unexplained:?}");
    }
}

/// Checks that a member at its limit accepts all requests that do not add data.
#[track_caller]
fn check_requests_that_add_no_data(client: &mut Connection, writer: &mut Writer) {
    let mut err = |op: &Op| match client.call(op) {
        // The body of a failed multi begins with an error.
        multi if multi.body.starts_with(&[0xff; 4]) => multi.multi_errors().into_iter().min().unwrap(),
        reply => reply.err,
    };

    let name = writer.existing.pop_first().unwrap();
    let path = format!("{ROOT}/{name}");
    let other = format!("{ROOT}/{name}'");

    assert_eq!(err(&Op::get_data(&path, false)), 0);
    assert_eq!(err(&Op::create("/full/more", b"", PERSISTENT)), SYSTEM_ERROR);
    assert_eq!(err(&Op::create("/full/more", b"", EPHEMERAL)), SYSTEM_ERROR);
    assert_eq!(err(&Op::set_data(&path, &[8; ZNODE_BYTES + 1], -1)), SYSTEM_ERROR);
    assert_eq!(err(&Op::set_data(&path, &[8; ZNODE_BYTES], -1)), 0);
    assert_eq!(err(&Op::multi(&[Op::check(&path, -1)])), 0);

    // The limit applies to the net change of a multi, which is rejected as a whole.
    let longer = [Op::delete(&path), Op::create(&other, &[9; ZNODE_BYTES], PERSISTENT)];
    assert_eq!(err(&Op::multi(&longer)), SYSTEM_ERROR);
    assert_eq!(err(&Op::exists(&path, false)), 0);
    assert_eq!(err(&Op::exists(&other, false)), NO_NODE);
    let shorter = [Op::delete(&path), Op::create(&other, &[9; ZNODE_BYTES - 1], PERSISTENT)];
    assert_eq!(err(&Op::multi(&shorter)), 0);
    assert_eq!(err(&Op::exists(&path, false)), NO_NODE);
    writer.existing.insert(format!("{name}'"));
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn member_at_memory_limit_rejects_only_growing_writes_also_after_failover() {
    // ZooKeeper runs out of memory.
    let options = EnsembleOptions::corral(3)
        .with_admin()
        .with_config_line(&format!("corral.memoryMaxMiB={}", MEMORY_MAX >> 20));
    let mut ensemble = Ensemble::start(&options);
    with_session(&ensemble, 1, |client| client.create(ROOT));

    // Fill the memory until all writers are rejected.
    let members = ensemble.addresses();
    let mut writers: Vec<Writer> = (0..WRITERS).map(|number| Writer::open(&members, number)).collect();
    std::thread::scope(|scope| {
        for writer in &mut writers {
            scope.spawn(|| writer.fill());
        }
    });

    check(&ensemble, &writers);
    let bytes = state_bytes(&ensemble);
    // The state may exceed the limit by one log entry: by what all writers have sent at once.
    let bytes_max = MEMORY_MAX + (WRITERS * 2 * ZNODE_BYTES) as i64;
    assert!((MEMORY_MAX + 1..bytes_max).contains(&bytes), "the state takes {bytes} bytes");

    for id in ensemble.ids() {
        ensemble.wait_for_metric(id, "corral_world_bytes_max", MEMORY_MAX);
        let rejected = ensemble.metric(id, "corral_writes_refused_full");
        assert!(rejected >= 3 * WRITERS as i64, "member {id} counts {rejected} rejected writes");
        let log = ensemble.log(id);
        assert!(
            log.contains(NEAR_LIMIT)
                && log.find(NEAR_LIMIT) < log.find(OVER_LIMIT)
                && !log.contains(BELOW_LIMIT),
            "{log}"
        );
        with_session(&ensemble, id, |client| check_requests_that_add_no_data(client, &mut writers[id - 1]));
    }
    check(&ensemble, &writers);

    // The limit holds while the leader fails and returns.
    ensemble.wait_until_recovered();
    let stop = AtomicBool::new(false);
    let rejected = AtomicU64::new(0);
    let leader = ensemble.wait_for_leader();
    std::thread::scope(|scope| {
        for writer in &mut writers {
            scope.spawn(|| writer.churn(&stop, &rejected));
        }
        let _stop_guard = wait::StopOnDrop(&stop);
        let wait_for_rejections = |when: &str| {
            let before = rejected.load(Ordering::SeqCst);
            wait::until(when, || (rejected.load(Ordering::SeqCst) > before + 30).then_some(()));
        };

        wait_for_rejections("some writes were rejected");
        ensemble.kill(leader);
        wait::until("another member led", || ensemble.leader());
        wait_for_rejections("the new leader rejected some writes");
        ensemble.start_and_wait(leader);
        wait_for_rejections("some writes were rejected after the restart");
    });

    check(&ensemble, &writers);
    let bytes = state_bytes(&ensemble);
    assert!((MEMORY_MAX / 10 * 9..bytes_max).contains(&bytes), "the state takes {bytes} bytes");

    // Below the limit, all writes are accepted again.
    for writer in &mut writers {
        for _ in 0..writer.existing.len() / 3 {
            writer.delete();
        }
        assert!((0..10).all(|_| !writer.create()), "a write below the limit was rejected");
    }

    check(&ensemble, &writers);
    state_bytes(&ensemble);
    for id in ensemble.ids().filter(|id| *id != leader) {
        let log = ensemble.log(id);
        assert_eq!(
            [NEAR_LIMIT, OVER_LIMIT, BELOW_LIMIT].map(|line| log.matches(line).count()),
            [1, 1, 1],
            "{log}"
        );
    }
    assert_eq!(ensemble.compare_digests(), Ok(()));
}

#[test]
fn writes_in_flight_exceed_the_memory_limit_by_one_entry_at_most() {
    // Slow disks make the leader batch as many writes into an entry as it may.
    let options =
        EnsembleOptions::corral(3).with_config_line(&format!("corral.memoryMaxMiB={}", MEMORY_MAX >> 20));
    let ensemble = Ensemble::start(&options.with_config_line("corral.syncDelayMs=50"));
    let leader = ensemble.wait_for_leader();

    let errors: Vec<i32> = with_session(&ensemble, leader, |client| {
        let mut errors = Vec::new();
        let mut sent = 0;
        let mut send = |client: &mut Connection| {
            sent += 1;
            client.send(&Op::create(&format!("/{sent}"), &[7; ZNODE_BYTES], PERSISTENT)).unwrap();
        };

        (0..IN_FLIGHT).for_each(|_| send(client));
        while errors.iter().filter(|err| **err == SYSTEM_ERROR).count() < IN_FLIGHT {
            errors.push(client.expect_reply().err);
            assert!(errors.len() < 4 * MEMORY_MAX as usize / ZNODE_BYTES, "no write is rejected");
            send(client);
        }
        (0..IN_FLIGHT).for_each(|_| errors.push(client.expect_reply().err));
        errors
    });

    let (done, rejected): (Vec<i32>, Vec<i32>) = errors.into_iter().partition(|err| *err == 0);
    assert!(rejected.iter().all(|err| *err == SYSTEM_ERROR), "{rejected:?}");
    let bytes = state_bytes(&ensemble);
    eprintln!("created {} znodes; the state exceeds its limit by {} bytes", done.len(), bytes - MEMORY_MAX);
    assert!(
        (MEMORY_MAX - ZNODE_BYTES as i64..MEMORY_MAX + ENTRY_MAX).contains(&bytes),
        "the state takes {bytes} bytes"
    );
}

#[test]
fn memory_limit_of_the_leader_applies_to_all_members() {
    let mut ensemble = Ensemble::start(
        &EnsembleOptions::corral(3)
            .with_slow_elections()
            .with_admin()
            .with_config_line("corral.memoryMaxMiB=0"),
    );

    // Only the followers have a limit.
    let leader = ensemble.wait_for_leader();
    for id in ensemble.ids().filter(|id| *id != leader) {
        ensemble.restart_with(id, "corral.memoryMaxMiB=1");
        ensemble.wait_until_serving();
    }

    assert_eq!(ensemble.wait_for_leader(), leader);
    with_session(&ensemble, leader, |client| client.create(ROOT));
    let mut writer = Writer::open(&ensemble.addresses(), 0);
    assert!((0..200).all(|_| !writer.create()), "a write was rejected by the limit of a follower");
    check(&ensemble, std::slice::from_ref(&writer));
    assert!(state_bytes(&ensemble) > 200 * ZNODE_BYTES as i64);

    // The new leader's limit applies.
    ensemble.kill(leader);
    let other = wait::until("another member led", || ensemble.leader());
    ensemble.wait_for_metric(other, "corral_world_bytes_max", 1 << 20);
    writer.fill();

    ensemble.start_and_wait(leader);
    writer.delete();
    check(&ensemble, &[writer]);
    state_bytes(&ensemble);
    assert_eq!(ensemble.compare_digests(), Ok(()));
}

#[test]
fn operator_chooses_the_error_at_a_limit() {
    // ZooKeeper has no such limit.
    for (line, code) in [("", SYSTEM_ERROR), ("corral.limitError=ThrottledOp", THROTTLED)] {
        let options = EnsembleOptions::corral(1).with_config_line("corral.memoryMaxMiB=1");
        let ensemble = Ensemble::start(&options.with_config_line(line));

        let mut client = ensemble.open(1);
        let create = |n: usize| Op::create(&format!("/{n}"), &[0; 100_000], PERSISTENT);
        assert_eq!((0..100).map(|n| client.call(&create(n)).err).find(|err| *err != 0), Some(code));
        let multi = client.call(&Op::multi(&[Op::check("/0", -1), create(100), create(101)]));
        match code {
            THROTTLED => assert_eq!(multi.err, code),
            // The operation after the failed one reports `RuntimeInconsistency` (-2).
            _ => assert_eq!(multi.multi_errors(), [0, code, -2]),
        }
    }
}

#[test]
fn freed_memory_is_not_taken_for_a_full_disk() {
    let mut ensemble =
        Ensemble::start(&EnsembleOptions::members(1).with_config_line("corral.memoryMaxMiB=1"));
    let mut client = ensemble.open(1);
    let create = |path| Op::create(path, &vec![7; 600_000], PERSISTENT);
    for op in [create("/a"), create("/b"), Op::delete("/b"), Op::delete("/a")] {
        assert_eq!(client.call(&op).err, 0);
    }

    ensemble.wait_for_line(1, &[BELOW_LIMIT]);
    ensemble.stop(1);
    assert!(!ensemble.log(1).contains("disk space"));
}
