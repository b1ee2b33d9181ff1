//! Tests members whose disk, log output or network is slow or partly broken, and what they report.

use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use harness::codes::NO_NODE;
use harness::connection::ConnectRequest;
use harness::disk_faults::DiskFault;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::session::Session;
use harness::{Connection, Ensemble, EnsembleOptions, Op, corral_binary, output_text, run_corral, wait};
use rustix::fs::{CWD, FileType, Mode, OFlags};

/// Session timeout that outlasts every fault of these tests.
const TIMEOUT_MS: i32 = 60_000;

const LOG_DISK: &str = "/data/log/";

fn options() -> EnsembleOptions {
    let options = EnsembleOptions::corral(3);
    options.with_admin().with_config_line(&format!("maxSessionTimeout={TIMEOUT_MS}"))
}

/// Writes through these members, retrying until the write is answered.
#[track_caller]
fn write_through(ensemble: &Ensemble, members: &[usize]) {
    let addresses: Vec<_> = members.iter().map(|id| ensemble.address(*id)).collect();
    let mut session = Session::open(&addresses, TIMEOUT_MS).unwrap();
    assert_eq!(session.call_until_answered(&Op::set_data("/", b"", -1)).unwrap().err, 0);
}

/// Waits until a command against this member prints this text.
#[track_caller]
fn wait_for_text(ensemble: &Ensemble, id: usize, command: &[&str], text: &str) {
    wait::for_text(&[text], || ensemble.ask(id, command).to_string());
}

/// Waits until `corral health` mentions the disk, and succeeds or fails as `passes` says.
#[track_caller]
fn wait_until_health_names_the_disk(ensemble: &Ensemble, id: usize, passes: bool) {
    wait::until("the health check named the disk", || {
        let health = run_corral(&["health", &ensemble.address(id).to_string()]);
        (health.status.success() == passes && output_text(&health).contains("disk")).then_some(())
    });
}

