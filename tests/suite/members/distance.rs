//! Tests ensembles whose members are far from each other.
//!
//! These tests check outcomes only. `consensus/src/simulation/scenarios/distance.rs` checks in
//! simulated time how long elections and writes take, and that an idle ensemble keeps its leader.

use std::time::Duration;

use harness::{Ensemble, EnsembleOptions, Op, Session};

/// Longer than any election, so that a request waits for the next leader.
const TIMEOUT_MS: i32 = 30_000;

#[test]
fn distant_members_elect_a_leader_keep_it_and_replace_it() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3).with_relays());
    for (one, other, millis) in [(1, 2, 50), (1, 3, 100), (2, 3, 200)] {
        ensemble.set_round_trip(one, other, Duration::from_millis(millis));
    }
    ensemble.start_all();
    ensemble.wait_until_recovered();

    let leader = ensemble.wait_for_leader();
    let mut writer = Session::open(&[ensemble.address(leader)], TIMEOUT_MS).unwrap();
    assert_eq!(writer.call_until_answered(&Op::set_data("/", b"first", -1)).unwrap().err, 0);

    ensemble.kill(leader);
    ensemble.wait_until_serving();
    let mut client = Session::open(&[ensemble.address(ensemble.wait_for_leader())], TIMEOUT_MS).unwrap();
    assert_eq!(read_root(&mut client), b"first");
    assert_eq!(client.call_until_answered(&Op::set_data("/", b"second", -1)).unwrap().err, 0);
}

#[test]
fn distant_observer_serves_reads() {
    let mut ensemble =
        Ensemble::prepare(&EnsembleOptions::members(3).with_reference_observer().with_relays());
    let observer = ensemble.reference_observer().unwrap();
    for id in ensemble.ids() {
        ensemble.set_round_trip(id, observer, Duration::from_millis(300));
    }
    for id in ensemble.ids().chain([observer]) {
        ensemble.start_member(id);
    }
    ensemble.wait_until_serving();

    let mut writer = Session::open(&[ensemble.address(1)], TIMEOUT_MS).unwrap();
    assert_eq!(writer.call_until_answered(&Op::set_data("/", b"written", -1)).unwrap().err, 0);

    let mut reader = Session::open(&[ensemble.address(observer)], TIMEOUT_MS).unwrap();
    assert_eq!(reader.call_until_answered(&Op::sync("/")).unwrap().err, 0);
    // The observer answers reads without contacting another member.
    ensemble.isolate(observer);
    assert_eq!(read_root(&mut reader), b"written");
}

fn read_root(session: &mut Session) -> Vec<u8> {
    let (data, _) = session.call_until_answered(&Op::get_data("/", false)).unwrap().data();
    data.unwrap_or_default().to_vec()
}
