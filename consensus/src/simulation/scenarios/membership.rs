//! Checks that `reconfig` adds, removes, moves, promotes and demotes members.

use std::sync::Arc;
use std::time::Duration;

use proto::limits::RECONFIG_SYNC_TIMEOUT;
use proto::{Code, Id, MemberId, OpCode, Reply};
use tokio::time::{Instant, sleep};

use super::steps::{
    all_serve, all_votes_recovered, answer, connect, create, ensemble, leader, others, start,
    start_at_newest_level, status, wait_for, wait_for_status, write,
};
use crate::simulation::client_connection::ClientConnection;
use crate::simulation::cluster::SimCluster;
use crate::simulation::requests::{reconfig, server_line};
use crate::simulation::run::runtime;
use crate::{Role, Unavailable};

scenarios![
    observer_replicates_everything_and_does_not_vote,
    new_member_joins_as_observer_becomes_voter_and_can_lead,
    removed_follower_does_not_disturb_the_others,
    removed_leader_is_replaced,
    leader_can_become_observer,
    all_members_can_be_replaced_at_once,
    failed_member_is_replaced_at_a_new_address_with_an_empty_disk,
    reconfiguration_without_quorum_of_new_voters_is_rejected,
    new_leader_completes_pending_reconfiguration
];

/// Starts three voters and this many observers. Returns the ensemble and its leader.
async fn start_ensemble(observers: u64) -> (Arc<SimCluster>, u64) {
    let cluster = ensemble(None, 3, observers);
    let members = start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    let leader = leader(&cluster, &members).await;
    (cluster, leader)
}

/// The server lines of these members, in the order of their ids.
pub(super) fn lines(voters: &[u64], observers: &[u64]) -> Vec<String> {
    let mut members = [voters, observers].concat();
    members.sort_unstable();
    members.into_iter().map(|member| server_line(member, observers.contains(&member))).collect()
}

/// Requests this member list through a member, and does not wait for the answer.
async fn request(cluster: &SimCluster, through: u64, lines: &[String]) -> ClientConnection {
    let mut connection = connect(cluster, through).await;
    connection.write(vec![Id::new("super", "")], OpCode::Reconfig, reconfig(&lines.join(",")));
    connection
}

/// Changes the member list through a member, and checks that the answer has the new list.
pub(super) async fn reconfigure(cluster: &SimCluster, through: u64, lines: &[String]) {
    let reply = answer(&mut request(cluster, through, lines).await).await;
    let Ok(Reply::Data(Some(data), _)) = reply else { panic!("expected the member list: {reply:?}") };
    let text = std::str::from_utf8(&data).unwrap();
    assert_eq!(text.rsplit_once("\nversion=").unwrap().0, lines.join("\n"));
}

async fn wait_for_role(cluster: &SimCluster, member: u64, role: Role) {
    wait_for_status(cluster, member, &format!("is {role:?}"), |status| {
        status.role == role && !status.excluded
    })
    .await;
}

async fn wait_until_excluded(cluster: &SimCluster, member: u64) {
    wait_for_status(cluster, member, "is excluded", |status| status.excluded && status.leader.is_none())
        .await;
}

/// Waits until each of these members knows exactly these voters and no other member. Then writes
/// through the first of them, and waits until all have the same state.
async fn assert_voters(cluster: &SimCluster, voters: &[u64]) {
    for member in voters {
        wait_for_status(cluster, *member, "knows the voters", |status| {
            let votes = |id: &u64| status.members.get(&MemberId::new(*id)).is_some_and(|(_, votes)| *votes);
            status.members.len() == voters.len() && voters.iter().all(votes)
        })
        .await;
    }
    write(cluster, voters[0]).await;
    all_serve(cluster, voters).await;
}

async fn restart(cluster: &Arc<SimCluster>, members: &[u64]) {
    for member in members {
        cluster.shut_down(*member).await;
    }
    start(cluster, members.to_vec());
}

