//! Checks partial failures: a member's Raft thread is blocked, or its network works only in part.
//!
//! Such a member is neither healthy nor dead. It may still send heartbeats, for example, while its
//! entries are lost.
//!
//! Some scenarios check *confirmations*. Each member regularly reports its active sessions to the
//! leader, whose answer confirms that they will not expire yet. A member may answer its clients
//! only while its last confirmation is recent.

use std::sync::Arc;
use std::time::Duration;

use runtime::injected_bugs::Bug;
use tokio::time::sleep;

use super::steps::{
    all_serve, commits_within, connect, ensemble, fill_log, others, propose_create, start_at_newest_level,
    start_voters, status, with_defaults,
};
use crate::simulation::lasting_faults::LastingFault;
use crate::simulation::run::runtime;

scenarios![
    leader_that_cannot_work_is_replaced_in_time,
    new_leader_on_a_slow_link_does_not_send_its_log_again,
    follower_that_does_not_serve_lets_its_confirmation_age,
    follower_that_cannot_forward_stops_serving_after_the_sync_limit,
    observer_that_is_farther_away_than_a_tick_is_confirmed,
    leader_that_nobody_can_call_does_not_return,
    right_to_serve_ends_without_a_quorum_also_after_a_slow_start
];

/// After a fault on one member, the clients of the others must be able to write within this time.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Injects `fault` into the leader. Returns whether the other members commit within `PAUSE_MAX`.
async fn others_write(bug: Option<Bug>, fault: LastingFault) -> bool {
    let cluster = with_defaults(bug, 3);
    let leader = start_voters(&cluster).await;
    fault.inject(&cluster, leader);
    commits_within(&cluster, &<[u64; 2]>::from(others(leader)), PAUSE_MAX).await
}

/// The leader keeps running, but a partial failure keeps it from working. The other members must
/// commit again within `PAUSE_MAX`.
fn leader_that_cannot_work_is_replaced_in_time() {
    use LastingFault::{BlockedRaft, ClosedInbound, ClosedOutbound, Isolated, LargeMessagesLost};

    for fault in [BlockedRaft, ClosedInbound, ClosedOutbound, Isolated, LargeMessagesLost] {
        assert!(runtime().block_on(others_write(None, fault)), "{fault:?}");
    }

    assert!(!runtime().block_on(others_write(Some(Bug::NoHandover), ClosedInbound)));
}

/// The leader crashes while the log has 2 MB and the links carry only 20 kB per second. The others
/// must commit within `PAUSE_MAX`, which is impossible if the new leader resends its log.
fn new_leader_on_a_slow_link_does_not_send_its_log_again() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let leader = start_voters(&cluster).await;
        fill_log(&cluster, leader, 200).await;
        all_serve(&cluster, &[1, 2, 3]).await;

        LastingFault::SlowLinks(20_000).inject(&cluster, leader);
        cluster.crash(leader);
        assert!(commits_within(&cluster, &<[u64; 2]>::from(others(leader)), PAUSE_MAX).await);
    });
}

/// Nobody can connect to a follower, so it stops serving. It can still reach the leader, which
/// answers its session reports. Those answers must not count as a confirmation of its sessions.
fn follower_that_does_not_serve_lets_its_confirmation_age() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let (victim, healthy) = others(start_voters(&cluster).await);

        LastingFault::ClosedInbound.inject(&cluster, victim);
        sleep(PAUSE_MAX).await;

        let age = |member| cluster.running(member).unwrap().consensus.sessions_confirmed_at().elapsed();
        assert!(age(victim) > PAUSE_MAX / 2 && age(healthy) < PAUSE_MAX / 10);
    });
}

/// A follower cannot forward a large write, while its small heartbeats and session reports still
/// pass. It must disconnect its clients after `syncLimit`, and not before.
fn follower_that_cannot_forward_stops_serving_after_the_sync_limit() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let leader = start_voters(&cluster).await;
        let (victim, healthy) = others(leader);
        let mut client = connect(&cluster, victim).await;

        // The follower keeps serving until just before the limit.
        cluster.network.stall_large_messages([(victim, leader)]);
        propose_create(&mut client, &"/long".repeat(100));
        sleep(cluster.sync_limit * 9 / 10).await;
        assert_eq!(status(&cluster, victim).obstacle(), None);

        // Just after the limit it gives up, and the others are unaffected.
        sleep(cluster.sync_limit / 5).await;
        assert!(status(&cluster, victim).must_disconnect_clients(), "{:?}", status(&cluster, victim));
        all_serve(&cluster, &[leader, healthy]).await;

        // It serves again when the link recovers.
        cluster.network.stall_large_messages([]);
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}

/// An observer's round trip is longer than a tick, so the leader considers it absent between any
/// two of its session reports. Its sessions must be confirmed regularly all the same.
fn observer_that_is_farther_away_than_a_tick_is_confirmed() {
    runtime().block_on(async {
        let round_trip = Duration::from_millis(250);
        let mut cluster = ensemble(None, 3, 1);
        Arc::get_mut(&mut cluster).unwrap().tick = Duration::from_millis(200);
        (1..=3).for_each(|voter| cluster.network.set_round_trip(voter, 4, round_trip));
        start_at_newest_level(&cluster).await;

        let observer = connect(&cluster, 4).await.running.consensus;
        for _ in 0..50 {
            sleep(Duration::from_millis(100)).await;
            assert!(observer.sessions_confirmed_at().elapsed() < 4 * round_trip);
        }
    });
}

/// A leader that nobody can connect to hands over its leadership. It can still reach all voters and
/// would win an election, so it must not start one.
fn leader_that_nobody_can_call_does_not_return() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let leader = start_voters(&cluster).await;

        LastingFault::ClosedInbound.inject(&cluster, leader);
        sleep(PAUSE_MAX).await;
        let after_handover = status(&cluster, others(leader).0);
        assert!(after_handover.leader.is_some_and(|id| id.get() != leader), "{after_handover:?}");

        sleep(Duration::from_secs(60)).await;
        assert_eq!(status(&cluster, others(leader).0).term, after_handover.term);
    });
}

/// Whether a leader whose disk was once slow stops confirming sessions when it is isolated or
/// blocked.
async fn confirmation_ages(fault: LastingFault) -> bool {
    let cluster = with_defaults(None, 3);
    (1..=3).for_each(|member| cluster.set_disk_latency(member, 1_000..1_001, 0..1));
    let leader = start_voters(&cluster).await;

    (1..=3).for_each(|member| cluster.set_disk_latency(member, 0..1, 0..1));
    fault.inject(&cluster, leader);
    sleep(Duration::from_secs(1)).await;

    // By now, no later leader can have expired a session, even with the shortest timeout of one
    // second.
    cluster.running(leader).unwrap().consensus.sessions_confirmed_at().elapsed() > Duration::from_millis(500)
}

/// An ensemble starts with very slow disks, which then become fast. When its leader is isolated or
/// blocked, the earlier slowness must not extend the time for which it confirms sessions.
fn right_to_serve_ends_without_a_quorum_also_after_a_slow_start() {
    for fault in [LastingFault::Isolated, LastingFault::BlockedRaft] {
        assert!(runtime().block_on(confirmation_ages(fault)), "{fault:?}");
    }
}
