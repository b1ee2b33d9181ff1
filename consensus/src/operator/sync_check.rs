//! Checks that a rolling restart may continue with the next member.
//!
//! Stopping a member is safe only if the others can form a quorum without it. The check has three
//! stages, and the [`SyncScope`] says after which one it ends:
//!
//! 1. No member is known to have a diverged log or different data.
//! 2. This member has a leader, may vote, and is in sync (`status/commit_lag.rs`).
//! 3. Each other voter reports the same, and no voter is out of disk space or blocked.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use proto::MemberId;
use proto::peer::{FitnessReply, FitnessRequest};
use tokio::time::timeout;
use tonic::Code;

use crate::forward::read_index::ask_leader;
use crate::node::RaftNode;
use crate::peer::{Peers, decode_overdue};
use crate::{NotReadyReason, Status, Work};

/// Longest wait for the leader, and then for the peers.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The members that must be in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncScope {
    /// Only checks that no member is known to differ, without asking any peer.
    Differences,
    /// Only this member.
    Own,
    /// This member and every other running voter.
    Running,
    /// Like `Running`, but every voter must be running.
    AllVoters,
}

/// Why a rolling restart must wait.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotInSync {
    /// This member knows no leader.
    #[error("this member has no leader")]
    NoLeader,
    /// The leader has not proved that it still leads.
    #[error("the leader has not confirmed that it has a quorum")]
    LeaderUnconfirmed,
    /// The logs of two members have diverged. Either of them may be the one that is wrong.
    #[error("the logs of members {0} and {1} have diverged, because a disk was restored or copied")]
    Diverged(MemberId, MemberId),
    /// The digest of a member differs from the majority's.
    #[error("the data of member {0} differs from that of the others: see `corral digest`")]
    OtherData(MemberId),
    /// The state of this member, and its cause.
    #[error("this member {0}: {1}. {remedy}", remedy = .1.remedy())]
    NotReady(&'static str, NotReadyReason),
    /// A disk of this member hangs or is very slow, or its thread is blocked.
    #[error("{0} has been blocked for {seconds} s", seconds = .1.as_secs())]
    Overdue(Work, Duration),
    /// The same for another member.
    #[error("on member {0}, {1} has been blocked for {seconds} s", seconds = .2.as_secs())]
    PeerOverdue(MemberId, Work, Duration),
    /// Another member can connect to this one, but is unreachable from it.
    #[error("the link to member {0} is one-way: it can connect to this member, but not the other way around")]
    OneWayLink(MemberId),
    /// This member has a new log, and does not count toward a majority yet.
    #[error("this member is recovering its vote")]
    NoVote,
    /// The writes of this member's clients do not reach the log.
    #[error(
        "a write of this member's clients has not been committed within syncLimit. Check that large packets \
         pass between the members"
    )]
    StuckProposal,
    /// This member refuses a peer for its age. The text names the way to upgrade.
    #[error("{0}")]
    OldPeer(String),
    /// This member lacks committed entries.
    #[error("this member is catching up")]
    Behind,
    /// Another member is running, but is not ready. It reports one flag for all three causes.
    #[error("member {0} is recovering its vote, is catching up, or has no leader")]
    PeerRecovering(MemberId),
    /// Another member is running, but cannot write.
    #[error("member {0} is waiting for disk space")]
    PeerDiskFull(MemberId),
    /// Another voter is down, or this member cannot reach it yet.
    #[error("member {0} is not responding")]
    PeerSilent(MemberId),
}

/// The facts that decide whether a quorum can rely on a running member. `corral status`, `corral
/// health` and `corral drain` count a voter only if it passes this check.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fitness {
    pub(crate) is_disk_full: bool,
    pub(crate) overdue: Option<(Work, Duration)>,
    /// Whether it lacks its vote, a leader or committed entries.
    pub(crate) is_recovering: bool,
}

impl Fitness {
    pub(crate) fn check(self, member: MemberId) -> Result<(), NotInSync> {
        match self {
            Self { is_disk_full: true, .. } => Err(NotInSync::PeerDiskFull(member)),
            Self { overdue: Some((work, age)), .. } => Err(NotInSync::PeerOverdue(member, work, age)),
            Self { is_recovering: true, .. } => Err(NotInSync::PeerRecovering(member)),
            _ => Ok(()),
        }
    }
}

/// Asks this member and its peers whether they are recovering.
pub(crate) struct SyncCheck {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) peers: Peers,
}

