//! Publishes this member's view of the ensemble.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{Instant as _, RaftMetrics, ServerState};
use proto::server_line::ServerLine;
use proto::{ClusterId, MemberId};
use tokio::time::MissedTickBehavior;

use crate::apply::Raft;
use crate::election::adaptive_timeouts::AdaptiveTimeouts;
use crate::election::leader_contact::LeaderContact;
use crate::log::LogStore;
use crate::membership::addresses;
use crate::membership::addresses::PeerAddresses;
use crate::membership::cluster_id::KnownClusterId;
use crate::raft::progress::{is_in_sync, is_responding};
use crate::raft::types::{LogId, StoredMembership, TypeConfig};
use crate::runtime::watch_channel;

/// How long Raft may take to answer a request of this member. A longer time means that it is
/// blocked.
const RAFT_ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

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
    /// Whether this member has applied everything that had been acknowledged when it last found a
    /// leader. It must not serve clients before.
    pub recovered: bool,
    /// Whether this member has recovered its vote. Until then it votes only under the restrictions
    /// for a member with a new log.
    pub vote_recovered: bool,
    /// All members with their peer addresses; `true` for voters.
    pub members: BTreeMap<MemberId, (String, bool)>,
    /// The server lines in the log. Empty until the first reconfiguration through the ensemble;
    /// until then the members' configuration files have them.
    pub server_lines: BTreeMap<MemberId, ServerLine>,
    /// Whether the peers have a leader and do not know this member. It was removed, or is to be
    /// added.
    pub excluded: bool,
    /// On the leader: number of followers and observers that respond.
    pub responding: usize,
    /// On the leader: number of voting followers that are in sync.
    pub followers_in_sync: usize,
    /// On the leader: number of observers that are in sync.
    pub observers_in_sync: usize,
    /// Whether a fault or a shutdown has ended Raft on this member.
    pub stopped: bool,
}

impl Status {
    /// Whether this member still catches up or recovers its vote.
    pub(crate) fn is_recovering(&self) -> bool {
        !self.recovered || !self.vote_recovered
    }

    /// Raft has ended on this member.
    pub(crate) fn stop(&mut self) {
        self.role = Role::Looking;
        self.leader = None;
        self.stopped = true;
    }
}

type Members = BTreeMap<MemberId, (String, bool)>;
type ServerLines = BTreeMap<MemberId, ServerLine>;

/// Publishes the status until Raft has stopped.
pub(crate) struct StatusReporter {
    pub(crate) raft: Raft,
    pub(crate) status: watch_channel::Sender<Status>,
    /// How often to check whether the leader or the quorum has fallen silent, which Raft does not
    /// report.
    pub(crate) period: Duration,
    /// Determine how long the leader or the quorum may be silent.
    pub(crate) timeouts: AdaptiveTimeouts,
    pub(crate) leader_contact: LeaderContact,
    pub(crate) catch_up: CatchUp,
    pub(crate) log: LogStore,
    pub(crate) cluster_id: KnownClusterId,
    /// Receives the members' addresses.
    pub(crate) addresses: PeerAddresses,
    pub(crate) excluded: Arc<AtomicBool>,
    /// The last published membership.
    pub(crate) last_membership: Option<Arc<StoredMembership>>,
}

