//! Shows why each override of openraft's election behavior is needed.
//!
//! Corral replaces parts of openraft's elections by its own rules (see [`crate::election`]). For
//! example, openraft would let no follower vote while its own lease on the old leader lasts. Most
//! scenarios here inject a bug that disables one override, and must then fail.
//!
//! After an upgrade of openraft, an override can be deleted if its scenario passes without it.

use std::time::Duration;

use runtime::injected_bugs::Bug;

use super::steps::{all_serve, commits_within, others, start_voters, three_members, write};
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::run::runtime;

scenarios![
    failover_does_not_wait_for_the_lease_of_openraft,
    votes_may_take_longer_than_an_election_timeout,
    leader_stands_again_when_no_voter_accepts_its_transfer
];

/// Longer than two elections, and shorter than openraft's lease of three seconds.
const FAILOVER_MAX: Duration = Duration::from_millis(2_500);

/// Keeps a member from campaigning. It still votes.
fn forbid_to_campaign(cluster: &SimCluster, member: u64) {
    let member = cluster.running(member).unwrap().consensus.member;
    member.node.election.set_excluded(true);
}

/// Crashes the leader. Returns whether the others commit within `FAILOVER_MAX`.
async fn fails_over_in_time(bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    let leader = start_voters(&cluster).await;
    write(&cluster, leader).await;
    all_serve(&cluster, &[1, 2, 3]).await;

    // A voter that campaigns thereby ends openraft's lease on it, so keep one from doing so.
    forbid_to_campaign(&cluster, others(leader).0);
    cluster.crash(leader);
    commits_within(&cluster, &<[u64; 2]>::from(others(leader)), FAILOVER_MAX).await
}

/// The leader crashes. Failover must complete before openraft's own leader lease would have ended.
/// Each injected bug disables one of the overrides that this takes.
fn failover_does_not_wait_for_the_lease_of_openraft() {
    assert!(runtime().block_on(fails_over_in_time(None)));
    for bug in
        [Bug::OpenraftAnswersPreVotes, Bug::OpenraftLeaseRejectsVotes, Bug::OpenraftLeaseDelaysCandidates]
    {
        assert!(!runtime().block_on(fails_over_in_time(Some(bug))), "{bug:?}");
    }
}

async fn fails_over_between_distant_members() -> bool {
    let cluster = three_members(None, |_| true);
    let leader = start_voters(&cluster).await;
    let (one, other) = others(leader);

    // This exceeds the shortest election timeout, after which openraft considers a vote overdue.
    cluster.network.set_round_trip(one, other, Duration::from_millis(500));
    cluster.crash(leader);
    commits_within(&cluster, &[one, other], Duration::from_secs(60)).await
}

/// The two remaining voters are farther apart than the shortest election timeout. They must still
/// elect a leader.
fn votes_may_take_longer_than_an_election_timeout() {
    assert!(runtime().block_on(fails_over_between_distant_members()));
}

async fn commits_after_a_refused_transfer(bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    let leader = start_voters(&cluster).await;
    let (one, other) = others(leader);

    forbid_to_campaign(&cluster, one);
    forbid_to_campaign(&cluster, other);

    let RunningMember { process, consensus, .. } = cluster.running(leader).unwrap();
    process.spawn(async move { consensus.transfer_leadership().await }).await.unwrap();
    commits_within(&cluster, &[leader], Duration::from_secs(20)).await
}

/// The leader tries to transfer its leadership, but no follower campaigns. The leader must then
/// campaign itself, so that writes resume.
fn leader_stands_again_when_no_voter_accepts_its_transfer() {
    assert!(runtime().block_on(commits_after_a_refused_transfer(None)));
    assert!(!runtime().block_on(commits_after_a_refused_transfer(Some(Bug::TransferNeverEnds))));
}
