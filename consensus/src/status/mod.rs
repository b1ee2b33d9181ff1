//! Publishes this member's view of the ensemble, which decides whether it serves clients.
//!
//! Raft's own state is not enough for that. It keeps naming a leader that has long been silent, and
//! sees nothing wrong with a follower that receives heartbeats but no entries. So [`reporter`]
//! combines it with the time of the last contact, several times a second and at each change of
//! leader. [`commit_lag`] tells whether this member is in sync, and [`leader_log`]
//! logs each change of leader. On the leader, [`follower_progress`] logs what the followers report.

mod commit_lag;
mod follower_progress;
mod leader_log;
mod reporter;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use proto::server_line::ServerLine;
use proto::{ClusterId, MemberId};
use storage::offline::Restart;

use crate::election::stall::Work;
use crate::raft::progress::Pace;
use crate::recovery::NotReadyReason;

pub(crate) use reporter::StatusReporter;

/// This member's role in the ensemble.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Orders the log.
    Leader,
    /// Follows a leader and votes.
    Follower,
    /// Follows a leader without a vote.
    Observer,
    /// Knows no leader.
    #[default]
    Looking,
}

/// This member's view of the ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Its role.
    pub role: Role,
    /// The leader, if there is one.
    pub leader: Option<MemberId>,
    /// Since when there has been no leader; `None` if there is one, or if that was not checked
    /// yet.
    pub leaderless_since: Option<Instant>,
    /// The Raft term.
    pub term: u64,
    /// The last log index that was purged; 0 if none was.
    pub purged: u64,
    /// The cluster id, once it is known.
    pub cluster_id: Option<ClusterId>,
    /// Whether this member is in sync: it has applied everything that had been acknowledged when it
    /// last found a leader, and has kept up since. It must not serve clients otherwise.
    pub recovered: bool,
    /// Whether this member has lacked a committed entry for longer than the sync limit.
    pub lagging: bool,
    /// Whether this member's oldest proposal has waited for its leader for longer than the sync
    /// limit.
    pub has_stuck_proposal: bool,
    /// The work that keeps this member from serving, because it is stalled.
    pub stall: Option<Work>,
    /// Whether this member has recovered its vote. Until then it votes only under the restrictions
    /// for a member with a new log.
    pub vote_recovered: bool,
    /// All members with their peer addresses; `true` for voters.
    pub members: BTreeMap<MemberId, (String, bool)>,
    /// The server lines in the log. Empty until the first reconfiguration through the ensemble;
    /// until then the members' configuration files have them.
    pub server_lines: BTreeMap<MemberId, ServerLine>,
    /// Whether this member neither serves nor stands for election, because of `not_ready_reason`.
    pub excluded: bool,
    /// What keeps this member from serving or voting, according to its peers' answers.
    pub not_ready_reason: Option<NotReadyReason>,
    /// The peers whose logs have diverged from this member's.
    pub diverged_peers: BTreeSet<MemberId>,
    /// The members whose digest differed from the majority's at the last comparison.
    pub other_data: BTreeSet<MemberId>,
    /// Why this member must restart without its data.
    pub restart: Option<Restart>,
    /// On the leader: number of followers and observers that respond.
    pub responding: usize,
    /// On the leader: the followers and observers that do not respond.
    pub silent: BTreeSet<MemberId>,
    /// On the leader: number of voting followers that are in sync.
    pub followers_in_sync: usize,
    /// On the leader: number of observers that are in sync.
    pub observers_in_sync: usize,
    /// Whether a fault or a shutdown has ended Raft on this member.
    pub stopped: bool,
    /// The fault that has ended Raft.
    pub failure: Option<String>,
}

impl Status {
    /// Why this member does not serve reads and writes; `None` if it does.
    pub fn obstacle(&self) -> Option<&'static str> {
        match self {
            Self { stopped: true, .. } => Some("this member has stopped"),
            Self { excluded: true, .. } => Some("this member is not part of the ensemble"),
            Self { restart: Some(Restart::Outvoted), .. } => Some("its log has diverged from the majority"),
            Self { stall: Some(Work::Raft), .. } => Some("the Raft thread is blocked, or was paused"),
            Self { stall: Some(Work::LogSync), .. } => Some("the log disk is stalled"),
            Self { stall: Some(Work::StateWrite), .. } => Some("the state disk is stalled"),
            Self { leader: None, .. } => Some("no leader"),
            Self { lagging: true, .. } => {
                Some("committed entries have not arrived or not been applied within syncLimit")
            }
            Self { recovered: false, .. } => Some("catching up with the leader"),
            Self { has_stuck_proposal: true, .. } => {
                Some("a write of its clients has not been committed within syncLimit")
            }
            _ => None,
        }
    }

    /// Whether this member's clients must move at once, because they would wait in vain. With any
    /// other obstacle, each connection stays until its lease ends.
    pub fn must_disconnect_clients(&self) -> bool {
        // A blocked thread does not count: it may be a short pause of the whole machine.
        let is_disk_stalled = matches!(self.stall, Some(Work::LogSync | Work::StateWrite));
        self.excluded || is_disk_stalled || self.lagging || self.has_stuck_proposal
    }

    /// The not-ready reason and its effect, phrased to follow "this member". `None` without effect.
    pub fn not_ready(&self) -> Option<(&'static str, &NotReadyReason)> {
        let effect = match self {
            Self { excluded: true, .. } => "cannot take part",
            Self { leader: None, .. } => "has no leader",
            Self { vote_recovered: false, .. } => "is recovering its vote",
            _ => return None,
        };
        Some((effect, self.not_ready_reason.as_ref()?))
    }

    /// Whether a member has a vote.
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|(_, votes)| *votes)
    }

    /// Whether this member waits for the operator, because a majority has lost its logs.
    pub fn is_majority_lost(&self) -> bool {
        self.not_ready_reason == Some(NotReadyReason::MajorityLost)
    }

    /// The pace at which this member follows the leader of `term`.
    pub(crate) fn pace_in(&self, term: u64) -> Pace {
        match self {
            Self { recovered: true, .. } if self.term == term => Pace::InSync,
            Self { lagging: true, .. } => Pace::Lagging,
            _ => Pace::CatchingUp,
        }
    }

    /// Whether this member is still catching up or recovering its vote.
    pub(crate) fn is_recovering(&self) -> bool {
        !self.recovered || !self.vote_recovered || self.excluded
    }

    /// Whether this member knows of members with different data.
    pub fn members_differ(&self) -> bool {
        self.restart == Some(Restart::Outvoted)
            || !self.diverged_peers.is_empty()
            || !self.other_data.is_empty()
    }

    /// Raft has ended on this member.
    pub(crate) fn stop(&mut self) {
        self.role = Role::Looking;
        self.leader = None;
        self.stopped = true;
    }
}
