//! Tests reconfiguration: members are added, removed, moved, promoted and demoted.

mod harness;

use std::time::{Duration, Instant};

use consensus::{ElectionTimeouts, Role, Status};
use harness::{Client, Ensemble, FAST_ELECTIONS, SLOW_ELECTIONS, TIMEOUT};
use machine::EntryFlags;
use proto::{Code, MemberId};

async fn start_ensemble(size: u64) -> Ensemble {
    start_ensemble_with(size, FAST_ELECTIONS).await
}

async fn start_ensemble_with(size: u64, timeouts: ElectionTimeouts) -> Ensemble {
    let mut ensemble = Ensemble::new(size);
    ensemble.entry_flags = EntryFlags::RECONFIG_ENABLED;
    ensemble.timeouts = timeouts;
    ensemble.start_all().await;
    ensemble
}

/// Requests a reconfiguration until the new members are in sync. The leader waits only five seconds
/// for them, and their speed is not what these tests check.
async fn reconfigure(
    ensemble: &mut Ensemble,
    client: &mut Client,
    joining: Option<&str>,
    leaving: Option<&str>,
) -> String {
    let start = Instant::now();
    loop {
        match ensemble.reconfigure(client, joining, leaving).await {
            Err(Code::NewConfigNoQuorum) => assert!(start.elapsed() < TIMEOUT, "they do not get in sync"),
            Err(code) => panic!("the reconfiguration failed: {code:?}"),
            Ok(text) => return text,
        }
    }
}

/// Waits until the status of a member satisfies `condition`.
async fn wait_for_status(ensemble: &Ensemble, member: u64, what: &str, condition: impl Fn(&Status) -> bool) {
    let mut status = ensemble.members[&member].consensus.status();
    let reached = tokio::time::timeout(TIMEOUT, status.wait_for(|status| condition(status))).await;
    assert!(
        reached.is_ok(),
        "member {member} is not {what}: {:?}",
        ensemble.members[&member].consensus.status().borrow()
    );
}

fn has_role(role: Role) -> impl Fn(&Status) -> bool {
    move |status| status.role == role
}

