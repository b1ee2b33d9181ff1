//! Tests the log output of members that fail, stall and recover.

use std::thread::sleep;
use std::time::Duration;

use harness::disk_faults::DiskFault;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op};

use super::{create, open, options, start};

/// Longer than the election timeouts and the keep-alive timeout.
const STALL_TIME: Duration = Duration::from_secs(4);

/// Text that must not be logged. `ERROR` is reserved for a member that stops or runs without one of
/// its parts. The others are library internals and Rust's debug format, which tell an operator
/// nothing.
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

#[test]
fn logs_say_who_leads_and_why() {
    let mut ensemble = start(Ensemble::prepare(&options(3)));
    for (is_killed, cause) in [(true, "the previous leader, member #,"), (false, "leader # transferred")] {
        let old = ensemble.wait_for_leader();
        let survivors = ensemble.others(old);
        let logged_before: Vec<usize> = survivors.iter().map(|id| ensemble.log(*id).len()).collect();

        if is_killed {
            ensemble.kill(old);
        } else {
            _ = ensemble.stop(old);
        }

        let new = ensemble.wait_for_leader();
        let cause = format!("cause=\"{}", cause.replace('#', &old.to_string()));
        let mut has_cause = false;
        for (id, logged_before) in survivors.into_iter().zip(logged_before) {
            let role = if id == new { "this member leads" } else { "this member follows a leader" };
            ensemble.wait_for_line(id, &[role, &format!("leader={new} term="), "without_leader_ms="]);
            has_cause |= ensemble.log(id)[logged_before..].contains(&cause);
        }
        assert!(has_cause, "no member has logged {cause}");

        ensemble.start_and_wait(old);
        ensemble.wait_for_line(old, &["Corral starts", &format!("member={old} version="), "voters=\"1="]);
        ensemble.wait_for_line(old, &["serving clients after_ms="]);
    }
}
