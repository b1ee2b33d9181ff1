//! Tests mass reconnects and mass session expiries.
//!
//! `CORRAL_STORM_SESSIONS=10000 cargo test --test members reconnect_storm -- --test-threads=1
//! --nocapture` runs them with the documented number of sessions. Run them one at a time, because
//! each needs that many file descriptors. By default there are fewer sessions.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use harness::codes::{CHILDREN_CHANGED, DELETED};
use harness::load_check::check_load;
use harness::watches::ReconnectBehavior;
use harness::{
    Connection, Ensemble, EnsembleOptions, IdleSessions, Load, Op, ServerKind, Session, Watcher,
    idle_sessions, wait,
};

/// Parent of the ephemerals.
const PARENT: &str = "/sessions";

/// Longer than any of these tests.
const TIMEOUT_MS: i32 = 60_000;

fn session_count() -> usize {
    std::env::var("CORRAL_STORM_SESSIONS")
        .map_or(harness::size(210, 2_000), |sessions| sessions.parse().unwrap())
}

/// Starts three members and creates the parent of the ephemerals.
fn prepare() -> (Ensemble, Connection) {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_relays());
    let (mut connection, _) = Connection::open(ensemble.address(ensemble.follower()), TIMEOUT_MS);
    connection.create(PARENT);
    ensemble.wait_until_serving();
    (ensemble, connection)
}

fn session_options(timeout_ms: i32) -> idle_sessions::IdleSessionOptions {
    idle_sessions::IdleSessionOptions {
        watches: 0,
        sessions: session_count(),
        timeout_ms,
        ephemerals_parent: Some(PARENT.to_owned()),
    }
}

/// Returns how many ephemerals a member has, after a sync. The session reconnects, because the load
/// of these tests may leave the member without a leader for longer than a new client can wait.
fn count_ephemerals(member: SocketAddr) -> usize {
    let mut session = Session::open(&[member], TIMEOUT_MS).unwrap();
    assert_eq!(session.call_until_answered(&Op::sync(PARENT)).unwrap().err, 0);
    let count = session.call_until_answered(&Op::get_children(PARENT, false)).unwrap().children().len();
    let _closed = session.call(&Op::close_session());
    count
}

/// Returns the log lines of a member about expiring sessions.
fn expiry_log_lines(ensemble: &Ensemble, id: usize) -> Vec<String> {
    let is_expiry =
        |line: &&str| ["expiring session", "expiring many"].iter().any(|text| line.contains(text));
    ensemble.log(id).lines().filter(is_expiry).map(str::to_owned).collect()
}

#[test]
fn sessions_reconnect_without_expiry_when_their_member_crashes() {
    check_reconnect(Ensemble::kill);
}

#[test]
fn sessions_reconnect_without_expiry_when_their_member_stops() {
    check_reconnect(|ensemble, leader| assert!(ensemble.stop(leader).success()));
}

#[test]
fn sessions_reconnect_without_expiry_when_their_member_is_partitioned() {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper disconnects at once.
    }
    check_reconnect(|ensemble, leader| ensemble.isolate(leader));
}

