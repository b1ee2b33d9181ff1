//! Checks that a plain read waits for a write that another member has answered, and for no other.

use std::time::Duration;

use proto::request::Read;
use tokio::time::{Instant, sleep};

use super::distant_members::{ROUND_TRIP, distant_members, distant_voters, start};
use super::steps::{connect, create, others, propose_create};
use crate::simulation::client_connection::ClientConnection;
use crate::simulation::run::runtime;

scenarios![
    every_member_shows_a_write_of_which_its_client_was_told,
    read_of_another_znode_does_not_wait,
    read_waits_for_an_election_timeout_once_if_the_write_is_stuck
];

const OBSERVER: u64 = 4;

/// Reads as a connection does. Returns whether the znode exists, and how long the read has waited.
async fn exists(reader: &ClientConnection, path: &str) -> (bool, Duration) {
    let consensus = &reader.running.consensus;
    let read = Read::Exists { path: path.to_owned().into(), watch: false };
    let arrived_at = Instant::now();
    if let Some(barrier) = consensus.barrier_for(&read, reader.session) {
        barrier.wait().await;
    }
    (consensus.read(|machine| machine.contains(path)), arrived_at.elapsed())
}

/// A client writes and tells another, whose member is as far away as all others. That must work for
/// each pair of leader, follower, follower with a slow disk, and observer.
fn every_member_shows_a_write_of_which_its_client_was_told() {
    runtime().block_on(async {
        let cluster = distant_members(None, 3, 1);
        let leader = start(&cluster).await;
        let (follower, slow) = others(leader);
        cluster.log(slow).set_write_millis(250..251);

        let members = [leader, follower, slow, OBSERVER];
        for (from, to) in members.into_iter().flat_map(|from| members.map(|to| (from, to))) {
            let mut writer = connect(&cluster, from).await;
            let reader = connect(&cluster, to).await;
            let path = format!("/{from}-{to}");

            create(&mut writer, &path).await;
            sleep(ROUND_TRIP / 2).await;
            let (is_shown, waited) = exists(&reader, &path).await;
            assert!(is_shown && waited <= ROUND_TRIP, "{path}: {is_shown} after {waited:?}");
        }
    });
}

/// The leader applies a follower's write half a round trip after that follower has answered it.
fn read_of_another_znode_does_not_wait() {
    runtime().block_on(async {
        let cluster = distant_voters(None, 3);
        let leader = start(&cluster).await;
        let reader = connect(&cluster, leader).await;
        create(&mut connect(&cluster, others(leader).0).await, "/written").await;

        assert_eq!(exists(&reader, "/other").await, (false, Duration::ZERO));
        let (is_shown, waited) = exists(&reader, "/written").await;
        assert!(is_shown && waited > Duration::ZERO, "{is_shown} after {waited:?}");
    });
}

/// The disks of both followers hang, so the leader's announcement is never followed by a commit.
fn read_waits_for_an_election_timeout_once_if_the_write_is_stuck() {
    runtime().block_on(async {
        let cluster = distant_voters(None, 3);
        let leader = start(&cluster).await;
        let mut writer = connect(&cluster, leader).await;
        let reader = connect(&cluster, leader).await;
        let timeout = reader.running.consensus.member.node.election.timeouts().for_quorum().election_max;

        <[u64; 2]>::from(others(leader)).into_iter().for_each(|member| cluster.log(member).set_hangs(true));
        propose_create(&mut writer, "/stuck");
        sleep(ROUND_TRIP).await;

        let (is_shown, waited) = exists(&reader, "/stuck").await;
        assert!(!is_shown && waited.abs_diff(timeout) <= Duration::from_millis(1), "{waited:?}");
        assert_eq!(exists(&reader, "/stuck").await, (false, Duration::ZERO));
    });
}