/// Starts members whose standard error is a pipe that only the test reads.
fn start_with_pipes(options: &EnsembleOptions) -> (Ensemble, Vec<File>) {
    let mut ensemble = Ensemble::prepare(options);
    let mut pipes = Vec::new();
    for id in ensemble.ids() {
        let script = ensemble.directory(id).join("corral");
        let pipe = ensemble.directory(id).join("pipe");
        rustix::fs::mknodat(CWD, &pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
        pipes.push(rustix::fs::open(&pipe, OFlags::RDWR | OFlags::NONBLOCK, Mode::empty()).unwrap().into());
        let binary = corral_binary().unwrap();
        let text = format!("#!/bin/sh\nexec '{}' \"$@\" 2>'{}'\n", binary.display(), pipe.display());
        fs::write(&script, text).unwrap();
        fs::set_permissions(&script, Permissions::from_mode(0o755)).unwrap();
        ensemble.set_binary(id, Some(script));
    }

    ensemble.start_all();
    ensemble.wait_until_recovered();
    (ensemble, pipes)
}

#[test]
fn leader_with_a_blocked_log_output_goes_on_and_says_so() {
    let (ensemble, pipes) = start_with_pipes(&options().with_slow_elections());
    let leader = ensemble.wait_for_leader();
    let (mut holder, _) = Connection::open(ensemble.address(leader), TIMEOUT_MS);
    holder.succeed(&Op::create("/lock", b"", EPHEMERAL));

    // Fill the pipe, so that the leader's next log line blocks.
    let mut pipe = &pipes[leader - 1];
    while pipe.write(b"\n").is_ok() {}

    // The leader logs the expiry of this session.
    let (mut silent, _) = Connection::open(ensemble.address(leader), 4_000);
    silent.succeed(&Op::create("/silent", b"", EPHEMERAL));
    wait::until("the session expired", || {
        (holder.call(&Op::exists("/silent", false)).err == NO_NODE).then_some(())
    });
    holder.succeed(&Op::set_data("/lock", b"", -1));
    wait_for_text(&ensemble, leader, &["status"], "has a blocked log output");

    // Drain the pipe.
    let mut output = Vec::new();
    wait::until("the line was written", || {
        let _would_block = pipe.read_to_end(&mut output);
        String::from_utf8_lossy(&output).contains("expiring session").then_some(())
    });
    assert_eq!(ensemble.wait_for_leader(), leader);
}

#[test]
fn hung_disk_of_the_leader_is_named_and_another_member_takes_over() {
    let ensemble = Ensemble::start(&options().with_disk_faults());
    let leader = ensemble.wait_for_leader();
    let others = ensemble.others(leader);
    ensemble.set_disk_fault(leader, Some((DiskFault::Hang, LOG_DISK)));
    write_through(&ensemble, &others);

    wait_for_text(&ensemble, others[0], &["status"], &format!("{leader} has a stalled disk"));
    ensemble.wait_for_line(leader, &["WARN", "operation is blocked", "fsync of the log"]);
    wait_until_health_names_the_disk(&ensemble, leader, false);
    wait::until("another member led", || ensemble.leader().filter(|id| *id != leader));
    write_through(&ensemble, &others);

    ensemble.set_disk_fault(leader, None);
    write_through(&ensemble, &[leader]);
    ensemble.wait_for_line(leader, &["blocked operation has completed"]);
}

#[test]
fn writes_that_wait_for_hung_disks_are_explained() {
    let ensemble = Ensemble::start(&options().with_disk_faults());
    let (mut client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);

    for id in ensemble.ids() {
        ensemble.set_disk_fault(id, Some((DiskFault::Hang, LOG_DISK)));
    }
    client.send(&Op::set_data("/", b"", -1)).unwrap();

    let answer = ensemble.wait_for_verdict(1, &["explain", "writes"], "stuck");
    assert!(answer.to_string().contains("an fsync of the log disk has been blocked"), "{answer:#}");
    wait::until("the status said that writes wait", || {
        let text = ensemble.ask(1, &["status"])["text"].to_string();
        (text.contains("so writes are blocked") || text.contains("No leader")).then_some(())
    });
}

#[test]
fn health_check_names_the_hung_disk_of_a_single_server() {
    let server = Ensemble::start(&EnsembleOptions { members: 1, ..options().with_disk_faults() });
    let (mut client, _) = Connection::open(server.address(1), TIMEOUT_MS);

    server.set_disk_fault(1, Some((DiskFault::Hang, LOG_DISK)));
    client.send(&Op::set_data("/", b"", -1)).unwrap();
    wait_until_health_names_the_disk(&server, 1, true);

    server.set_disk_fault(1, None);
    write_through(&server, &[1]);
}

#[test]
fn member_with_a_hung_disk_ends_when_it_is_stopped() {
    let mut server = Ensemble::start(&EnsembleOptions { members: 1, ..options().with_disk_faults() });
    server.set_disk_fault(1, Some((DiskFault::Hang, "/data/state/")));
    write_through(&server, &[1]);
    assert_eq!(server.stop(1).code(), Some(1), "{}", server.log(1));
}

#[test]
fn disks_that_become_slow_still_elect_a_leader() {
    let mut ensemble = Ensemble::start(&options().with_disk_faults());
    for id in ensemble.ids() {
        ensemble.set_disk_fault(id, Some((DiskFault::SlowSync(Duration::from_millis(400)), LOG_DISK)));
    }

    let leader = ensemble.wait_for_leader();
    ensemble.kill(leader);
    write_through(&ensemble, &ensemble.others(leader));
}

#[test]
fn leader_that_nobody_can_call_is_replaced_and_its_links_are_named() {
    let ensemble = Ensemble::start(&options().with_relays());
    let leader = ensemble.wait_for_leader();
    let others = ensemble.others(leader);

    for other in &others {
        ensemble.relay(*other, leader).unwrap().disconnect();
    }

    write_through(&ensemble, &others);
    wait_for_text(&ensemble, others[0], &["status"], &format!("{leader} has a one-way link"));
}

#[test]
fn client_with_a_long_timeout_leaves_an_isolated_member_and_keeps_its_session() {
    // Half of this timeout is longer than the test waits.
    let timeout_ms = 600_000;
    let options = options().with_relays().with_quick_timers();
    let ensemble = Ensemble::start(&options.with_config_line(&format!("maxSessionTimeout={timeout_ms}")));
    let follower = ensemble.follower();
    let (mut client, session) = Connection::open(ensemble.address(follower), timeout_ms);
    assert_eq!(session.timeout_ms, timeout_ms);

    ensemble.isolate(follower);
    client.send(&Op::set_data("/", b"", -1)).unwrap();
    client.expect_disconnect();

    let other = ensemble.address(ensemble.others(follower)[0]);
    assert_eq!(Connection::connect(other, &ConnectRequest::resume(&session, 0)).1.session, session.session);
}

#[test]
fn follower_that_cannot_forward_a_write_disconnects_its_clients_and_says_so() {
    let ensemble = Ensemble::start(&options().with_relays().with_quick_timers());
    let leader = ensemble.wait_for_leader();
    let follower = ensemble.follower();
    let (mut client, _) = Connection::open(ensemble.address(follower), TIMEOUT_MS);

    let relay = ensemble.relay(follower, leader).unwrap();
    relay.stall_large_messages(1_400);
    let data = Vec::from_iter(std::iter::repeat_with(|| fastrand::u8(..)).take(20_000));
    client.send(&Op::create("/large", &data, PERSISTENT)).unwrap();
    client.expect_disconnect();

    let health = run_corral(&["health", &ensemble.address(follower).to_string()]);
    assert!(!health.status.success(), "{}", output_text(&health));
    wait_for_text(&ensemble, leader, &["status"], "is not serving clients");

    relay.restore();
    write_through(&ensemble, &[follower]);
}

#[test]
fn large_write_passes_a_slow_link() {
    let ensemble = Ensemble::start(&options().with_relays().with_slow_elections());
    let leader = ensemble.wait_for_leader();
    for other in ensemble.others(leader) {
        ensemble.relay(leader, other).unwrap().limit_bandwidth(250_000);
    }

    let (mut client, _) = Connection::open(ensemble.address(leader), TIMEOUT_MS);
    let data: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(900_000).collect();
    client.succeed(&Op::create("/large", &data, PERSISTENT));
    write_through(&ensemble, &ensemble.others(leader));
}
