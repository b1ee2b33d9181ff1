//! Raises the feature level when all members support the next one.
//!
//! The *feature level* is a replicated number that selects the rules of apply, like etcd's cluster
//! version. It cannot be lowered, and the previous release cannot read the data once it is raised.
//! So a running ensemble keeps its level for a day, during which operators can roll back. A level
//! at which no clients are served is left at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use machine::{EntryFlags, FeatureLevel, Machine};
use openraft::async_runtime::WatchReceiver;
use proto::ClusterId;
use proto::limits::FEATURE_LEVEL_RAISE_TIMEOUT;
use proto::peer::{FeatureLevelsReply, MemberFeatureLevel};
use runtime::clock;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::entry;
use storage::raft::types::Membership;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use crate::leader::sequencer::{AppendError, append};
use crate::membership::feature_levels::FeatureLevels;
use crate::node::RaftNode;

/// How often the leader checks whether the level can be raised.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The leader's duty to raise the feature level. Clones share the pending admin requests.
#[derive(Clone)]
pub(crate) struct FeatureLevelRaise {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) levels: FeatureLevels,
    /// How long a member may be silent and still count as running.
    pub(crate) silence_max: Duration,
    /// How long all members must have supported a level before it is used.
    pub(crate) raise_after: Duration,
    /// The number of pending admin requests to raise the level.
    pub(crate) requests: Arc<AtomicUsize>,
}

/// Counts a request until it is dropped.
struct WaitingRequest<'a>(&'a AtomicUsize);

