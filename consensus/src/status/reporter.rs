//! Derives the status from Raft's metrics and from the contact with the leader.
//!
//! The [`Status`] decides whether this member serves clients. It is rebuilt several times a second,
//! and at each change of leader:
//!
//! 1. Find the leader. It counts only if it is in contact with this member, and has a quorum.
//! 2. Check that this member applies committed entries in time, and that its clients' writes are
//!    committed in time.
//! 3. On the leader, count the followers that respond, and those that are in sync.
//! 4. Publish the status, if it has changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{RaftMetrics, ServerState};
use proto::MemberId;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::watch_channel;
use storage::lineage::Differences;
use storage::log::LogStore;
use storage::offline::Restart;
use storage::raft::types::{LogId, StoredMembership, TypeConfig};
use tokio::time::Instant;
use tracing::error;

use super::commit_lag::CommitLag;
use super::follower_progress::FollowerProgress;
use super::leader_log::{KnownLeader, LeaderLog, NoLeader};
use super::{Role, Status};
use crate::apply::{ApplyFailure, Raft};
use crate::election::Election;
use crate::election::leadership::RoleChanges;
use crate::election::quorum_view::QuorumView;
use crate::membership::addresses::PeerAddresses;
use crate::membership::feature_levels::FeatureLevels;
use crate::membership::logged_nodes;
use crate::raft::progress::Pace;
use crate::recovery::Readiness;

type Metrics = RaftMetrics<TypeConfig>;

/// Publishes the status until Raft has stopped.
pub(crate) struct StatusReporter {
    pub(crate) raft: Raft,
    pub(crate) status: watch_channel::Sender<Status>,
    pub(crate) role_changes: RoleChanges,
    /// How often to check whether the leader or the quorum has fallen silent, which Raft does not
    /// report.
    pub(crate) period: Duration,
    /// How long a member may lack a committed entry, or wait for its oldest proposal.
    pub(crate) sync_limit: Duration,
    /// Returns how long the oldest pending proposal has been the oldest.
    pub(crate) oldest_proposal_age: Box<dyn Fn() -> Duration + Send + Sync>,
    pub(crate) election: Election,
    pub(crate) log: LogStore,
    pub(crate) feature_levels: FeatureLevels,
    /// Receives the members' addresses.
    pub(crate) addresses: PeerAddresses,
    /// Whether this member is excluded from the ensemble, and why it is not ready.
    pub(crate) readiness: watch_channel::Receiver<Readiness>,
    /// The members with a diverged log or different data.
    pub(crate) differences: Differences,
    pub(crate) apply_failure: ApplyFailure,
}

/// What the reporter remembers between two reports.
struct Observations {
    /// The last log index when the log was opened. Everything that this member has acknowledged is
    /// at or before it.
    last_index_at_open: Option<u64>,
    own_lag: CommitLag,
    /// The term in which `own_lag` was measured.
    term: u64,
    /// Since when this member has been in sync with its current leader.
    in_sync_since: Instant,
    /// Empty unless this member leads.
    followers: BTreeMap<MemberId, FollowerProgress>,
    reported_at: Instant,
    leader_log: LeaderLog,
    /// The last published membership.
    membership: Option<Arc<StoredMembership>>,
}

impl StatusReporter {
    /// Publishes every change until Raft has stopped. `last_at_open` is the entry with which the
    /// log ended when it was opened.
    pub(crate) async fn run(self, last_at_open: Option<LogId>) {
        let observations = Observations {
            last_index_at_open: last_at_open.map(|last| last.index()),
            own_lag: CommitLag::default(),
            term: 0,
            in_sync_since: Instant::now(),
            followers: BTreeMap::new(),
            reported_at: Instant::now(),
            leader_log: LeaderLog::new(self.election.leader_contact().clone()),
            membership: None,
        };

        let failure = match self.report_until_stopped(observations).await {
            Fatal::Stopped => None,
            fatal => Some(self.apply_failure.get().cloned().unwrap_or_else(|| plain_cause(&fatal))),
        };
        if let Some(cause) = &failure {
            error!(cause, "Raft has failed; stopping this member");
        }

        self.status.send_modify(|status| {
            status.stop();
            status.failure = failure;
        });
    }

    async fn report_until_stopped(&self, mut observations: Observations) -> Fatal<TypeConfig> {
        let mut metrics = self.raft.metrics();
        let mut role_changes = self.role_changes.clone();
        let mut readiness = self.readiness.clone();
        let mut ticks = self.election.metronome().ticks(self.period);

        loop {
            // The log position changes several times with each write. It is published at once only
            // while this member is recovering or does not know its cluster id; otherwise the next
            // tick is soon enough.
            let is_settled = self.status.borrow().recovered && self.log.known_cluster_id().get().is_some();
            let is_open = tokio::select! {
                biased;
                _ = ticks.tick() => true,
                changed = role_changes.changed() => changed.is_ok(),
                Ok(()) = readiness.changed() => true,
                // A restored leader may return in the term in which this member still follows it.
                () = self.differences.changed() => true,
                changed = metrics.changed(), if !is_settled => changed.is_ok(),
            };

            // A closed channel means that Raft has stopped, and a call returns the cause. A running
            // Raft is never called, because it may wait for the disk.
            if !is_open && let Err(fatal) = self.raft.with_raft_state(|_| ()).await {
                return fatal;
            }

            // Copied at once: holding this reference would block Raft.
            let current = metrics.borrow_watched().clone();
            if let Err(fatal) = current.running_state {
                return fatal;
            }
            self.report(&mut observations, &current);
        }
    }

