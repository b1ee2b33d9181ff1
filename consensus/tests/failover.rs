//! Tests that acknowledged writes survive restarts, leader changes and lost disks, and that
//! sessions expire.

mod harness;

use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use consensus::Role;
use harness::{Ensemble, SLOW_ELECTIONS, TIMEOUT};
use machine::Outcome;

#[tokio::test(flavor = "multi_thread")]
async fn single_member_keeps_acknowledged_writes_after_restart() {
    let mut ensemble = Ensemble::new(1);
    ensemble.start_all().await;
    let mut client = ensemble.client(1).await;
    for number in 0..50 {
        ensemble.create(&mut client, &format!("/n{number}")).await;
    }
    ensemble.members[&1].consensus.barrier().await.unwrap();
    let before = ensemble.digest(1);
    ensemble.stop_all().await;

    ensemble.start_all().await;
    assert_eq!(ensemble.digest(1), before);
    ensemble.create(&mut client, "/after").await;
    ensemble.stop_all().await;
}

/// A single member has no followers that could confirm its leadership.
#[tokio::test(flavor = "multi_thread")]
async fn single_member_expires_sessions() {
    let mut ensemble = Ensemble::new(1);
    ensemble.tick = Duration::from_millis(200);
    ensemble.start_all().await;
    let silent = ensemble.client_with_timeout(1, 500).await;
    loop {
        if let Outcome::Closed { session, seq, .. } = ensemble.member(1).next_outcome().await {
            assert_eq!((session, seq), (silent.session, None));
            break;
        }
    }
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_keep_equal_state_after_leader_loss_and_full_restart() {
    let mut ensemble = Ensemble::new(3);
    ensemble.start_all().await;
    let leader = ensemble.leader().await;
    let follower = leader % 3 + 1;
    let mut client = ensemble.client(follower).await;
    for number in 0..50 {
        ensemble.create(&mut client, &format!("/n{number}")).await;
    }
    ensemble.wait_until_equal().await;

    // The client is connected to a member that keeps running.
    ensemble.stop(leader).await;
    for number in 50..100 {
        ensemble.create(&mut client, &format!("/n{number}")).await;
    }
    assert_ne!(ensemble.leader().await, leader);
    ensemble.members[&follower].consensus.barrier().await.unwrap();

    // The old leader was down only briefly, so it catches up from the log.
    ensemble.start(leader).await;
    ensemble.wait_until_equal().await;
    let before = ensemble.state_records(leader);
    assert_eq!(ensemble.members[&leader].listener.snapshots_installed.load(Ordering::SeqCst), 0);

    ensemble.stop_all().await;
    ensemble.start_all().await;
    ensemble.wait_until_equal().await;
    before.assert_same_except_time(&ensemble.state_records(leader));
    for member in 1..=3 {
        assert!(ensemble.znodes(member) >= 100);
    }
    ensemble.create(&mut client, "/after").await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_transfer_does_not_interrupt_clients() {
    let mut ensemble = Ensemble::new(3);
    // Prevents all elections except the one requested by the leader.
    ensemble.timeouts = SLOW_ELECTIONS;
    ensemble.start_all().await;
    let first = ensemble.leader().await;
    let (mut here, mut there) = (ensemble.client(first).await, ensemble.client(first % 3 + 1).await);
    let term = ensemble.members[&first].consensus.status().borrow().term;

    // These writes are in flight while the leader changes.
    for number in 0..200 {
        ensemble.propose_create(&mut here, &format!("/here{number}"));
        ensemble.propose_create(&mut there, &format!("/there{number}"));
    }
    // A leader that gets no confirmation from a quorum in time does not transfer leadership. After
    // a transfer this member may learn of the new leader only later.
    let mut status = ensemble.members[&first].consensus.status();
    for _ in 0..TIMEOUT.as_secs() {
        ensemble.members[&first].consensus.transfer_leadership().await;
        let new_term = status.wait_for(|status| status.term > term);
        if tokio::time::timeout(Duration::from_secs(1), new_term).await.is_ok() {
            break;
        }
    }
    assert_ne!(ensemble.leader().await, first);
    assert_eq!(status.borrow().term, term + 1, "there was more than one election");
    ensemble.create(&mut here, "/here").await;
    ensemble.create(&mut there, "/there").await;
    ensemble.wait_until_equal().await;
    assert!(ensemble.znodes(first) >= 402);

    // A transfer has no effect on a member that is not the leader.
    ensemble.members[&first].consensus.transfer_leadership().await;
    assert_eq!(ensemble.members[&first].consensus.status().borrow().term, term + 1);
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_shutdown_waits_for_writes_in_flight() {
    let mut ensemble = Ensemble::new(3);
    ensemble.start_all().await;
    // The leader is second: writes of its own clients must survive the end of its leadership.
    for leaving in [ensemble.follower().await, ensemble.leader().await] {
        let mut client = ensemble.client(leaving).await;
        let other = leaving % 3 + 1;
        let before = ensemble.wait_until_equal().await.0;
        for number in 0..300 {
            ensemble.propose_create(&mut client, &format!("/of{leaving}-{number}"));
        }
        ensemble.stop(leaving).await;
        ensemble.members[&other].consensus.barrier().await.unwrap();
        let done = ensemble.digest(other).0.get() - before.get();
        assert!(done >= 300, "only {done} of 300 writes were applied");
        ensemble.start(leaving).await;
        ensemble.wait_until_equal().await;
    }
    ensemble.stop_all().await;
}

/// A member that still refers to its log when it closes it would wait five seconds.
#[tokio::test(flavor = "multi_thread")]
async fn member_without_a_leader_stops_at_once() {
    let mut ensemble = Ensemble::new(3);
    ensemble.start(1).await;
    let start = Instant::now();
    ensemble.stop(1).await;
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
    // Nor does one that cannot start, because another process has its address.
    let address = ensemble.config(2).listen.unwrap();
    let _other = TcpListener::bind(address).unwrap();
    let start = Instant::now();
    assert!(ensemble.try_start(2).await.is_err());
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_without_quorum_steps_down() {
    let mut ensemble = Ensemble::new(3);
    ensemble.start_all().await;
    let leader = ensemble.leader().await;
    let mut status = ensemble.members[&leader].consensus.status();
    assert_eq!(status.borrow().members.len(), 3);
    for member in (1..=3).filter(|member| *member != leader) {
        ensemble.stop(member).await;
    }
    let alone = status.wait_for(|status| status.role == Role::Looking && status.leader.is_none());
    tokio::time::timeout(TIMEOUT, alone).await.unwrap().unwrap();
    assert!(ensemble.members[&leader].consensus.barrier().await.is_err());
    ensemble.stop_all().await;
    assert!(status.borrow().stopped);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_lost_disk_does_not_elect_a_leader_without_acknowledged_writes() {
    let mut ensemble = Ensemble::new(3);
    ensemble.start_all().await;
    let leader = ensemble.leader().await;
    let (lagging, emptied) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let mut client = ensemble.client(leader).await;
    ensemble.create(&mut client, "/seen-by-all").await;
    ensemble.wait_until_equal().await;
    ensemble.stop(lagging).await;
    ensemble.create(&mut client, "/acknowledged").await;
    ensemble.stop_all().await;
    ensemble.lose_disk(emptied);

    // These two members are a majority, and neither has the acknowledged write.
    ensemble.start(lagging).await;
    ensemble.start(emptied).await;
    let mut status = ensemble.members[&lagging].consensus.status();
    let elected = status.wait_for(|status| status.leader.is_some());
    assert!(
        tokio::time::timeout(Duration::from_secs(3), elected).await.is_err(),
        "a leader without the acknowledged write was elected"
    );

    ensemble.start(leader).await;
    ensemble.wait_until_equal().await;
    let seen = ensemble.members[&emptied].consensus.read(|machine| {
        machine.records().any(|record| format!("{:?}", record.key()).contains("/acknowledged"))
    });
    assert!(seen);
    ensemble.stop_all().await;
}
