//! Follows the advice for a member that lacks memory, or whose disk is full, slow or stalled.

use std::time::Duration;

use harness::codes::SYSTEM_ERROR;
use harness::disk_faults::DiskFault;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op};

use super::{assert_repaired, move_away, options, start, wait_for_status};
use crate::copies::create;

const ALL: [usize; 3] = [1, 2, 3];
const LOG_DISK: &str = "/data/log/";

fn create_large(number: usize) -> Op {
    Op::create(&format!("/kept/{number}"), &vec![7; 100_000], PERSISTENT)
}

/// Starts members with 4 MiB of memory, and fills it. Returns the number of znodes that fit.
fn fill_memory(members: usize) -> (Ensemble, usize) {
    let ensemble = start(&options(members).with_config_line("corral.memoryMaxMiB=4"));
    let mut client = ensemble.open(1);
    let is_rejected = |number: &usize| client.call(&create_large(*number)).err == SYSTEM_ERROR;
    let znodes = (0..100).find(is_rejected).unwrap();
    (ensemble, znodes)
}

#[test]
fn writes_are_accepted_again_after_znodes_are_deleted() {
    let (server, znodes) = fill_memory(1);
    wait_for_status(&server, 1, &["of its memory limit", "Delete "]);

    let mut client = server.open(1);
    (0..znodes / 2)
        .for_each(|number| assert_eq!(client.call(&Op::delete(&format!("/kept/{number}"))).err, 0));

    assert_eq!(client.call(&create_large(znodes)).err, 0);
    server.wait_for_line(1, &["memory usage below"]);
}

#[test]
fn writes_are_accepted_again_after_the_memory_limit_is_raised() {
    let (mut ensemble, znodes) = fill_memory(3);
    wait_for_status(&ensemble, 1, &["of its memory limit", "raise `corral.memoryMaxMiB`"]);

    for id in ALL {
        ensemble.restart_with(id, "corral.memoryMaxMiB=16");
        ensemble.wait_until_serving();
    }

    assert_eq!(ensemble.open(1).call(&create_large(znodes)).err, 0);
    assert_repaired(&ensemble, &ALL, &["kept"]);
}

#[test]
fn watches_fit_after_the_memory_limit_is_raised() {
    let mut server = start(&options(1).with_config_line("corral.memoryMaxMiB=4"));
    let watches_fit = |server: &Ensemble| {
        let mut client = server.open(1);
        let watch = |number| Op::exists(&format!("/{number}{}", "x".repeat(9_000)), true);
        (0..1_500).all(|number| client.send(&watch(number)).and_then(|_| client.receive()).is_ok())
    };
    assert!(!watches_fit(&server));
    wait_for_status(&server, 1, &["its largest watcher", "raise `corral.memoryMaxMiB`"]);

    server.restart_with(1, "corral.memoryMaxMiB=64");
    server.wait_until_serving();

    assert!(watches_fit(&server));
}

/// Gives a follower this fault until the status has these parts. It must then recover without a
/// restart.
#[track_caller]
fn check_disk_fault(fault: DiskFault, parts: &[&str]) {
    let ensemble = start(&options(3).with_disk_faults().with_slow_elections());
    let leader = ensemble.wait_for_leader();
    let follower = ensemble.follower();
    ensemble.set_disk_fault(follower, Some((fault, LOG_DISK)));
    create(&ensemble, leader, "/missed");
    wait_for_status(&ensemble, leader, parts);

    ensemble.set_disk_fault(follower, None);

    assert_repaired(&ensemble, &ALL, &["kept", "missed"]);
}

#[test]
fn member_continues_once_its_full_disk_is_enlarged() {
    check_disk_fault(DiskFault::NoSpace, &["is waiting for disk space", "nlarge the disk"]);
}

#[test]
fn member_continues_once_its_stalled_disk_responds() {
    check_disk_fault(DiskFault::Hang, &["has a stalled disk", "Check that disk"]);
}

#[test]
fn log_moves_from_a_slow_disk_to_a_fast_one() {
    let mut server = start(&options(1).with_disk_faults());
    server.set_disk_fault(1, Some((DiskFault::SlowSync(Duration::from_millis(300)), LOG_DISK)));
    (0..6).for_each(|number| _ = create(&server, 1, &format!("/kept/{number}")));
    wait_for_status(&server, 1, &["has a slow disk", "`dataLogDir`"]);

    server.stop(1);
    move_away(&server, 1, &["log"]);
    server.append_config_line(1, &format!("dataLogDir={}", server.directory(1).join("away").display()));
    server.start_all();

    assert_repaired(&server, &[1], &["kept"]);
}

#[test]
fn audit_log_continues_once_its_disk_responds() {
    let server = start(&options(1).with_disk_faults().with_config_line("audit.enable=true"));
    server.set_disk_fault(1, Some((DiskFault::Hang, "zookeeper_audit.log")));
    create(&server, 1, "/kept/audited");
    wait_for_status(&server, 1, &["cannot write its audit log", "Check the disk of the audit log"]);

    server.set_disk_fault(1, None);

    assert_repaired(&server, &[1], &["kept"]);
    // The member is healthy once the blocked line is written, and the next one follows.
    let file = server.directory(1).join("data/zookeeper_audit.log");
    harness::wait::until("the line was written", || {
        std::fs::read_to_string(&file).unwrap().contains("/kept/audited").then_some(())
    });
}