    /// How long the leader may be silent, or the quorum if this member leads.
    fn silence_max(&self, metrics: &Metrics) -> Duration {
        match metrics.current_leader {
            Some(leader) if leader != metrics.id => self.election.timeouts().silence_max(leader),
            _ => self.election.timeouts().quorum_silence_max(),
        }
    }

    fn report(&self, observations: &mut Observations, metrics: &Metrics) {
        let quorum =
            (metrics.state == ServerState::Leader).then(|| self.election.quorum(metrics.current_term));
        let view = self.find_leader(metrics, quorum.as_ref());
        let has_no_quorum = view == Err(NoLeader::NoQuorum);
        self.election.leader_contact().set_no_quorum(has_no_quorum, self.silence_max(metrics));

        // Reports come several times within `silence_max`, unless this member itself was paused.
        let was_paused = observations.reported_at.elapsed() > self.silence_max(metrics);
        // Nothing is committed without the leader, so its pause hides no lag.
        if was_paused && quorum.is_none() {
            observations.own_lag.record_pause(observations.reported_at, self.silence_max(metrics));
        }
        observations.reported_at = Instant::now();
        let explained = view.map_err(|cause| if was_paused { NoLeader::Paused } else { cause });
        observations.leader_log.update(explained, quorum.and_then(|quorum| quorum.heard_at()));

        // This member must catch up in each term, because a new leader may have a diverged log.
        if observations.term != metrics.current_term {
            observations.term = metrics.current_term;
            observations.own_lag.reset();
            observations.in_sync_since = Instant::now();
        }
        match view {
            Ok(_) => self.update_own_lag(observations, metrics),
            // The ensemble may continue without this member, so it must catch up again.
            Err(_) => observations.own_lag.reset(),
        }

        let mut status = self.own_status(view.ok(), observations.own_lag.pace(), metrics);
        status.has_stuck_proposal = self.has_stuck_proposal(observations, was_paused);
        self.count_followers(&mut status, &mut observations.followers, metrics);
        self.publish(status, observations, &metrics.membership_config);
    }

    /// Whether the oldest proposal has waited for the sync limit, although this member is in sync
    /// with a leader. A single voter never gives up, because its clients have no other member.
    fn has_stuck_proposal(&self, observations: &mut Observations, was_paused: bool) -> bool {
        if was_paused || observations.own_lag.pace() != Pace::InSync {
            observations.in_sync_since = Instant::now();
        }

        let waited = (self.oldest_proposal_age)().min(observations.in_sync_since.elapsed());
        waited > self.sync_limit && !self.election.is_only_voter()
    }

    /// The status without the followers and the list of members.
    fn own_status(&self, leader: Option<KnownLeader>, pace: Pace, metrics: &Metrics) -> Status {
        let published_since = self.status.borrow().leaderless_since;
        let Readiness { excluded, not_ready_reason, restart } = self.readiness.borrow().clone();
        let leaderless_since = match leader {
            Some(_) => None,
            None => Some(published_since.unwrap_or_else(|| Instant::now().into_std())),
        };
        let is_member = |id: &MemberId| metrics.membership_config.membership().get_node(id).is_some();

        Status {
            role: leader.map_or(Role::Looking, |known| known.role),
            leader: leader.map(|known| known.leader),
            leaderless_since,
            term: metrics.current_term,
            purged: metrics.purged.as_ref().map_or(0, LogId::index),
            cluster_id: self.log.known_cluster_id().get(),
            recovered: pace == Pace::InSync && self.feature_levels.is_served(),
            lagging: pace == Pace::Lagging,
            stall: self.election.stall(),
            vote_recovered: !self.log.is_recovering(),
            excluded,
            not_ready_reason,
            diverged_peers: self.differences.peers().into_keys().filter(is_member).collect(),
            other_data: self.differences.digests().into_iter().filter(is_member).collect(),
            restart: if self.differences.is_outvoted() { Some(Restart::Outvoted) } else { restart },
            ..Status::default()
        }
    }

    /// Adds the members to the status, and wakes its readers if anything has changed.
    fn publish(
        &self,
        mut status: Status,
        observations: &mut Observations,
        membership: &Arc<StoredMembership>,
    ) {
        // This runs at every change of Raft's metrics, and copying many addresses is expensive.
        let previous = observations.membership.replace(membership.clone());
        let has_new_members = previous.is_none_or(|previous| !Arc::ptr_eq(&previous, membership));
        if has_new_members {
            self.list_members(&mut status, membership);
        }
        if status.recovered {
            self.addresses.settle();
        }

        self.status.send_if_modified(|published| {
            if has_new_members {
                let is_changed = *published != status;
                *published = status;
                return is_changed;
            }

            // The published lists still hold, so they stay out of the comparison and are put back.
            let members = std::mem::take(&mut published.members);
            let server_lines = std::mem::take(&mut published.server_lines);
            let is_changed = *published != status;
            *published = Status { members, server_lines, ..status };
            is_changed
        });
    }

