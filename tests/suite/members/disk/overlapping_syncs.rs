//! Tests members with `corral.overlapSyncs`, under a load that keeps several syncs in flight.

use harness::disk_faults::DiskFault;
use harness::load_check::check_load;
use harness::{Ensemble, EnsembleOptions, Load};

use super::start_with_znodes;

/// Writes that every session must complete after each step.
const WRITES_PER_STEP: u64 = 20;

fn start_under_load() -> (Ensemble, Load) {
    let options = EnsembleOptions::members(3)
        .with_disk_faults()
        .with_config_line("corral.overlapSyncs=true")
        .with_config_line("corral.syncDelayMs=5");
    let (ensemble, _) = start_with_znodes(options, 0);
    ensemble.wait_for_line(1, &["syncs of the log overlap"]);
    ensemble.wait_until_recovered();

    let load = Load::start(&ensemble.addresses(), 9);
    load.wait_for_progress(WRITES_PER_STEP);
    (ensemble, load)
}

#[track_caller]
fn check_no_write_is_lost(ensemble: &mut Ensemble, load: &Load) {
    ensemble.wait_until_serving();
    load.wait_for_progress(WRITES_PER_STEP);
    check_load(&ensemble.addresses(), &load.pause());
}

#[test]
fn killed_members_read_their_logs_with_and_without_the_setting() {
    let (mut ensemble, load) = start_under_load();

    for id in ensemble.ids() {
        ensemble.kill(id);
    }
    ensemble.set_config(1, &ensemble.config(1).replace("overlapSyncs=true", "overlapSyncs=false"));
    for id in ensemble.ids() {
        ensemble.start_member(id);
    }

    check_no_write_is_lost(&mut ensemble, &load);
}

#[test]
fn failed_sync_or_write_stops_the_member() {
    for fault in [DiskFault::SyncError, DiskFault::WriteError] {
        let (mut ensemble, load) = start_under_load();

        let failing = ensemble.wait_for_leader();
        ensemble.set_disk_fault(failing, Some((fault, "/data/log/journal-")));
        assert_eq!(ensemble.wait_for_exit(failing).code(), Some(1));
        ensemble.wait_for_line(failing, &["the log cannot be written", "Input/output error"]);

        ensemble.set_disk_fault(failing, None);
        ensemble.start_member(failing);
        check_no_write_is_lost(&mut ensemble, &load);
    }
}

#[test]
fn member_waits_if_a_sync_or_write_finds_the_disk_full() {
    for fault in [DiskFault::NoSpaceAtSync, DiskFault::NoSpace] {
        let (mut ensemble, load) = start_under_load();

        let full = ensemble.follower();
        ensemble.set_disk_fault(full, Some((fault, "/data/log/journal-")));
        ensemble.wait_for_line(full, &["disk full: waiting"]);

        ensemble.set_disk_fault(full, None);
        ensemble.wait_for_line(full, &["disk no longer full"]);
        check_no_write_is_lost(&mut ensemble, &load);
    }
}
