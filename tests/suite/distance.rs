//! Tests ensembles whose members are far from each other.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::time::{Duration, Instant};

use harness::ensemble::accepts_sessions;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

/// Round trips between the three voters, in milliseconds.
const ROUND_TRIPS: [(usize, usize, u64); 3] = [(1, 2, 50), (1, 3, 100), (2, 3, 200)];

/// Time until the first leader serves.
const FIRST_ELECTION_MAX: Duration = Duration::from_secs(10);

/// Time until a killed leader is replaced and the next one serves.
const FAILOVER_MAX: Duration = Duration::from_secs(5);

/// How long the leader must stay without any client.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// Time for a write in addition to the round trip.
const WRITE_TIME_MAX: Duration = Duration::from_millis(30);

/// Waits for a leader that accepts sessions.
#[track_caller]
fn serving_leader(ensemble: &Ensemble, limit: Duration) -> usize {
    let start = Instant::now();
    let leader = wait::within(limit, || {
        ensemble.leader().filter(|leader| accepts_sessions(ensemble.address(*leader)))
    });
    eprintln!("leader {leader:?} after {:?}", start.elapsed());
    leader.unwrap_or_else(|| panic!("no leader within {limit:?}"))
}

/// The round trip from a voter to the nearest other one.
fn nearest(member: usize) -> Duration {
    let own = ROUND_TRIPS.iter().filter(|(one, other, _)| [*one, *other].contains(&member));
    Duration::from_millis(own.map(|(_, _, millis)| *millis).min().unwrap())
}

#[test]
fn distant_members_elect_a_leader_keep_it_and_replace_it() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3).with_relays());
    for (one, other, millis) in ROUND_TRIPS {
        ensemble.set_round_trip(one, other, Duration::from_millis(millis));
    }
    for id in ensemble.ids() {
        ensemble.start_member(id);
    }
    let leader = serving_leader(&ensemble, FIRST_ELECTION_MAX);

    std::thread::sleep(IDLE_TIME);
    assert_eq!(ensemble.leader(), Some(leader), "an idle leader was replaced");
    let leader_uptime = ensemble.metric(leader, "leader_uptime");
    assert!(
        u128::try_from(leader_uptime).unwrap() >= IDLE_TIME.as_millis(),
        "elected again {leader_uptime} ms ago"
    );

    let (mut client, _) = Connection::open(ensemble.address(leader), 10_000);
    assert_eq!(client.call(&Op::create("/a", b"", PERSISTENT)).err, 0);
    let mut times: Vec<Duration> = (0..20)
        .map(|_| {
            let start = Instant::now();
            assert_eq!(client.call(&Op::set_data("/a", b"b", -1)).err, 0);
            start.elapsed()
        })
        .collect();
    times.sort_unstable();
    eprintln!("writes at {:?} to the nearest voter: {times:?}", nearest(leader));
    // The fastest write shows how many round trips a write needs, also on a busy machine.
    assert!(times[0] <= nearest(leader) + WRITE_TIME_MAX, "{times:?}");

    ensemble.wait_until_recovered();
    ensemble.kill(leader);
    let next = serving_leader(&ensemble, FAILOVER_MAX);
    assert_ne!(next, leader);
}

#[test]
fn distant_observer_serves_reads() {
    const ROUND_TRIP: Duration = Duration::from_millis(300);
    /// The observer must not lose its leader meanwhile.
    const READ_FOR: Duration = Duration::from_secs(15);
    let mut ensemble =
        Ensemble::prepare(&EnsembleOptions::members(3).with_reference_observer().with_relays());
    let observer = ensemble.reference_observer().unwrap();
    for id in ensemble.ids() {
        ensemble.set_round_trip(id, observer, ROUND_TRIP);
    }
    for id in ensemble.ids().chain([observer]) {
        ensemble.start_member(id);
    }
    ensemble.wait_until_serving();
    let (mut writer, _) = Connection::open(ensemble.address(1), 10_000);
    assert_eq!(writer.call(&Op::create("/a", b"", PERSISTENT)).err, 0);

    let (mut reader, _) = Connection::open(ensemble.address(observer), 10_000);
    assert_eq!(reader.call(&Op::sync("/a")).err, 0);
    let start = Instant::now();
    let mut fastest = ROUND_TRIP;
    while start.elapsed() < READ_FOR {
        let sent_at = Instant::now();
        assert_eq!(reader.call(&Op::get_data("/a", false)).err, 0);
        fastest = fastest.min(sent_at.elapsed());
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(fastest < ROUND_TRIP / 2, "the observer asks the leader for each read");
}
