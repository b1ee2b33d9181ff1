//! Tests which members count as in sync, for a probe, a rolling restart and a quorum.

use std::time::Duration;

use harness::disk_faults::DiskFault;
use harness::full_history::churn;
use harness::{Ensemble, EnsembleOptions, Load, wait};

use super::{create, exists, is_healthy};

#[test]
fn only_a_silent_voter_blocks_a_rolling_restart() {
    let mut options = EnsembleOptions::members(4).with_slow_elections();
    options.observers = 1;
    let mut ensemble = Ensemble::start(&options);
    ensemble.wait_until_recovered();

    ensemble.pause(4);
    for id in 1..=3 {
        let passed = wait::until("the machine did not stall", || {
            harness::unless_stalled(|| is_healthy(&ensemble, id, "--in-sync=all"))
        });
        assert!(passed, "member {id}");
    }

    let leader = ensemble.wait_for_leader();
    ensemble.pause(leader % 3 + 1);
    assert!(!is_healthy(&ensemble, leader, "--in-sync=all"));
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn slow_disk_in_the_only_quorum_leaves_its_members_ready() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_disk_faults().with_slow_elections());
    ensemble.wait_until_recovered();
    let leader = ensemble.wait_for_leader();
    let slow = ensemble.follower();
    ensemble.stop(6 - leader - slow);
    let load = Load::start(&[ensemble.address(leader)], 4);

    ensemble.set_disk_fault(slow, Some((DiskFault::SlowSync(Duration::from_millis(2_200)), "log")));
    load.wait_for_progress(1);
    let end = load.acknowledged() + 4;
    while load.acknowledged() < end {
        assert_eq!([leader, slow].map(|id| is_healthy(&ensemble, id, "--in-sync=own")), [true; 2]);
    }
    ensemble.set_disk_fault(slow, None);
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn returning_follower_is_counted_only_once_it_has_applied_the_log() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_slow_elections());
    let leader = ensemble.wait_for_leader();
    let behind = ensemble.others(leader)[1];
    create(&ensemble, leader, "/busy");
    // Otherwise the 1 below could be the stopped member, whose silence is not noticed yet.
    ensemble.wait_for_metric(leader, "synced_followers", 2);
    ensemble.stop(behind);
    ensemble.wait_for_metric(leader, "synced_followers", 1);
    churn(ensemble.address(leader), 300);

    // The replay lasts much longer than the transfer of its entries.
    ensemble.start_member(behind);
    ensemble.wait_for_metric(leader, "synced_followers", 2);
    assert!(is_healthy(&ensemble, behind, "--in-sync=own"));
}

#[test]
fn member_that_has_missed_more_than_a_snapshot_costs_receives_one() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_slow_elections());
    ensemble.wait_until_recovered();
    let leader = ensemble.wait_for_leader();
    let absent = ensemble.follower();
    create(&ensemble, leader, "/value");
    ensemble.stop(absent);

    // Far fewer entries and bytes than `corral.logKeep` and `corral.logMaxMiB` allow.
    let mut writer = ensemble.open(leader);
    for _ in 0..40 {
        assert_eq!(writer.call(&harness::Op::set_data("/value", &vec![7; 500_000], -1)).err, 0);
    }
    ensemble.wait_for_metric_in(leader, "corral_log_purged", 20..);

    ensemble.kill(6 - leader - absent);
    ensemble.start_and_wait(absent);
    create(&ensemble, leader, "/after");
    assert!(exists(&ensemble, absent, "/value"));
    ensemble.wait_for_line(absent, &["the state was replaced by a snapshot"]);
}
