//! Stands for election when the leader is silent, and sends heartbeats while this member leads.
//!
//! openraft has timers for both. But it checks them five times in each heartbeat interval, which
//! was most of the CPU time of an idle member, and their timeouts are fixed when it starts. So its
//! ticks are off, and this timer follows the same rules with timeouts for the leader's distance.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use parking_lot::Mutex;
use proto::MemberId;
use rand::RngExt;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

use crate::ElectionTimeouts;
use crate::apply::Raft;
use crate::election::adaptive_timeouts::AdaptiveTimeouts;
use crate::election::eligibility::Eligibility;
use crate::election::leader_lease::LeaderLease;
use crate::election::leadership::Leadership;
use crate::election::openraft_overrides::start_pre_vote;
use crate::runtime::{Runtime, watch_channel};

/// How often to check whether a member that may not stand for election may do so again.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Decides when this member stands for election. Clones share the time of the last heartbeat.
#[derive(Clone, Debug)]
pub(crate) struct ElectionTimer {
    timeouts: AdaptiveTimeouts,
    leader_lease: LeaderLease,
    eligibility: Eligibility,
    last_heartbeat: Arc<LastHeartbeat>,
}

#[derive(Debug, Default)]
struct LastHeartbeat {
    /// `None` if the leader has stepped down, or none has called yet.
    at: Mutex<Option<Instant>>,
    stepped_down: Notify,
}

impl ElectionTimer {
    pub(crate) fn new(
        timeouts: AdaptiveTimeouts,
        leader_lease: LeaderLease,
        eligibility: Eligibility,
    ) -> Self {
        Self { timeouts, leader_lease, eligibility, last_heartbeat: Arc::default() }
    }

    /// Records a heartbeat that Raft has accepted.
    pub(crate) fn heartbeat_received(&self, at: Instant) {
        *self.last_heartbeat.at.lock() = Some(at);
    }

    /// The leader is stepping down: an election need not wait until it has been silent.
    pub(crate) fn leader_steps_down(&self) {
        *self.last_heartbeat.at.lock() = None;
        self.last_heartbeat.stepped_down.notify_one();
    }

    /// Whether this member leads with a quorum, or its leader has called recently. Then it supports
    /// no other candidate, unless the leader has asked for that.
    pub(crate) fn has_active_leader(&self, raft: &Raft) -> bool {
        let leader = raft.metrics().borrow_watched().current_leader.map(MemberId::new);
        let Some(leader) = leader else { return false };
        if leader.get() == *raft.node_id() {
            return self.leader_lease.is_valid(raft);
        }
        let lease = self.timeouts.for_member(leader).election_max;
        self.last_heartbeat.at.lock().is_some_and(|at| at.elapsed() < lease)
    }

    /// Runs until Raft has stopped.
    pub(crate) async fn run(self, raft: Raft, mut leadership: watch_channel::Receiver<Leadership>) {
        loop {
            let known = *leadership.borrow_and_update();
            let run = async {
                if known.is_self {
                    self.run_as_leader(&raft).await;
                } else {
                    self.run_as_follower(&raft, known.leader).await;
                }
            };
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                () = run => return,
            }
        }
    }

    /// Runs while this member does not lead. Returns when Raft has stopped.
    async fn run_as_follower(&self, raft: &Raft, leader: Option<MemberId>) {
        let mut random: f64 = Runtime::thread_rng().random();
        loop {
            if is_only_voter(raft) {
                // It needs no other votes, and openraft elects it at its next tick.
                raft.runtime_config().tick(true);
                sleep(self.timeouts.near().election_min).await;
                continue;
            }
            raft.runtime_config().tick(false);
            let timeouts =
                leader.map_or_else(|| self.timeouts.for_quorum(), |leader| self.timeouts.for_member(leader));
            let last_heartbeat = *self.last_heartbeat.at.lock();
            let lease = if last_heartbeat.is_some() { timeouts.election_max } else { Duration::ZERO };
            let wait = lease + election_timeout(timeouts, random);
            if let Some(at) = last_heartbeat
                && at + wait > Instant::now()
            {
                self.sleep_unless_leader_steps_down(at + wait).await;
                continue;
            }
            // Log entries of the leader and votes for other candidates count like heartbeats.
            let state = raft.with_raft_state(|state| (state.vote_last_modified(), *state.vote_ref())).await;
            let Ok((changed_at, vote)) = state else { return };
            let wait = if vote.committed { wait } else { election_timeout(timeouts, random) };
            let remaining = changed_at.map_or(Duration::ZERO, |at| wait.saturating_sub(at.elapsed()));
            if !remaining.is_zero() {
                self.sleep_unless_leader_steps_down(Instant::now() + remaining).await;
                continue;
            }
            if !self.eligibility.may_stand() {
                sleep(CHECK_INTERVAL).await;
                continue;
            }
            if start_pre_vote(raft, vote).await.is_err() {
                return;
            }
            random = Runtime::thread_rng().random();
            // By then all voters have answered that would.
            let round_trip = self.timeouts.round_trips().to_farthest_voter();
            sleep(round_trip + election_timeout(self.timeouts.near(), random)).await;
        }
    }

    async fn sleep_unless_leader_steps_down(&self, until: Instant) {
        tokio::select! {
            biased;
            () = self.last_heartbeat.stepped_down.notified() => {}
            () = sleep_until(until) => {}
        }
    }

    /// Runs while this member leads. Returns when Raft has stopped.
    async fn run_as_leader(&self, raft: &Raft) {
        raft.runtime_config().tick(false);
        let leads_since = Instant::now();
        let mut heartbeats = interval(self.timeouts.near().heartbeat);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            heartbeats.tick().await;
            let may_send = self.leader_lease.may_send_heartbeat(raft, leads_since);
            if may_send && raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }
}

/// A time between the two election timeouts, for a random number between 0 and 1.
fn election_timeout(timeouts: ElectionTimeouts, random: f64) -> Duration {
    let spread = timeouts.election_max.saturating_sub(timeouts.election_min);
    timeouts.election_min + spread.mul_f64(random)
}

fn is_only_voter(raft: &Raft) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let mut voters = metrics.membership_config.membership().voter_ids();
    voters.next() == Some(metrics.id) && voters.next().is_none()
}