async fn create_znodes(ensemble: &mut Ensemble, client: &mut Client, name: &str) {
    for number in 0..20 {
        ensemble.create(client, &format!("/{name}{number}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn observer_replicates_everything_and_does_not_vote() {
    let mut ensemble = Ensemble::new(4);
    ensemble.entry_flags = EntryFlags::RECONFIG_ENABLED;
    ensemble.observers.insert(4);
    ensemble.start_all().await;
    wait_for_status(&ensemble, 4, "an observer", has_role(Role::Observer)).await;
    // Writes through an observer are forwarded to the leader.
    let mut client = ensemble.client(4).await;
    create_znodes(&mut ensemble, &mut client, "n").await;
    ensemble.members[&4].consensus.barrier().await.unwrap();
    ensemble.wait_until_equal().await;
    ensemble
        .wait_for_leader_status("all other members in sync", |status| {
            (status.followers_in_sync, status.observers_in_sync) == (2, 1)
        })
        .await;
    let leader = ensemble.leader().await;
    let others: Vec<u64> = (1..=3).filter(|member| *member != leader).collect();

    // Two voters are left, then one. The observer does not count towards the quorum.
    ensemble.stop(others[0]).await;
    ensemble.create(&mut client, "/with-two").await;
    ensemble.stop(others[1]).await;
    assert!(ensemble.members[&4].consensus.barrier().await.is_err());
    ensemble.start(others[1]).await;
    ensemble.create(&mut client, "/with-two-again").await;
    ensemble.stop_all().await;
    ensemble.start_all().await;
    wait_for_status(&ensemble, 4, "an observer", has_role(Role::Observer)).await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_member_joins_as_observer_becomes_voter_and_can_lead() {
    let mut ensemble = start_ensemble(3).await;
    let mut client = ensemble.client(ensemble.follower().await).await;
    create_znodes(&mut ensemble, &mut client, "before").await;
    let fourth = ensemble.add();
    ensemble.start(fourth).await;
    wait_for_status(&ensemble, fourth, "excluded", |status| status.excluded).await;

    let line = ensemble.line_with_role(fourth, "observer");
    let text = reconfigure(&mut ensemble, &mut client, Some(&line), None).await;
    assert!(text.ends_with(&line), "{text}");
    wait_for_status(&ensemble, fourth, "an observer", |status| {
        status.role == Role::Observer && !status.excluded
    })
    .await;
    ensemble.wait_until_equal().await;

    let line = ensemble.line_with_role(fourth, "participant");
    let text = reconfigure(&mut ensemble, &mut client, Some(&line), None).await;
    assert!(text.ends_with(&line), "{text}");
    wait_for_status(&ensemble, fourth, "a follower", has_role(Role::Follower)).await;
    create_znodes(&mut ensemble, &mut client, "with").await;
    ensemble.wait_until_equal().await;
    for member in 1..=4 {
        wait_for_status(&ensemble, member, "one of four", |status| {
            status.server_lines.len() == 4 && status.members.values().all(|(_, votes)| *votes)
        })
        .await;
    }

    // After a restart the members use the reconfigured list, not their configuration files.
    ensemble.stop_all().await;
    ensemble.start_all().await;
    let mut client = ensemble.client(fourth).await;
    // A leader transfers its leadership to the only other voter.
    reconfigure(&mut ensemble, &mut client, None, Some("1,2")).await;
    let mut status = ensemble.members[&fourth].consensus.status();
    let start = Instant::now();
    while status.borrow_and_update().role != Role::Leader {
        assert!(start.elapsed() < TIMEOUT, "the new member does not lead");
        ensemble.members[&3].consensus.transfer_leadership().await;
        let leads = status.wait_for(|status| status.role == Role::Leader);
        let _later = tokio::time::timeout(Duration::from_secs(1), leads).await;
    }
    // The removed members receive no entries.
    for removed in [1, 2] {
        ensemble.stop(removed).await;
    }
    ensemble.create(&mut client, "/led-by-the-new-member").await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_follower_does_not_disturb_the_others() {
    let mut ensemble = start_ensemble_with(3, SLOW_ELECTIONS).await;
    let leader = ensemble.leader().await;
    let removed = leader % 3 + 1;
    let mut client = ensemble.client(removed).await;
    ensemble.create(&mut client, "/seen-by-all").await;
    // The removed member still answers its own client, and then leaves.
    let text = reconfigure(&mut ensemble, &mut client, None, Some(&removed.to_string())).await;
    assert!(!text.contains(&format!("server.{removed}=")), "{text}");
    wait_for_status(&ensemble, removed, "excluded", |status| status.excluded && status.leader.is_none())
        .await;

    let term = ensemble.members[&leader].consensus.status().borrow().term;
    ensemble.attach(&mut client, leader).await;
    create_znodes(&mut ensemble, &mut client, "without").await;
    // The removed member still has a log in which it is a member. It must not disturb the others,
    // although its election timeout is short.
    ensemble.stop(removed).await;
    ensemble.timeouts = FAST_ELECTIONS;
    ensemble.start(removed).await;
    wait_for_status(&ensemble, removed, "excluded", |status| status.excluded).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    create_znodes(&mut ensemble, &mut client, "later").await;
    assert_eq!(ensemble.members[&leader].consensus.status().borrow().term, term);

    // A removed member can be added again.
    let line = ensemble.line(removed);
    reconfigure(&mut ensemble, &mut client, Some(&line), None).await;
    wait_for_status(&ensemble, removed, "a follower", |status| {
        status.role == Role::Follower && !status.excluded
    })
    .await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_leader_is_replaced() {
    let mut ensemble = start_ensemble(3).await;
    let removed = ensemble.leader().await;
    let mut client = ensemble.client(removed).await;
    create_znodes(&mut ensemble, &mut client, "before").await;
    reconfigure(&mut ensemble, &mut client, None, Some(&removed.to_string())).await;
    wait_for_status(&ensemble, removed, "excluded", |status| status.excluded).await;
    let leader = ensemble.leader().await;
    assert_ne!(leader, removed);
    ensemble.attach(&mut client, leader).await;
    create_znodes(&mut ensemble, &mut client, "after").await;
    ensemble.stop(removed).await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_can_become_observer() {
    let mut ensemble = start_ensemble(3).await;
    let leader = ensemble.leader().await;
    let mut client = ensemble.client(leader).await;
    let line = ensemble.line_with_role(leader, "observer");
    let text = reconfigure(&mut ensemble, &mut client, Some(&line), None).await;
    assert!(text.contains(&line), "{text}");
    wait_for_status(&ensemble, leader, "an observer", has_role(Role::Observer)).await;
    create_znodes(&mut ensemble, &mut client, "after").await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_can_be_replaced_at_once() {
    let mut ensemble = start_ensemble(3).await;
    let mut client = ensemble.client(1).await;
    create_znodes(&mut ensemble, &mut client, "before").await;
    let lines: Vec<String> = (0..3)
        .map(|_| {
            let member = ensemble.add();
            ensemble.line(member)
        })
        .collect();
    for member in 4..=6 {
        ensemble.start(member).await;
    }
    let text = reconfigure(&mut ensemble, &mut client, Some(&lines.join(",")), Some("1,2,3")).await;
    assert_eq!(text, lines.join("\n"));
    for member in 1..=3 {
        wait_for_status(&ensemble, member, "excluded", |status| status.excluded).await;
        ensemble.stop(member).await;
    }
    ensemble.attach(&mut client, 4).await;
    create_znodes(&mut ensemble, &mut client, "after").await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_member_is_replaced_at_a_new_address_with_an_empty_disk() {
    let mut ensemble = start_ensemble(3).await;
    let leader = ensemble.leader().await;
    let dead = leader % 3 + 1;
    let mut client = ensemble.client(leader).await;
    create_znodes(&mut ensemble, &mut client, "before").await;
    ensemble.stop(dead).await;
    ensemble.lose_disk(dead);
    ensemble.change_address(dead);
    let line = ensemble.line(dead);
    reconfigure(&mut ensemble, &mut client, Some(&line), None).await;
    ensemble.start(dead).await;
    ensemble.wait_until_equal().await;
    ensemble
        .wait_for_leader_status("all other members in sync", |status| status.followers_in_sync == 2)
        .await;
    let address =
        ensemble.members[&leader].consensus.status().borrow().members[&MemberId::new(dead)].0.clone();
    assert!(line.contains(&address), "{address} in {line}");
    ensemble.stop_all().await;
    ensemble.start_all().await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reconfiguration_without_quorum_of_new_voters_is_rejected() {
    let mut ensemble = start_ensemble(3).await;
    let leader = ensemble.leader().await;
    let mut client = ensemble.client(leader).await;
    let mut other = ensemble.client(leader % 3 + 1).await;
    ensemble.create(&mut client, "/before").await;
    let lines: Vec<String> = (0..4)
        .map(|_| {
            let member = ensemble.add();
            ensemble.line(member)
        })
        .collect();
    // No member runs at these addresses, and three of seven are no quorum.
    let result = ensemble.reconfigure(&mut client, Some(&lines.join(",")), None).await;
    assert_eq!(result, Err(Code::NewConfigNoQuorum));
    ensemble.create(&mut other, "/after").await;
    for member in 1..=3 {
        wait_for_status(&ensemble, member, "one of three", |status| status.members.len() == 3).await;
    }
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_completes_pending_reconfiguration() {
    let mut ensemble = start_ensemble(3).await;
    let leader = ensemble.leader().await;
    let follower = leader % 3 + 1;
    let mut client = ensemble.client(follower).await;
    ensemble.create(&mut client, "/before").await;
    let new = ensemble.add();
    let line = ensemble.line(new);
    // The reconfiguration waits for the new member, which is not running yet. Meanwhile the leader
    // stops.
    let consensus = ensemble.members[&follower].consensus.clone();
    let pending = async {
        while consensus.read(|machine| machine.pending_reconfiguration().is_none()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        answer = ensemble.reconfigure(&mut client, Some(&line), None) => {
            panic!("the reconfiguration did not wait for the new member: {answer:?}")
        }
        started = tokio::time::timeout(TIMEOUT, pending) => started.expect("no reconfiguration is pending"),
    }
    ensemble.stop(leader).await;
    ensemble.start(new).await;
    wait_for_status(&ensemble, follower, "one of four", |status| {
        status.members.len() == 4 && status.members.values().all(|(_, votes)| *votes)
    })
    .await;
    let start = Instant::now();
    while ensemble.members[&follower].consensus.read(|machine| machine.pending_reconfiguration().is_some()) {
        assert!(start.elapsed() < TIMEOUT, "the reconfiguration is still pending");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    ensemble.start(leader).await;
    ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
}