    /// The leader, if this member is in contact with one that has a quorum. Raft keeps reporting a
    /// leader that has lost its quorum, on that leader and on its followers.
    fn find_leader(&self, metrics: &Metrics, quorum: Option<&QuorumView>) -> Result<KnownLeader, NoLeader> {
        let leader = metrics.current_leader.ok_or(NoLeader::Election)?;
        let term = metrics.vote.leader_id.term;
        // At its start, Raft names the leader that it has followed before. Only heartbeats count.
        let heartbeat = self.election.leader_contact().last_heartbeat(term);
        let heartbeat = heartbeat.filter(|last| last.at.elapsed() <= self.silence_max(metrics));

        if metrics.state == ServerState::Leader {
            if !quorum.is_some_and(QuorumView::has_quorum) {
                return Err(NoLeader::NoQuorum);
            }
            return Ok(KnownLeader { leader, term, role: Role::Leader });
        }

        let Some(heartbeat) = heartbeat else { return Err(NoLeader::Silent) };
        if self.differences.rejects_leader(leader, term) {
            return Err(NoLeader::Silent);
        }
        if heartbeat.has_no_quorum {
            return Err(NoLeader::LeaderWithoutQuorum);
        }
        if self.election.cannot_call(leader, term) {
            return Err(NoLeader::Unreachable);
        }

        let role = match metrics.state {
            ServerState::Follower => Role::Follower,
            ServerState::Learner => Role::Observer,
            _ => return Err(NoLeader::Election),
        };
        Ok(KnownLeader { leader, term, role })
    }

    fn update_own_lag(&self, observations: &mut Observations, metrics: &Metrics) {
        // A new leader may have truncated the log. The removed part was never acknowledged.
        observations.last_index_at_open = observations.last_index_at_open.min(metrics.last_log_index);

        // A leader does not know its commit index before it has committed an entry of its own term.
        // Until then it announces an index that may lack writes which its predecessor acknowledged.
        let is_current = |last: &LogId| **last.committed_leader_id() == metrics.current_term;
        #[cfg(any(test, feature = "simulation"))]
        let is_current = |last: &LogId| is_current(last) || is_injected(Bug::OldCommitIndexTrusted);
        let Some(committed) = metrics.cluster_committed.filter(is_current).map(|last| last.index()) else {
            return observations.own_lag.update_without_commit_index(self.sync_limit);
        };

        // After a partition, Raft still has the old index until a heartbeat brings a new one.
        let committed =
            committed.max(self.election.leader_contact().answered_commit_index(metrics.current_term));
        // Everything that this member has acknowledged may be committed.
        let due = committed.max(observations.last_index_at_open.unwrap_or(0));
        observations.own_lag.update(metrics.last_applied.as_ref().map(LogId::index), due, self.sync_limit);
    }

    /// Counts the members that respond to this leader, and those that are in sync.
    fn count_followers(
        &self,
        status: &mut Status,
        followers: &mut BTreeMap<MemberId, FollowerProgress>,
        metrics: &Metrics,
    ) {
        // Followers do not answer a leader that has handed over leadership.
        let leads =
            metrics.state == ServerState::Leader && !self.election.is_transferred(metrics.current_term);
        let matched = match &metrics.replication {
            Some(matched) if leads => matched,
            _ => {
                followers.clear();
                return;
            }
        };
        followers.retain(|member, _| matched.contains_key(member));

        for &member in matched.keys().filter(|member| **member != metrics.id) {
            let pace = self.election.pace_of(metrics, member);
            followers.entry(member).or_default().update(member, pace);

            status.responding += usize::from(pace.is_some());
            if pace.is_none() {
                status.silent.insert(member);
            }

            if pace == Some(Pace::InSync) {
                let is_voter =
                    metrics.membership_config.membership().voter_ids().any(|voter| voter == member);
                if is_voter {
                    status.followers_in_sync += 1;
                } else {
                    status.observers_in_sync += 1;
                }
            }
        }
    }

    fn list_members(&self, status: &mut Status, stored: &StoredMembership) {
        self.addresses.adopt(stored);
        let membership = stored.membership();
        for (id, node) in membership.nodes() {
            let member = *id;
            let votes = membership.voter_ids().any(|voter| voter == *id);
            status.members.insert(member, (self.addresses.address(member).unwrap_or_default(), votes));
            status.server_lines.extend(logged_nodes::parse_node(&node.addr).map(|line| (member, line)));
        }
    }
}

/// The text of a fault. openraft keeps only text, and puts its own types in front of it.
fn plain_cause(fatal: &Fatal<TypeConfig>) -> String {
    let text = fatal.to_string();
    text.split_once("io::error::Error: ").map_or(&*text, |(_, cause)| cause).to_owned()
}
