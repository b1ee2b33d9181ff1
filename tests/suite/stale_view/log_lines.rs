//! Tests the log output of members that stall and recover.

use std::thread::sleep;
use std::time::Duration;

use harness::disk_faults::DiskFault;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op};

use crate::{create, open, options, start};

/// Longer than the election timeouts and the keep-alive timeout.
const STALL_TIME: Duration = Duration::from_secs(4);

/// `ERROR` means that a member stops or runs without a part. The others are internals of libraries
/// and Rust's debug format, which tell an operator nothing.
const FORBIDDEN: [&str; 3] = ["ERROR", "task{", "Some("];

/// Checks that all members accept writes again, and that their logs are fit for operators.
#[track_caller]
fn check_recovery(ensemble: &Ensemble) {
    for id in ensemble.ids() {
        create(ensemble, id, &format!("/after-{id}"));
    }
    let logs: String = ensemble.ids().map(|id| ensemble.log(id)).collect();
    for text in FORBIDDEN {
        let lines: Vec<&str> = logs.lines().filter(|line| line.contains(text)).collect();
        assert!(lines.is_empty(), "{} lines contain `{text}`, such as:\n{}", lines.len(), lines[0]);
    }
}

#[test]
fn stalled_disks_log_no_errors() {
    let ensemble = start(Ensemble::prepare(&options(3).with_disk_faults()));
    let (mut writer, _) = open(&ensemble, 1);
    for id in ensemble.ids() {
        ensemble.set_disk_fault(id, Some((DiskFault::SlowSync(STALL_TIME), "/data/")));
    }
    writer.send(&Op::create("/during", b"", PERSISTENT)).unwrap();
    sleep(STALL_TIME);
    for id in ensemble.ids() {
        ensemble.set_disk_fault(id, None);
    }
    check_recovery(&ensemble);
}

#[test]
fn frozen_members_log_no_errors() {
    let mut ensemble = start(Ensemble::prepare(&options(3)));
    // The third member is left without a quorum, and holds elections in vain.
    let frozen = [ensemble.wait_for_leader(), ensemble.follower()];
    for id in frozen {
        ensemble.pause(id);
    }
    sleep(STALL_TIME);
    for id in frozen {
        ensemble.resume(id);
    }
    check_recovery(&ensemble);
}
