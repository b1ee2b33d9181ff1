//! Tests ensembles whose clocks were ahead and have been corrected.

use std::time::UNIX_EPOCH;

use harness::codes::NO_NODE;
use harness::op::flags::SEQUENTIAL;
use harness::{Connection, Ensemble, Op};

use super::{eventually, open, options, start};

const MINUTE_MS: i64 = 60_000;

/// Starts members whose clocks are ahead, and lets them write with that time.
fn start_ahead(members: usize, minutes: i64) -> Ensemble {
    let options =
        options(members).with_clock_shifts().with_config_line("znode.container.checkIntervalMs=200");
    let ensemble = Ensemble::prepare(&options);
    for id in ensemble.ids() {
        ensemble.shift_clock(id, minutes * MINUTE_MS);
    }

    let ensemble = start(ensemble);
    let ahead_ms = time_error_ms(&mut open(&ensemble, 1).0);
    assert!(ahead_ms > (minutes - 1) * MINUTE_MS, "the clock is only {ahead_ms} ms ahead");
    ensemble
}

/// Creates a znode, and returns by how much its time is ahead of the real time.
fn time_error_ms(client: &mut Connection) -> i64 {
    let (_, stat) = client.call(&Op::create2("/time-", b"", SEQUENTIAL)).path_and_stat();
    stat.ctime - i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap()
}

#[track_caller]
fn check_time_is_right(ensemble: &Ensemble) {
    let (mut client, _) = open(ensemble, 1);
    eventually("a new znode had the right time", || (time_error_ms(&mut client).abs() < 5_000).then_some(()));

    client.succeed(&Op::create_ttl("/lease", b"", 500));
    eventually("the TTL znode expired", || {
        (client.call(&Op::exists("/lease", false)).err == NO_NODE).then_some(())
    });
}

/// Corrects the clock of each member while it is stopped.
fn correct_with_restarts(ensemble: &mut Ensemble) {
    for id in ensemble.ids() {
        ensemble.stop(id);
        ensemble.shift_clock(id, 0);
        ensemble.start_and_wait(id);
    }
}

#[test]
fn znode_times_follow_a_clock_that_is_set_back_with_a_restart() {
    let mut ensemble = start_ahead(1, 30);
    correct_with_restarts(&mut ensemble);
    check_time_is_right(&ensemble);
}

#[test]
fn znode_times_follow_a_clock_that_is_set_back_without_a_restart() {
    let ensemble = start_ahead(1, 30);
    ensemble.shift_clock(1, 0);
    check_time_is_right(&ensemble);
}

#[test]
fn znode_times_follow_three_clocks_that_are_set_back_in_a_rolling_restart() {
    let mut ensemble = start_ahead(3, 10);
    correct_with_restarts(&mut ensemble);
    check_time_is_right(&ensemble);
}
