//! Tests which members enter read-only mode when they start without the others.

use std::time::Duration;

use harness::connection::ConnectRequest;
use harness::{Connection, Ensemble, Op, run_corral};
use proto::limits::READ_ONLY_MODE_DELAY;

use super::{TIMEOUT_MS, connect, create, eventually, options, start};

const MEMBER: usize = 3;

fn read_only_request() -> ConnectRequest {
    ConnectRequest { read_only: Some(true), ..ConnectRequest::new(TIMEOUT_MS) }
}

/// Starts an ensemble with read-only mode and the znode `/data`.
fn start_ensemble() -> Ensemble {
    let ensemble = start(Ensemble::prepare(&options(3).with_config_line("readonlymode.enabled=true")));
    create(&ensemble, MEMBER, "/data");
    ensemble
}

#[test]
fn member_with_a_new_disk_serves_no_reads() {
    let mut ensemble = start_ensemble();
    ensemble.kill_all();
    ensemble.clear_data(MEMBER);

    let address = ensemble.address(MEMBER);
    for start in ["first", "second"] {
        ensemble.start_member(MEMBER);
        eventually("the member ran", || ensemble.four_letter(MEMBER, "ruok").ok());
        std::thread::sleep(READ_ONLY_MODE_DELAY + Duration::from_millis(500));

        let session = Connection::try_connect(address, &read_only_request(), Duration::from_millis(500));
        assert!(session.is_err(), "the member opened a session after its {start} start");
        assert_eq!(ensemble.four_letter(MEMBER, "isro").unwrap(), "null", "{start} start");
        let health = run_corral(&["health", &address.to_string()]);
        assert!(!health.status.success(), "{start} start: {health:?}");
        ensemble.stop(MEMBER);
    }
}

/// Restarts the member without the others, and reads `/data` from it.
fn check_serves_reads_alone(mut ensemble: Ensemble) {
    // A member stores the commit index only together with the next entry.
    create(&ensemble, MEMBER, "/next");
    ensemble.kill_all();
    ensemble.start_member(MEMBER);

    let (mut client, response) = connect(ensemble.address(MEMBER), &read_only_request());
    assert_eq!(response.read_only, Some(true));
    client.succeed(&Op::exists("/data", false));
}

#[test]
fn member_with_its_data_serves_reads_after_a_restart_without_the_others() {
    check_serves_reads_alone(start_ensemble());
}

#[test]
fn member_with_a_new_disk_serves_reads_once_it_has_been_in_sync() {
    let mut ensemble = start_ensemble();
    ensemble.kill(MEMBER);
    ensemble.clear_data(MEMBER);
    ensemble.start_member(MEMBER);
    ensemble.wait_until_recovered();
    check_serves_reads_alone(ensemble);
}
