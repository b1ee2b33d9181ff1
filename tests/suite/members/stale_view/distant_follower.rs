//! Tests a distant follower that is cut off while its clients hold ephemeral znodes.
//!
//! The majority expires their sessions. The follower must disconnect each client before that, or
//! the client would believe that it still holds its lock.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use harness::codes::NO_NODE;
use harness::connection::ConnectRequest;
use harness::op::flags::EPHEMERAL;
use harness::{Connection, Ensemble, EnsembleOptions, Op};

use super::{connect, eventually, open, options, start};

/// The leader rounds deadlines up to a tick. A long tick would often hide a late disconnect.
const TICK_MS: u64 = 250;

/// The shortest session timeout that the usual `tickTime` allows.
const SESSION_TIMEOUT_MS: i32 = 4_000;

/// Client libraries ping after a third of the session timeout.
const PING_INTERVAL: Duration = Duration::from_millis(1_333);

/// The clients ping at different times, so that the partition starts just before one of the pings.
const CLIENTS: u32 = 12;

/// The distant member.
const FOLLOWER: usize = 3;

/// Holds an ephemeral znode until the follower disconnects the client, or until the znode is gone
/// at the majority. Returns whether the follower still answered a ping after that.
fn outlives_its_znode(holder: &mut Connection, majority: &mut Connection, path: &str) -> bool {
    let mut next_ping = Instant::now() + PING_INTERVAL;
    eventually("the client was disconnected or its znode was deleted", || {
        let is_gone = majority.try_call(&Op::exists(path, false)).is_some_and(|reply| reply.err == NO_NODE);
        if !is_gone && Instant::now() < next_ping {
            return None;
        }
        next_ping += PING_INTERVAL;
        let is_connected = holder.try_call(&Op::ping()).is_some();
        (is_gone || !is_connected).then_some(is_connected)
    })
}

/// Starts two near members, one of which leads, and a distant follower.
fn start_ensemble(round_trip: Duration) -> Ensemble {
    let options =
        EnsembleOptions { tick_ms: TICK_MS, config_lines: Vec::new(), ..options(3).with_quick_timers() };
    let options = options.with_config_line(&format!("minSessionTimeout={SESSION_TIMEOUT_MS}"));
    let ensemble = Ensemble::prepare(&options.with_relays());

    // Set the latency before the start, because members remember their shortest round trip for a
    // while.
    for other in ensemble.others(FOLLOWER) {
        ensemble.set_round_trip(FOLLOWER, other, round_trip);
    }

    let mut ensemble = start(ensemble);
    if ensemble.wait_for_leader() == FOLLOWER {
        ensemble.isolate(FOLLOWER);
        eventually("a near member led", || ensemble.leader().filter(|leader| *leader != FOLLOWER));
        ensemble.heal_network();
        ensemble.wait_until_serving();
    }
    ensemble
}

#[test]
fn follower_at_400_ms_disconnects_its_clients_before_their_ephemeral_znodes_go() {
    let ensemble = start_ensemble(Duration::from_millis(400));
    let leader = ensemble.wait_for_leader();
    let holding = AtomicUsize::new(0);

    // Returns whether the client outlived its znode, or `None` if it could not create one.
    let client = |number: u32| {
        let path = format!("/lock-{number}");
        let (mut majority, _) = open(&ensemble, leader);
        sleep(PING_INTERVAL * number / CLIENTS);
        let (mut holder, _) = connect(ensemble.address(FOLLOWER), &ConnectRequest::new(SESSION_TIMEOUT_MS));

        // The sync makes sure that a missing znode is a deleted one.
        let holds = holder.try_call(&Op::create(&path, b"", EPHEMERAL)).is_some_and(|reply| reply.err == 0)
            && majority.try_call(&Op::sync("/")).is_some();
        holding.fetch_add(1, Ordering::SeqCst);
        holds.then(|| outlives_its_znode(&mut holder, &mut majority, &path))
    };

    let are_late: Vec<bool> = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || client(number))).collect();
        eventually("all clients had their znodes", || {
            (holding.load(Ordering::SeqCst) == clients.len()).then_some(())
        });
        sleep(PING_INTERVAL);
        ensemble.isolate(FOLLOWER);
        clients.into_iter().filter_map(|client| client.join().unwrap()).collect()
    });

    assert!(are_late.len() > CLIENTS as usize / 2, "only {} clients have held a znode", are_late.len());
    assert!(
        !are_late.contains(&true),
        "clients were still connected after their ephemeral znodes were deleted"
    );
}
