//! Checks an ensemble of five in which two voters are rebuilt with empty disks.
//!
//! A voter with an empty disk has forgotten its votes and acknowledgements. It recovers its right
//! to vote only once it has heard from all other voters. But an operator may rebuild the second
//! host only when the first one serves again. So in the meantime, the first follows the leader and
//! serves clients without counting towards any quorum. This file calls such a voter a *learner*.
//! See `docs/internals/voter-recovery.md`.

use std::sync::Arc;
use std::time::Duration;

use proto::MemberId;
use proto::peer::{LogStateRequest, NewLog};
use runtime::LogRetention;
use runtime::injected_bugs::Bug;
use tokio::time::sleep;

use super::steps::{
    all_serve, all_votes_recovered, commits_within, ensemble, leader, start, start_at_newest_level, status,
    wait_for_status, write,
};
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    voter_without_its_vote_serves_and_counts_for_no_quorum,
    learner_with_data_still_counts_as_a_lost_log_after_its_restart,
    leader_stays_while_its_quorum_receives_snapshots
];

/// How long a test watches for a forbidden event.
const OBSERVATION_TIME: Duration = Duration::from_secs(5);

/// Starts five voters, and wipes the disks of two followers, which stay down.
///
/// Returns the ensemble and its members in this order: the leader, the two intact followers, and
/// the two wiped members.
async fn lose_two_disks(bug: Option<Bug>) -> (Arc<SimCluster>, [u64; 5]) {
    // Retain almost no entries, so that the wiped members will need a snapshot.
    let mut cluster = ensemble(bug, 5, 0);
    Arc::get_mut(&mut cluster).unwrap().retention =
        LogRetention { snapshot_every: 4, keep: 1, bytes_max: u64::MAX };
    let mut members = start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;

    // Put the leader first, and wipe the last two members.
    let first = leader(&cluster, &members).await;
    members.sort_by_key(|member| *member != first);
    assert!(members[3..].iter().all(|member| cluster.lose_disk(*member)));

    // Write until the log is compacted.
    for _ in 0..5 {
        write(&cluster, first).await;
    }
    (cluster, members.try_into().unwrap())
}

/// Whether two intact voters and a learner commit a write, as if they were three of five voters.
async fn learner_completes_a_quorum(bug: Option<Bug>) -> bool {
    let (cluster, all) = lose_two_disks(bug).await;
    let [old_leader, second, third, learner, late] = all;

    // Start one wiped member while the other stays down. It serves clients, but does not recover
    // its vote. The second round shows that a restart does not change that.
    for _ in 0..2 {
        cluster.crash(learner);
        start(&cluster, [learner]);
        all_serve(&cluster, &[old_leader, second, third, learner]).await;
        write(&cluster, learner).await;
        assert!(!status(&cluster, learner).vote_recovered);
    }

    // Leave only two intact voters and the learner.
    cluster.crash(third);
    if commits_within(&cluster, &[old_leader], OBSERVATION_TIME).await {
        return true;
    }

    // Without a quorum, there is no read index and no leader either.
    assert!(cluster.running(old_leader).unwrap().consensus.wait_for_read_index().await.is_err());
    assert_eq!(cluster.leader(), None);

    // Once all voters are up, the learner recovers its vote.
    start(&cluster, [third, late]);
    all_serve(&cluster, &all).await;
    wait_for_status(&cluster, learner, "has its vote", |status| status.vote_recovered).await;
    false
}

/// A learner must serve clients, but must not count towards a quorum for a commit, a read index or
/// the leader's lease.
fn voter_without_its_vote_serves_and_counts_for_no_quorum() {
    assert!(!runtime().block_on(learner_completes_a_quorum(None)));
    assert!(runtime().block_on(learner_completes_a_quorum(Some(Bug::LearnerCompletesQuorum))));
}

/// A learner catches up and then restarts. Although it has data, it must still tell its peers that
/// it has lost its log, because it has not recovered its vote.
fn learner_with_data_still_counts_as_a_lost_log_after_its_restart() {
    runtime().block_on(async {
        let (cluster, all) = lose_two_disks(None).await;
        let [.., learner, _] = all;

        // Let the learner catch up, and restart it.
        start(&cluster, [learner]);
        write(&cluster, learner).await;
        cluster.shut_down(learner).await;
        cluster.clone().start(learner).await;

        // Query its log state through the leader's connection.
        let current_leader = cluster.leader().unwrap();
        let peers = cluster.running(current_leader).unwrap().consensus.member.peers.clone();
        sleep(Duration::from_secs(1)).await;
        let request = LogStateRequest { is_intact: true, ..LogStateRequest::default() };
        let response = peers.recovery_client(MemberId::new(learner)).unwrap().recall(request).await;
        let reply = response.unwrap().into_inner();

        assert!(reply.is_new, "the learner has finished its recovery: {reply:?}");
        assert!(reply.last.is_some(), "the learner has no data: {reply:?}");
        assert!(reply.new_log() == NewLog::Lost, "the log does not count as lost: {reply:?}");
    });
}

/// Both wiped members return and receive slow snapshots. Meanwhile an intact follower crashes, so
/// the leader's quorum depends on them. The leader must stay in office until they have caught up.
fn leader_stays_while_its_quorum_receives_snapshots() {
    runtime().block_on(async {
        let (cluster, all) = lose_two_disks(None).await;
        let [first, second, third, rebuilt, also_rebuilt] = all;

        // Start both wiped members. Each snapshot takes eight seconds.
        all.iter().for_each(|member| cluster.state(*member).set_read_millis(8_000));
        let term = status(&cluster, first).term;
        start(&cluster, [rebuilt, also_rebuilt]);
        sleep(Duration::from_secs(2)).await;
        assert!(!cluster.running(rebuilt).unwrap().serves(), "the snapshot has arrived too early");

        // Crash an intact follower in the middle of the transfers.
        cluster.crash(third);

        // The remaining four serve without an election.
        all_serve(&cluster, &[first, second, rebuilt, also_rebuilt]).await;
        assert_eq!(status(&cluster, rebuilt).term, term);
    });
}