impl SyncCheck {
    /// Runs the check. `overdue` is this member's oldest blocked work.
    pub(crate) async fn run(
        &self,
        scope: SyncScope,
        overdue: Option<(Work, Duration)>,
    ) -> Result<(), NotInSync> {
        let status = self.node.status.borrow().clone();

        // A slow disk forbids a restart, but its member stays ready unless the disk hangs. With a
        // blocked thread, the status may be out of date.
        let sync_limit = self.node.election.timeouts().sync_limit();
        if let Some((work, age)) = overdue.filter(|(work, age)| match scope {
            SyncScope::Differences => false,
            SyncScope::Own => *work == Work::Raft || status.stall.is_some() || *age > sync_limit,
            SyncScope::Running | SyncScope::AllVoters => true,
        }) {
            return Err(NotInSync::Overdue(work, age));
        }

        // These two come first, because they explain a missing leader.
        if let Some(refusal) = self.peers.feature_levels().old_peer().filter(|_| status.leader.is_none()) {
            return Err(NotInSync::OldPeer(refusal));
        }
        self.check_differences(&status, scope)?;
        if scope == SyncScope::Differences {
            return Ok(());
        }

        self.check_own(&status)?;
        self.confirm_leader().await?;
        if scope == SyncScope::Own {
            return Ok(());
        }

        let voters = status.members.keys().filter(|id| **id != self.node.id && status.is_voter(**id));
        let checks = voters.map(|id| self.check_peer(*id, scope == SyncScope::AllVoters));
        join_all(checks).await.into_iter().collect()
    }

    /// Checks that no member is known to have a diverged log or different data.
    fn check_differences(&self, status: &Status, scope: SyncScope) -> Result<(), NotInSync> {
        // In a readiness probe, one wrong member must not take the others out of service, and only
        // voters can hold up a restart.
        let counts = |member: MemberId| match scope {
            SyncScope::Differences => true,
            SyncScope::Own => false,
            SyncScope::Running | SyncScope::AllVoters => member == self.node.id || status.is_voter(member),
        };
        if let Some(peer) =
            status.diverged_peers.iter().find(|peer| counts(**peer) || status.leader.is_none())
        {
            return Err(NotInSync::Diverged(self.node.id, *peer));
        }

        // This member fails its own check only if the members that differ are a minority.
        let is_outnumbered = 2 * status.other_data.len() < status.members.len();
        let fails = |member: &&MemberId| counts(**member) || (**member == self.node.id && is_outnumbered);
        if let Some(member) = status.other_data.iter().find(fails) {
            return Err(NotInSync::OtherData(*member));
        }
        Ok(())
    }

    /// Checks that this member has a leader and its vote, and is in sync.
    fn check_own(&self, status: &Status) -> Result<(), NotInSync> {
        if let Some(peer) = self.peers.one_way_links().into_keys().next()
            && status.leader.is_none()
        {
            return Err(NotInSync::OneWayLink(peer));
        }
        if let Some((state, cause)) = status.not_ready() {
            return Err(NotInSync::NotReady(state, cause.clone()));
        }
        if status.leader.is_none() {
            return Err(NotInSync::NoLeader);
        }
        if !status.vote_recovered {
            return Err(NotInSync::NoVote);
        }
        if !status.recovered {
            return Err(NotInSync::Behind);
        }
        if status.has_stuck_proposal {
            return Err(NotInSync::StuckProposal);
        }
        Ok(())
    }

    /// Lets the leader prove its quorum, because a member that has kept up with a deposed leader is
    /// not in sync. The read index itself is not awaited: it may wait for a slow disk.
    async fn confirm_leader(&self) -> Result<(), NotInSync> {
        let leadership = *self.node.leadership.borrow();
        match timeout(ANSWER_WAIT_MAX, ask_leader(&self.node.raft, &self.peers, leadership)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(NotInSync::LeaderUnconfirmed),
        }
    }

    /// Asks another member whether it is fit. A silent member passes, unless it `must_answer`.
    pub(crate) async fn check_peer(&self, peer: MemberId, must_answer: bool) -> Result<(), NotInSync> {
        let call = async { Some(self.peers.ensemble_client(peer)?.standing(FitnessRequest {}).await) };
        let reply = timeout(ANSWER_WAIT_MAX, call).await.unwrap_or(None);

        let fit = Fitness::default();
        let fitness = match reply {
            Some(Ok(reply)) => {
                let FitnessReply { overdue, recovering, diverged_peers, .. } = reply.into_inner();
                let is_voter = |id: &MemberId| self.node.status.borrow().is_voter(*id);
                if let Some(other) = diverged_peers.into_iter().map(MemberId::new).find(is_voter) {
                    return Err(NotInSync::Diverged(peer, other));
                }
                Fitness { overdue: overdue.map(decode_overdue), is_recovering: recovering, ..fit }
            }
            Some(Err(status)) if status.code() == Code::ResourceExhausted => {
                Fitness { is_disk_full: true, ..fit }
            }
            // A peer with a new log may reject the call, but it sends recovery requests.
            _ if self.peers.election().recovering_peers().contains(peer) => {
                Fitness { is_recovering: true, ..fit }
            }
            _ if self.peers.one_way_links().contains_key(&peer) => return Err(NotInSync::OneWayLink(peer)),
            _ if must_answer => return Err(NotInSync::PeerSilent(peer)),
            _ => fit,
        };
        fitness.check(peer)
    }
}