impl StatusReporter {
    /// Publishes every change until Raft has stopped.
    pub(crate) async fn run(mut self) {
        // At start, Raft reports the leader that it followed before. Only heartbeats after this
        // time count.
        let started_at = TypeConfig::now();
        let (mut metrics, mut leadership_changes) = (self.raft.metrics(), self.raft.server_metrics());
        let mut ticks = tokio::time::interval(self.period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let raft = self.raft.clone();
        let (mut last_heartbeat, mut request) = (None, None);
        loop {
            // The log position changes several times with each write. It is published at once only
            // while this member is recovering or does not know its cluster id; otherwise the next
            // tick is soon enough.
            let is_settled = self.catch_up.done && self.cluster_id.get().is_some();
            let check_leader = tokio::select! {
                biased;
                _ = ticks.tick() => Ok(true),
                changed = leadership_changes.changed() => changed.map(|()| true),
                changed = metrics.changed(), if !is_settled => changed.map(|()| false),
            };
            match check_leader {
                // Raft's answer changes the metrics. If each change of them led to a request, this
                // would never end.
                Ok(true) => {
                    // The request is kept until it is answered, because Raft logs an error if the
                    // receiver is gone.
                    let pending = request.get_or_insert_with(|| {
                        Box::pin(raft.with_raft_state(openraft::RaftState::vote_last_modified))
                    });
                    let answer = tokio::time::timeout(RAFT_ANSWER_WAIT_MAX, pending).await;
                    match answer {
                        Ok(Ok(at)) => (request, last_heartbeat) = (None, at),
                        Ok(Err(_)) => break,
                        // Raft is blocked by a hanging disk and does not process heartbeats either.
                        Err(_) => last_heartbeat = None,
                    }
                }
                Ok(false) => {}
                Err(_) => break,
            }
            // Copied at once: holding this reference would block Raft.
            let current = metrics.borrow_watched().clone();
            let silence_max = self.silence_max(&current);
            let is_silent = last_heartbeat.is_none_or(|last_heartbeat| {
                last_heartbeat <= started_at || last_heartbeat.elapsed() > silence_max
            });
            self.report(&current, is_silent);
        }
        self.status.send_modify(Status::stop);
    }

    /// How long the leader may be silent, or the quorum if this member leads.
    fn silence_max(&self, metrics: &RaftMetrics<TypeConfig>) -> Duration {
        match metrics.current_leader {
            Some(leader) if leader != metrics.id => self.timeouts.silence_max(MemberId::new(leader)),
            _ => self.timeouts.quorum_silence_max(),
        }
    }

    fn report(&mut self, metrics: &RaftMetrics<TypeConfig>, is_silent: bool) {
        let membership = metrics.membership_config.membership();
        let leads = metrics.state == ServerState::Leader;
        let silence_max = self.silence_max(metrics);
        // Collecting them is expensive, and only a leader needs them.
        let voters: Vec<u64> = if leads { membership.voter_ids().collect() } else { Vec::new() };
        // Raft keeps reporting a leader that has lost its quorum, on that leader and on its
        // followers.
        let no_leader = match metrics.state {
            ServerState::Leader => {
                voters.len() > 1
                    && metrics.last_quorum_acked.is_none_or(|acked| acked.elapsed() > silence_max)
            }
            _ => {
                let term = metrics.vote.leader_id.term;
                is_silent
                    || self.leader_contact.leader_has_no_quorum()
                    || self.leader_contact.is_unreachable(term, silence_max)
            }
        };
        self.leader_contact.set_no_quorum(leads && no_leader, silence_max);
        let leader = metrics.current_leader.filter(|_| !no_leader);
        let role = match metrics.state {
            _ if leader.is_none() => Role::Looking,
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Learner => Role::Observer,
            ServerState::Candidate | ServerState::Shutdown => Role::Looking,
        };
        match leader {
            Some(_) => self.catch_up.update(metrics),
            None => self.catch_up.restart(),
        }
        let leaderless_since = self.status.borrow().leaderless_since;
        let others: Vec<u64> = if leads {
            membership.nodes().map(|(id, _)| *id).filter(|id| *id != metrics.id).collect()
        } else {
            Vec::new()
        };
        let count = |matches: &dyn Fn(u64) -> bool| others.iter().filter(|id| matches(**id)).count();
        let silence_max_of = |id| self.timeouts.silence_max(MemberId::new(id));
        let in_sync = |id: u64, votes: bool| {
            voters.contains(&id) == votes && is_in_sync(metrics, id, silence_max_of(id))
        };
        let mut status = Status {
            role,
            leader: leader.map(MemberId::new),
            leaderless_since: if leader.is_some() {
                None
            } else {
                leaderless_since.or_else(|| Some(tokio::time::Instant::now().into_std()))
            },
            term: metrics.current_term,
            purged: metrics.purged.as_ref().map_or(0, LogId::index),
            cluster_id: self.cluster_id.get(),
            recovered: self.catch_up.done,
            vote_recovered: !self.log.is_recovering(),
            members: BTreeMap::new(),
            server_lines: BTreeMap::new(),
            excluded: self.excluded.load(Ordering::Acquire),
            responding: count(&|id| is_responding(metrics, id, silence_max_of(id))),
            followers_in_sync: count(&|id| in_sync(id, true)),
            observers_in_sync: count(&|id| in_sync(id, false)),
            stopped: metrics.running_state.is_err(),
        };
        let changed_members = self.changed_members(&metrics.membership_config);
        self.status.send_if_modified(|published| match changed_members {
            Some((members, lines)) => {
                (status.members, status.server_lines) = (members, lines);
                std::mem::replace(published, status.clone()) != status
            }
            None => {
                let (members, lines) =
                    (std::mem::take(&mut published.members), std::mem::take(&mut published.server_lines));
                let is_changed = *published != status;
                *published = Status { members, server_lines: lines, ..status };
                is_changed
            }
        });
    }

    /// The members and their server lines, if the membership has changed since the last call. This
    /// runs at every change of Raft's metrics, and copying many addresses is expensive.
    fn changed_members(&mut self, membership: &Arc<StoredMembership>) -> Option<(Members, ServerLines)> {
        if self.last_membership.as_ref().is_some_and(|reported| Arc::ptr_eq(reported, membership)) {
            return None;
        }
        self.last_membership = Some(membership.clone());
        self.addresses.adopt(membership);
        let membership = membership.membership();
        let members = membership.nodes().map(|(id, _)| MemberId::new(*id)).map(|id| {
            let votes = membership.voter_ids().any(|voter| voter == id.get());
            (id, (self.addresses.address(id).unwrap_or_default(), votes))
        });
        let lines = membership
            .nodes()
            .filter_map(|(id, node)| Some((MemberId::new(*id), addresses::parse_node(&node.addr)?)))
            .collect();
        Some((members.collect(), lines))
    }
}

/// Tracks whether this member has caught up with everything acknowledged while it was away, and
/// everything it had acknowledged itself.
#[derive(Debug)]
pub(crate) struct CatchUp {
    /// The last log index when the log was opened. Everything that this member has acknowledged is
    /// at or before it.
    last_index_at_open: Option<u64>,
    /// Commit index at the time a leader was found again. A member that was down for long has
    /// applied little of it.
    commit_index: Option<u64>,
    done: bool,
}

impl CatchUp {
    /// Creates the tracker for a member whose log ended with this entry when it was opened.
    pub(crate) fn new(last: Option<LogId>) -> Self {
        Self { last_index_at_open: last.map(|last| last.index()), commit_index: None, done: false }
    }

    /// There is no leader. The ensemble may continue without this member, so recovery starts again.
    fn restart(&mut self) {
        (self.commit_index, self.done) = (None, false);
    }

    /// Updates the state while a leader is known.
    fn update(&mut self, metrics: &RaftMetrics<TypeConfig>) {
        // A new leader may have truncated the log. The removed part was never acknowledged.
        self.last_index_at_open = self.last_index_at_open.min(metrics.last_log_index);
        let committed = metrics.cluster_committed.as_ref().map(LogId::index);
        let applied = metrics.last_applied.as_ref().map(LogId::index);
        self.commit_index = self.commit_index.or(committed);
        // A leader does not know its commit index before it has committed an entry of its own term.
        self.done |= committed.is_some()
            && committed >= self.last_index_at_open
            && applied >= self.last_index_at_open.max(self.commit_index);
    }
}
