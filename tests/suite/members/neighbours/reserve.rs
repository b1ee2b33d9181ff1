//! Tests that the client which fills the memory is stopped, while others can use the reserve.
//!
//! The *reserve* is memory above the limit, for clients that have added little. Each of them gets
//! a *share* of it, so that locks keep working while another client leaks znodes. See "Shared
//! ensembles" in `docs/reference/sizing.md`.

use std::net::Ipv4Addr;
use std::time::Duration;

use harness::codes::SYSTEM_ERROR;
use harness::connection::ConnectRequest;
use harness::op::flags::{EPHEMERAL, SEQUENTIAL};
use harness::tree::pipeline;
use harness::{Connection, Ensemble, EnsembleOptions, Op};

use super::{create, start, status};

/// The memory limit. A writer's share of the reserve is 1/640 of it, and that of an address or a
/// subtree is 1/40.
const LIMIT_BYTES: usize = 8 << 20;

/// Opens a session on member `id` from the address `127.0.0.<host>`.
fn open_from(ensemble: &Ensemble, id: usize, host: u8) -> Connection {
    let mut client = Connection::dial_from(Ipv4Addr::new(127, 0, 0, host), ensemble.address(id)).unwrap();
    client.handshake(&ConnectRequest::new(600_000)).unwrap();
    client
}

/// Creates ever smaller children until all are rejected. Returns the total size of their data.
fn leak(client: &mut Connection, parent: &str) -> usize {
    let mut leaked = 0;
    for bytes in [50_000, 1_000, 0] {
        let burst = vec![Op::create(&format!("{parent}/"), &vec![7; bytes], SEQUENTIAL); 8];
        let is_stopped = (0..200).any(|_| {
            let replies = pipeline(client, &burst).unwrap();
            leaked += bytes * replies.iter().filter(|reply| reply.err == 0).count();
            replies.iter().all(|reply| reply.err == SYSTEM_ERROR)
        });
        assert!(is_stopped, "{parent}");
    }
    leaked
}

/// Starts members whose memory the client at `127.0.0.2` has filled below `/apps/leaky`.
fn start_full(members: usize) -> Ensemble {
    let ensemble = start(members, "corral.memoryMaxMiB=8");
    ensemble.open(1).succeed_all(["/apps", "/apps/leaky", "/apps/good", "/other", "/third"].map(create));
    assert!(leak(&mut open_from(&ensemble, 1, 2), "/apps/leaky") > LIMIT_BYTES * 9 / 10);
    ensemble
}

fn lock(parent: &str) -> Op {
    Op::create(&format!("{parent}/lock-"), &[7; 500], EPHEMERAL | SEQUENTIAL)
}

#[test]
fn others_take_locks_for_ever_and_the_leak_stays_stopped_in_a_new_session_and_under_a_new_leader() {
    let mut ensemble = start_full(3);
    let leader = ensemble.wait_for_leader();
    let id = ensemble.follower();

    // Together these locks take several shares, but each one is released with its session.
    for _ in 0..50 {
        open_from(&ensemble, id, 3).succeed_all([lock("/apps/good"), Op::close_session()]);
    }

    ensemble.kill(leader);
    ensemble.wait_for_leader();

    let mut leaky = open_from(&ensemble, id, 2);
    let mixed = pipeline(&mut leaky, &["/apps/leaky", "/other", "/apps/leaky", "/other"].map(lock)).unwrap();
    assert_eq!(Vec::from_iter(mixed.iter().map(|reply| reply.err)), [SYSTEM_ERROR, 0, SYSTEM_ERROR, 0]);
    open_from(&ensemble, id, 3).succeed_all([lock("/apps/good"), Op::set_data("/apps/good", b"green", -1)]);

    let status = status(&ensemble, id);
    assert!(
        status.contains("/apps/leaky has grown most") && status.contains("quota set '/apps/leaky'"),
        "{status}"
    );
}

#[test]
fn new_session_at_a_distant_follower_uses_the_reserve_at_once() {
    let options = EnsembleOptions::members(3).with_relays().with_config_line("corral.memoryMaxMiB=8");
    let ensemble = Ensemble::start(&options);
    ensemble.open(1).succeed_all(["/leaky", "/good"].map(create));
    leak(&mut open_from(&ensemble, 1, 2), "/leaky");

    // The follower's next write overtakes the acknowledgements of its session.
    let leader = ensemble.wait_for_leader();
    let follower = ensemble.follower();
    for other in ensemble.others(leader) {
        ensemble.relay(leader, other).unwrap().set_round_trip(Duration::from_millis(40));
    }
    for _ in 0..3 {
        open_from(&ensemble, follower, 3).succeed_all([lock("/good"), Op::close_session()]);
    }
}

#[test]
fn status_reports_no_rejections_once_the_leak_is_deleted() {
    let ensemble = start_full(1);
    let mut client = open_from(&ensemble, 1, 2);
    harness::wait::until("the rejections were reported", || {
        leak(&mut client, "/apps/leaky");
        status(&ensemble, 1).contains("writes are rejected").then_some(())
    });

    let removed = harness::run_corral(&["rm", "-r", "/apps/leaky", "--server", &ensemble.connect_string()]);
    assert!(removed.status.success(), "{removed:?}");
    let status = status(&ensemble, 1);
    assert!(!status.contains("rejected") && !status.contains("has grown"), "{status}");
}

#[test]
fn second_leak_gets_one_share_and_a_whole_fleet_only_a_part_of_the_reserve() {
    let ensemble = start_full(1);
    let leaked = Vec::from_iter((3..30).map(|host| leak(&mut open_from(&ensemble, 1, host), "/other")));
    assert!((1..=LIMIT_BYTES / 640).contains(&leaked[0]), "{leaked:?}");
    assert!(leaked.iter().sum::<usize>() <= LIMIT_BYTES / 40 && leaked.ends_with(&[0]), "{leaked:?}");
    open_from(&ensemble, 1, 99).succeed_all([lock("/third")]);
}

#[test]
fn bytes_that_one_client_adds_and_another_removes_return_to_the_first() {
    let ensemble = start_full(1);
    let [mut first, mut second] = [3, 4].map(|host| open_from(&ensemble, 1, host));

    for _ in 0..200 {
        // The first child makes its parent larger, and the deletion of the last one smaller.
        first.succeed_all([create("/apps/good/first")]);
        second.succeed_all([create("/apps/good/second")]);
        first.succeed_all([Op::delete("/apps/good/first")]);
        second.succeed_all([Op::delete("/apps/good/second")]);
    }

    for _ in 0..200 {
        first.succeed_all([Op::set_data("/apps/good", &[7; 500], -1)]);
        second.succeed_all([Op::set_data("/apps/good", b"", -1)]);
    }
    assert!(leak(&mut first, "/apps/good") <= LIMIT_BYTES / 640);
}