impl<'a> WaitingRequest<'a> {
    fn new(requests: &'a AtomicUsize) -> Self {
        requests.fetch_add(1, Ordering::Relaxed);
        Self(requests)
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl FeatureLevelRaise {
    /// Appends what the ensemble lacks to serve clients: this cluster id, and a level that is
    /// served. They share one entry, so that no leader change can come between them.
    ///
    /// A new ensemble has no data to roll back, and takes the newest level that it may. A member
    /// that has not connected yet is assumed to support that level, and is refused if it does not.
    pub(super) async fn bootstrap(&self, term: u64, new_id: Option<ClusterId>) -> Result<(), AppendError> {
        let (current, new_id, is_unwritten) = self.node.replica.read(|machine| {
            (machine.feature_level(), new_id.filter(|_| machine.cluster().is_none()), machine.is_unwritten())
        });
        let allowed = if new_id.is_some() && is_unwritten { self.levels.allowed_by_callers() } else { 0 };
        let levels = std::iter::successors(current.next(), |level| level.next());
        let raises = levels.take_while(|to| *to <= FeatureLevel::OLDEST_SERVED || to.number() <= allowed);

        let mut transactions = Vec::from_iter(new_id.map(entry::encode_cluster_id));
        transactions.extend(raises.map(entry::encode_feature_level));
        if transactions.is_empty() {
            return Ok(());
        }

        let batch = entry::encode_batch(clock::wall(), EntryFlags::default(), transactions);
        // The first `await` queues the entry, and the second waits until it is applied.
        append(&self.node.raft, term, batch).await.await
    }

    /// Waits until the level is due to be raised, and returns the new one.
    pub(super) async fn wait_until_due(&self) -> FeatureLevel {
        let mut supported_since = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let is_requested = self.requests.load(Ordering::Relaxed) > 0;
            let Some(next) = self.next() else { continue };
            if !self.obstacles(next, !is_requested).is_empty() {
                supported_since = None;
                continue;
            }

            if supported_since.is_none() && !is_requested {
                info!(
                    level = %next, after = ?self.raise_after,
                    "all members support the next feature level: it will be raised automatically, or run \
                     `corral level raise`. Older versions then cannot open the data"
                );
            }
            let since = *supported_since.get_or_insert_with(Instant::now);
            if is_requested || since.elapsed() >= self.raise_after {
                return next;
            }
        }
    }

    /// Raises the level. The entry carries nothing else, so that each entry has one set of rules.
    pub(super) async fn raise(&self, term: u64, to: FeatureLevel) -> Result<(), AppendError> {
        let transactions = vec![entry::encode_feature_level(to)];
        let batch = entry::encode_batch(clock::wall(), EntryFlags::default(), transactions);
        append(&self.node.raft, term, batch).await.await
    }

    /// Raises the level now, if all members support the next one. Does nothing if this build has no
    /// newer level.
    pub(crate) async fn request(&self) -> FeatureLevelsReply {
        let Some(next) = self.next() else { return self.report() };
        let is_automatic = false;
        let obstacles = self.obstacles(next, is_automatic);
        if !obstacles.is_empty() {
            return FeatureLevelsReply { obstacles, ..self.report() };
        }

        // A request that has failed must not raise the level later.
        let _waiting = WaitingRequest::new(&self.requests);
        let raised = self.node.replica.wait_for(|machine| machine.feature_level() >= next);
        let obstacles = match timeout(FEATURE_LEVEL_RAISE_TIMEOUT, raised).await {
            Ok(()) => Vec::new(),
            Err(_) => vec!["the leader is changing the membership, or has lost its majority".to_owned()],
        };
        FeatureLevelsReply { obstacles, ..self.report() }
    }

    /// The current level and what each member supports.
    pub(crate) fn report(&self) -> FeatureLevelsReply {
        let own = self.levels.own();
        let members = self.membership().nodes().map(|(id, _)| *id).collect::<BTreeSet<_>>();
        let members = members.into_iter().map(|member| {
            let (levels, silent_ms) = if member == self.node.id {
                (own.clone(), Some(0))
            } else if let Some(report) = self.levels.last_report(member) {
                let silent_ms = u64::try_from(report.at.elapsed().as_millis()).unwrap_or(u64::MAX);
                (report.levels, Some(silent_ms))
            } else {
                (Default::default(), None)
            };
            MemberFeatureLevel {
                member: member.get(),
                supported: levels.supported,
                allowed: levels.allowed,
                release: levels.release,
                silent_ms,
            }
        });

        FeatureLevelsReply {
            current: self.levels.applied(),
            members: members.collect(),
            obstacles: Vec::new(),
        }
    }

    /// The next level that this build supports.
    fn next(&self) -> Option<FeatureLevel> {
        let next = self.node.replica.read(Machine::feature_level).next();
        next.filter(|next| *next <= self.levels.newest())
    }

    /// Why the level cannot be raised now. A member that is down blocks it, because the previous
    /// release may start there. With `is_automatic`, the configurations of the members may forbid
    /// it too.
    fn obstacles(&self, to: FeatureLevel, is_automatic: bool) -> Vec<String> {
        let membership = self.membership();
        let mut obstacles = Vec::new();
        if membership.get_joint_config().len() > 1 {
            obstacles.push("the membership is changing".to_owned());
        }
        if is_automatic && self.levels.own().allowed < to.number() {
            obstacles.push(format!("member {} does not allow it", self.node.id));
        }

        let others = membership.nodes().map(|(id, _)| *id).filter(|id| *id != self.node.id);
        for member in others {
            #[cfg(any(test, feature = "simulation"))]
            if is_injected(Bug::RaiseIgnoresObservers) && !membership.voter_ids().any(|voter| voter == member)
            {
                continue;
            }

            let obstacle = match self.levels.last_report(member) {
                None => format!("member {member} has not connected to this leader"),
                Some(peer) if peer.at.elapsed() > self.silence_max => {
                    format!("member {member} has been silent for {} s", peer.at.elapsed().as_secs())
                }
                Some(peer) if peer.levels.supported < to.number() => {
                    format!("member {member} supports only level {}", peer.levels.supported)
                }
                Some(peer) if is_automatic && peer.levels.allowed < to.number() => {
                    format!("member {member} does not allow it")
                }
                Some(_) => continue,
            };
            obstacles.push(obstacle);
        }
        obstacles
    }

    fn membership(&self) -> Membership {
        self.node.raft.metrics().borrow_watched().membership_config.membership().clone()
    }
}