#[track_caller]
fn check_reconnect(fault: impl Fn(&mut Ensemble, usize)) {
    let (mut ensemble, _) = prepare();
    let lost = ensemble.wait_for_leader();
    let survivors = ensemble.others(lost);

    let opening_start = Instant::now();
    let idle_sessions =
        IdleSessions::start(&session_options(10_000), &[ensemble.address(lost)], &ensemble.addresses());
    idle_sessions.wait_until_connected();
    eprintln!("{} sessions opened within {:?}", idle_sessions.connected(), opening_start.elapsed());
    let before = idle_sessions.longest_disconnect();

    let start = Instant::now();
    fault(&mut ensemble, lost);
    let fault_time = start.elapsed();
    wait::until("every session lost its connection", || {
        (idle_sessions.connections_lost() >= session_count()).then_some(())
    });
    idle_sessions.wait_until_connected();
    eprintln!(
        "the fault took {fault_time:?}; all sessions were attached after {:?}; the longest interruption was {:?} \
         (first connect: {before:?})",
        start.elapsed(),
        idle_sessions.longest_disconnect()
    );

    for id in survivors {
        assert_eq!(count_ephemerals(ensemble.address(id)), session_count(), "on member {id}");
        assert!(
            expiry_log_lines(&ensemble, id).is_empty(),
            "member {id} expired sessions:\n{}",
            expiry_log_lines(&ensemble, id).join("\n")
        );
    }
    idle_sessions.wait_until_connected();
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn mass_expiry_deletes_all_ephemerals_and_notifies_all_watchers() {
    const SHORT_MS: i32 = 6_000;
    let (mut ensemble, mut client) = prepare();
    let addresses = ensemble.addresses();
    let mut idle_sessions = IdleSessions::start(&session_options(SHORT_MS), &addresses, &addresses);
    idle_sessions.wait_until_connected();

    let all: BTreeSet<String> = (0..session_count()).map(|number| format!("{PARENT}/e{number}")).collect();
    let watchers: Vec<Watcher> = addresses
        .iter()
        .map(|member| Watcher::start(&[*member], TIMEOUT_MS, PARENT, ReconnectBehavior::SetWatches2))
        .collect();

    // One-shot watches on some of the ephemerals and on their parent.
    let watched: BTreeSet<String> = all.iter().take(50).cloned().collect();
    for path in &watched {
        client.succeed(&Op::exists(path, true));
    }
    assert_eq!(client.call(&Op::get_children(PARENT, true)).children().len(), session_count());

    let load = Load::start(&addresses, 6);
    load.wait_for_progress(40);
    idle_sessions.disconnect_all();
    let disconnected_at = Instant::now();

    wait::until("all ephemerals were deleted", || (count_ephemerals(addresses[0]) == 0).then_some(()));
    eprintln!(
        "{} sessions expired within {:?} after they lost their connections",
        session_count(),
        disconnected_at.elapsed()
    );

    for member in &addresses {
        assert_eq!(count_ephemerals(*member), 0);
    }

    for watcher in &watchers {
        let events = wait::until("a watcher received every deletion", || {
            let events = watcher.events();
            (events.iter().filter(|event| event.kind == DELETED).count() >= session_count()).then_some(events)
        });
        let deleted: Vec<String> =
            events.into_iter().filter(|event| event.kind == DELETED).map(|event| event.path).collect();
        assert_eq!(deleted.len(), session_count(), "a watcher received an event more than once");
        assert_eq!(deleted.into_iter().collect::<BTreeSet<_>>(), all);
    }

    let mut deleted = BTreeSet::new();
    let mut children = 0;
    for _ in 0..=watched.len() {
        match client.expect_event() {
            (DELETED, path) => assert!(deleted.insert(path), "a one-shot watch fired twice"),
            (CHILDREN_CHANGED, path) if path == PARENT => children += 1,
            event => panic!("unexpected event {event:?}"),
        }
    }
    assert_eq!((deleted, children), (watched, 1));

    load.wait_for_progress(40);
    check_load(&addresses, &load.pause());
    let lines: usize = ensemble.ids().map(|id| expiry_log_lines(&ensemble, id).len()).sum();
    assert!(lines < 200, "{lines} log lines about {} expired sessions", session_count());
    ensemble.wait_until_serving();
}

#[test]
fn leader_frozen_for_longer_than_the_timeout_expires_no_session() {
    const SHORT_MS: i32 = 6_000;
    let (mut ensemble, _) = prepare();
    let addresses = ensemble.addresses();
    let options =
        idle_sessions::IdleSessionOptions { sessions: harness::size(30, 300), ..session_options(SHORT_MS) };
    let idle_sessions = IdleSessions::start(&options, &addresses, &addresses);
    idle_sessions.wait_until_connected();

    let frozen = ensemble.wait_for_leader();
    ensemble.pause(frozen);
    pass_time(SHORT_MS * 3 / 2, &idle_sessions);
    ensemble.resume(frozen);
    ensemble.wait_until_serving();
    // By now, a leader with outdated session deadlines would have expired sessions.
    pass_time(SHORT_MS * 3 / 2, &idle_sessions);
    idle_sessions.wait_until_connected();

    for id in ensemble.ids() {
        assert_eq!(count_ephemerals(ensemble.address(id)), options.sessions, "on member {id}");
        assert!(
            expiry_log_lines(&ensemble, id).is_empty(),
            "member {id} expired sessions:\n{}",
            expiry_log_lines(&ensemble, id).join("\n")
        );
    }
    eprintln!(
        "{} connections broke; the longest interruption was {:?}",
        idle_sessions.connections_lost(),
        idle_sessions.longest_disconnect()
    );
}

#[test]
fn frozen_standalone_server_expires_no_session() {
    const SHORT_MS: i32 = 6_000;
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let addresses = ensemble.addresses();
    let (mut connection, _) = Connection::open(addresses[0], TIMEOUT_MS);
    connection.create(PARENT);

    let options =
        idle_sessions::IdleSessionOptions { sessions: harness::size(30, 300), ..session_options(SHORT_MS) };
    let idle_sessions = IdleSessions::start(&options, &addresses, &addresses);
    idle_sessions.wait_until_connected();

    ensemble.pause(1);
    pass_time(SHORT_MS * 3 / 2, &idle_sessions);
    ensemble.resume(1);
    pass_time(SHORT_MS * 3 / 2, &idle_sessions);

    idle_sessions.wait_until_connected();
    assert_eq!(count_ephemerals(addresses[0]), options.sessions);
}

/// Waits for this time. The passage of time is what is tested, so there is no event to wait for.
fn pass_time(ms: i32, idle_sessions: &IdleSessions) {
    let start = Instant::now();
    let time = Duration::from_millis(u64::try_from(ms).unwrap());
    wait::until("the time had passed", || {
        assert_eq!(idle_sessions.expired(), 0, "number of expired sessions");
        (start.elapsed() >= time).then_some(())
    });
}
