//! Two of five voters have lost their disks.

use std::sync::Arc;
use std::time::Duration;

use proto::MemberId;
use proto::peer::{NewLog, RecallRequest};
use tokio::time::sleep;

use super::steps::{
    all_serve, all_votes_recovered, commits_within, ensemble, leader, start, start_at_newest_level, status,
    wait_for_status, write,
};
use crate::LogRetention;
use crate::runtime::injected_bugs::Bug;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    voter_without_its_vote_serves_and_counts_for_no_quorum,
    learner_with_data_still_counts_as_a_lost_log_after_its_restart,
    leader_stays_while_its_quorum_receives_snapshots
];

/// How long a test watches for a forbidden event.
const OBSERVATION_TIME: Duration = Duration::from_secs(5);

/// Returns the leader, its two followers, and the two stopped members, which need a snapshot.
async fn lose_two_disks(bug: Option<Bug>) -> (Arc<SimCluster>, [u64; 5]) {
    let mut cluster = ensemble(bug, 5, 0);
    Arc::get_mut(&mut cluster).unwrap().retention =
        LogRetention { snapshot_every: 4, keep: 1, bytes_max: u64::MAX };
    let mut members = start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    let first = leader(&cluster, &members).await;
    members.sort_by_key(|member| *member != first);
    assert!(members[3..].iter().all(|member| cluster.lose_disk(*member)));
    for _ in 0..5 {
        write(&cluster, first).await;
    }
    (cluster, members.try_into().unwrap())
}

/// Whether two intact voters commit together with one that has not reached all voters.
async fn learner_completes_a_quorum(bug: Option<Bug>) -> bool {
    let (cluster, all @ [first, second, third, learner, late]) = lose_two_disks(bug).await;
    for _ in 0..2 {
        cluster.crash(learner);
        start(&cluster, [learner]);
        all_serve(&cluster, &[first, second, third, learner]).await;
        write(&cluster, learner).await;
        assert!(!status(&cluster, learner).vote_recovered);
    }
    cluster.crash(third);
    if commits_within(&cluster, &[first], OBSERVATION_TIME).await {
        return true;
    }
    assert!(cluster.running(first).unwrap().consensus.wait_for_read_index().await.is_err());
    assert_eq!(cluster.leader(), None);
    start(&cluster, [third, late]);
    all_serve(&cluster, &all).await;
    wait_for_status(&cluster, learner, "has its vote", |it| it.vote_recovered).await;
    false
}

fn voter_without_its_vote_serves_and_counts_for_no_quorum() {
    assert!(!runtime().block_on(learner_completes_a_quorum(None)));
    assert!(runtime().block_on(learner_completes_a_quorum(Some(Bug::LearnerCompletesQuorum))));
}

fn learner_with_data_still_counts_as_a_lost_log_after_its_restart() {
    runtime().block_on(async {
        let (cluster, [.., learner, _]) = lose_two_disks(None).await;
        start(&cluster, [learner]);
        write(&cluster, learner).await;
        cluster.shut_down(learner).await;
        cluster.clone().start(learner).await;
        let peers = cluster.running(cluster.leader().unwrap()).unwrap().consensus.member.peers.clone();
        sleep(Duration::from_secs(1)).await;
        let request = RecallRequest { is_intact: true, ..RecallRequest::default() };
        let reply = peers
            .recovery_client(MemberId::new(learner))
            .unwrap()
            .recall(request)
            .await
            .unwrap()
            .into_inner();
        assert!(reply.new && reply.last.is_some() && reply.new_log() == NewLog::Lost, "{reply:?}");
    });
}

fn leader_stays_while_its_quorum_receives_snapshots() {
    runtime().block_on(async {
        let (cluster, all @ [first, second, third, one, other]) = lose_two_disks(None).await;
        all.iter().for_each(|member| cluster.state(*member).set_read_millis(8_000));
        let term = status(&cluster, first).term;
        start(&cluster, [one, other]);
        sleep(Duration::from_secs(2)).await;
        assert!(!cluster.running(one).unwrap().serves(), "the snapshot has arrived too early");
        cluster.crash(third);
        all_serve(&cluster, &[first, second, one, other]).await;
        assert_eq!(status(&cluster, one).term, term);
    });
}