/// An observer must serve clients like any member, never count towards a quorum, and remain an
/// observer after a restart.
fn observer_replicates_everything_and_does_not_vote() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(1).await;
        wait_for_role(&cluster, 4, Role::Observer).await;
        let mut connection = connect(&cluster, 4).await;
        create(&mut connection, "/with-three").await;
        wait_for_status(&cluster, leader, "has all others in sync", |status| {
            (status.followers_in_sync, status.observers_in_sync) == (2, 1)
        })
        .await;

        // Two of three voters are a quorum. One voter and the observer are not.
        let (one, other) = others(leader);
        cluster.crash(one);
        create(&mut connection, "/with-two").await;
        assert_eq!(connection.running.consensus.wait_for_read_index().await, Ok(()));
        cluster.crash(other);
        assert_eq!(connection.running.consensus.wait_for_read_index().await, Err(Unavailable));
        start(&cluster, [other]);
        create(&mut connection, "/with-two-again").await;

        // The role survives a restart of all members.
        restart(&cluster, &[1, 2, 3, 4]).await;
        wait_for_role(&cluster, 4, Role::Observer).await;
        all_serve(&cluster, &[1, 2, 3, 4]).await;
    });
}

/// A new member is added as an observer and then promoted. The change must survive a restart, and
/// the new voter must be able to lead.
fn new_member_joins_as_observer_becomes_voter_and_can_lead() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(0).await;
        let (follower, _) = others(leader);

        // The new member stays out until it is added, and then takes each role in turn.
        start(&cluster, [4]);
        wait_until_excluded(&cluster, 4).await;
        reconfigure(&cluster, follower, &lines(&[1, 2, 3], &[4])).await;
        wait_for_role(&cluster, 4, Role::Observer).await;
        reconfigure(&cluster, follower, &lines(&[1, 2, 3, 4], &[])).await;
        wait_for_role(&cluster, 4, Role::Follower).await;
        assert_voters(&cluster, &[1, 2, 3, 4]).await;

        // After a restart, the members use the list in the log, not their configuration files.
        restart(&cluster, &[1, 2, 3, 4]).await;
        assert_voters(&cluster, &[1, 2, 3, 4]).await;
        assert!((1..=4).all(|member| status(&cluster, member).server_lines.len() == 4));

        // A leader that stops transfers its leadership to the only other voter.
        reconfigure(&cluster, 4, &lines(&[3, 4], &[])).await;
        assert_voters(&cluster, &[3, 4]).await;
        restart(&cluster, &[3]).await;
        wait_for_role(&cluster, 4, Role::Leader).await;
        assert_voters(&cluster, &[3, 4]).await;
    });
}

/// A follower is removed, but keeps running and even restarts. It must not cause an election, and
/// it can be added again.
fn removed_follower_does_not_disturb_the_others() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(0).await;
        let (removed, remaining) = others(leader);
        let term = status(&cluster, leader).term;

        // The removed member still answers its own client.
        reconfigure(&cluster, removed, &lines(&[leader, remaining], &[])).await;
        wait_until_excluded(&cluster, removed).await;

        // It stays out after a restart, and the term does not change.
        restart(&cluster, &[removed]).await;
        wait_until_excluded(&cluster, removed).await;
        sleep(Duration::from_secs(5)).await;
        assert_voters(&cluster, &[leader, remaining]).await;
        assert_eq!(status(&cluster, leader).term, term);

        // Add it again.
        reconfigure(&cluster, leader, &lines(&[1, 2, 3], &[])).await;
        wait_for_role(&cluster, removed, Role::Follower).await;
        assert_voters(&cluster, &[1, 2, 3]).await;
    });
}

