//! Tests that members of different ensembles reject each other.
#![allow(clippy::unwrap_used, reason = "it has only tests")]

mod harness;

use std::time::Duration;

use harness::{Ensemble, SLOW_ELECTIONS, TIMEOUT};
use proto::ClusterId;

fn ensemble_with_cluster_id(boot: u64, size: u64) -> Ensemble {
    let mut ensemble = Ensemble::new(size);
    ensemble.boot = boot;
    ensemble
}

fn cluster_id(ensemble: &Ensemble, member: u64) -> Option<u64> {
    ensemble.members[&member].consensus.read(|machine| machine.cluster().map(ClusterId::get))
}

async fn wait_for_cluster_id(ensemble: &Ensemble) {
    let assigned = async {
        while ensemble.members.keys().any(|member| cluster_id(ensemble, *member).is_none()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, assigned).await.expect("no cluster id was assigned");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_id_is_equal_on_all_members_and_permanent() {
    let mut ensemble = ensemble_with_cluster_id(0xa11ce, 3);
    ensemble.start_all().await;
    wait_for_cluster_id(&ensemble).await;
    assert!((1..=3).all(|member| cluster_id(&ensemble, member) == Some(0xa11ce)));
    ensemble.stop_all().await;
    // A new leader would propose another cluster id.
    ensemble.boot = 0xb0b;
    ensemble.start_all().await;
    assert!((1..=3).all(|member| cluster_id(&ensemble, member) == Some(0xa11ce)));
    for member in 1..=3 {
        let status = ensemble.members[&member].consensus.status().borrow().clone();
        assert_eq!(status.cluster_id, ClusterId::new(0xa11ce));
    }
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_another_ensemble_neither_votes_nor_accepts_entries() {
    let mut ours = Ensemble::new(3);
    // No member of this ensemble starts an election, so any election comes from the other one.
    ours.timeouts = SLOW_ELECTIONS;
    ours.start_all().await;
    wait_for_cluster_id(&ours).await;
    let mut client = ours.client(1).await;
    ours.create(&mut client, "/ours").await;
    let before = ours.wait_until_equal().await;
    let (leader, term) = (ours.leader().await, ours.members[&1].consensus.status().borrow().term);

    // Members 1 and 2 of the other ensemble will look for member 3 at an address of this ensemble.
    // The other ensemble is started before that. A new member would find a running ensemble there,
    // and wait until that one adds it.
    let mut others = ensemble_with_cluster_id(0xb0b, 3);
    others.start_all().await;
    wait_for_cluster_id(&others).await;
    // A member that stops before it has caught up would not vote until it has reached member 3.
    for member in 1..=3 {
        let mut status = others.members[&member].consensus.status();
        let recovered = status.wait_for(|status| status.vote_recovered);
        tokio::time::timeout(TIMEOUT, recovered).await.expect("the member did not catch up").unwrap();
    }
    others.stop_all().await;
    others.set_address_from(3, &ours);
    others.start(1).await;
    others.start(2).await;
    let status = others.members[&1].consensus.status();
    let wait_for_leader = async |has_leader: bool| {
        let mut status = status.clone();
        // Without a leader the member does not know whether it has missed entries.
        let reached =
            status.wait_for(|status| status.leader.is_some() == has_leader && status.recovered == has_leader);
        tokio::time::timeout(TIMEOUT, reached)
            .await
            .expect("the leader did not appear or disappear in time")
            .unwrap();
    };
    wait_for_leader(true).await;
    let mut theirs = others.client(1).await;
    for number in 0..50 {
        others.create(&mut theirs, &format!("/theirs{number}")).await;
    }

    // Two of three members are a majority. One is none, unless member 3 of this ensemble votes for
    // it.
    others.stop(2).await;
    wait_for_leader(false).await;
    let elected = tokio::time::timeout(Duration::from_secs(3), async {
        status.clone().wait_for(|status| status.leader.is_some()).await.map(drop)
    });
    assert!(elected.await.is_err(), "a member voted for a candidate of another ensemble");

    assert_eq!(ours.wait_until_equal().await, before);
    assert_eq!(ours.leader().await, leader);
    assert_eq!(
        ours.members[&1].consensus.status().borrow().term,
        term,
        "a member of the other ensemble started an election here"
    );
    ours.create(&mut client, "/ours/still").await;
    ours.wait_until_equal().await;
    others.stop_all().await;
    ours.stop_all().await;
}

/// Combines the log of one ensemble with the state of another.
///
/// Both members stop as soon as they have a cluster id. `pause` delays a member after each applied
/// entry, before it acts on it.
async fn assert_log_and_state_do_not_mix(pause: Duration) {
    let mut ours = Ensemble::new(1);
    ours.pause = pause;
    ours.start(1).await;
    wait_for_cluster_id(&ours).await;
    ours.stop_all().await;
    let mut others = ensemble_with_cluster_id(0xb0b, 1);
    others.pause = pause;
    others.start(1).await;
    wait_for_cluster_id(&others).await;
    others.stop_all().await;
    std::fs::remove_dir_all(ours.directory(1).join("state")).unwrap();
    std::fs::rename(others.directory(1).join("state"), ours.directory(1).join("state")).unwrap();
    let error = ours.try_start(1).await.unwrap_err().to_string();
    assert!(
        error.starts_with(
            "the log is of ensemble 0000000000000001, but the state is of ensemble 0000000000000b0b: "
        ),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn log_and_state_of_different_ensembles_are_rejected() {
    assert_log_and_state_do_not_mix(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_and_state_of_different_ensembles_are_rejected_after_an_early_stop() {
    assert_log_and_state_do_not_mix(Duration::from_millis(500)).await;
}