/// The leader removes itself. It must leave, and the two other voters must continue.
fn removed_leader_is_replaced() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(0).await;
        let remaining = <[u64; 2]>::from(others(leader));

        reconfigure(&cluster, leader, &lines(&remaining, &[])).await;
        wait_until_excluded(&cluster, leader).await;
        assert_voters(&cluster, &remaining).await;
    });
}

/// The leader demotes itself to an observer. It must continue to serve in that role.
fn leader_can_become_observer() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(0).await;

        reconfigure(&cluster, leader, &lines(&<[u64; 2]>::from(others(leader)), &[leader])).await;
        wait_for_role(&cluster, leader, Role::Observer).await;
        write(&cluster, leader).await;
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}

/// One `reconfig` replaces all three voters. The new voters must work without any of the old ones.
fn all_members_can_be_replaced_at_once() {
    runtime().block_on(async {
        let (cluster, _) = start_ensemble(0).await;

        start(&cluster, 4..=6);
        reconfigure(&cluster, 1, &lines(&[4, 5, 6], &[])).await;

        for member in 1..=3 {
            wait_until_excluded(&cluster, member).await;
            cluster.crash(member);
        }
        assert_voters(&cluster, &[4, 5, 6]).await;
    });
}

/// A follower fails, and `reconfig` moves its id to a new machine with an empty disk. That machine
/// must catch up, and the new address must survive a restart.
fn failed_member_is_replaced_at_a_new_address_with_an_empty_disk() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(0).await;
        let (failed, remaining) = others(leader);
        cluster.crash(failed);

        // Move the member to machine 4, and start it there.
        let mut moved = lines(&[1, 2, 3], &[]);
        moved.iter_mut().for_each(|line| *line = line.replace(&format!("member{failed}"), "member4"));
        reconfigure(&cluster, leader, &moved).await;
        cluster.sim_members.lock().get_mut(&4).unwrap().id = failed;
        start(&cluster, [4]);

        let machines = [leader, remaining, 4];
        all_serve(&cluster, &machines).await;
        wait_for_status(&cluster, leader, "has all others in sync", |status| status.followers_in_sync == 2)
            .await;
        assert_eq!(status(&cluster, leader).members[&MemberId::new(failed)].0, "member4:1");

        restart(&cluster, &machines).await;
        all_serve(&cluster, &machines).await;
    });
}

/// A `reconfig` adds so many unreachable voters that the new membership would have no quorum. It
/// must fail with `NewConfigNoQuorum` after `RECONFIG_SYNC_TIMEOUT`, and change nothing.
fn reconfiguration_without_quorum_of_new_voters_is_rejected() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(0).await;

        // The new members do not run, and three of six are not a quorum.
        let mut connection = request(&cluster, leader, &lines(&[1, 2, 3, 4, 5, 6], &[])).await;
        let requested_at = Instant::now();

        assert_eq!(answer(&mut connection).await, Err(Code::NewConfigNoQuorum));
        assert_eq!(requested_at.elapsed().as_secs(), RECONFIG_SYNC_TIMEOUT.as_secs());
        assert_voters(&cluster, &[1, 2, 3]).await;
    });
}

/// The leader crashes while a `reconfig` is waiting for a new member. The next leader must complete
/// the change, and the client must receive its reply.
fn new_leader_completes_pending_reconfiguration() {
    runtime().block_on(async {
        let (cluster, leader) = start_ensemble(0).await;
        let (follower, _) = others(leader);

        // The leader waits for the new member, which does not run yet.
        let mut connection = request(&cluster, follower, &lines(&[1, 2, 3, 4], &[])).await;
        let pending =
            || connection.running.consensus.read(|machine| machine.pending_reconfiguration().cloned());
        wait_for(&cluster, "the reconfiguration is pending", pending).await;

        // Replace the leader, and only then start the new member.
        cluster.crash(leader);
        start(&cluster, [4]);
        answer(&mut connection).await.unwrap();

        start(&cluster, [leader]);
        assert_voters(&cluster, &[1, 2, 3, 4]).await;
    });
}
