//! Writes the first log entry of a new ensemble, when all its voters have answered.
//!
//! A majority is not enough. The missing voter may be the only one with data: a single server that
//! becomes an ensemble, or the last intact disk. The others would then serve an empty tree.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::BasicNode;
use openraft::errors::{InitializeError, RaftError};
use proto::MemberId;
use proto::peer::StandingReply;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::apply::Raft;
use crate::election::voter_recovery::VoterRecovery;
use crate::lifecycle::membership_probe::MembershipProbe;
use crate::runtime::log_limiter::LogLimiter;

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(50);

/// Time before the first report of a missing voter. Members that start together take less.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// Decides whether this member founds an ensemble.
pub(super) struct Bootstrap {
    /// The voters in this member's configuration file, with their addresses.
    pub(super) voters: BTreeMap<MemberId, String>,
    pub(super) probe: MembershipProbe,
    pub(super) raft: Raft,
    pub(super) voter_recovery: VoterRecovery,
}

impl Bootstrap {
    /// Returns when the log has an entry, or when only a leader may send the first one.
    pub(super) async fn run(self) {
        let (started_at, log_limiter) = (Instant::now(), LogLimiter::default());
        while let Ok(false) = self.raft.is_initialized().await {
            // Even if the peers have lost their data too.
            if self.voter_recovery.may_have_lost_votes() {
                return info!(
                    "this member has lost the data of its ensemble; waiting for a leader to send it"
                );
            }
            if !self.voters.contains_key(&self.probe.own) {
                return info!("observers do not bootstrap an ensemble; waiting for the leader");
            }
            let replies = self.probe.query_peers().await;
            if !replies.is_empty() {
                self.voter_recovery.record_answer();
            }
            if replies.values().any(|reply| reply.begun) {
                return info!("joining an ensemble with an empty disk; waiting for the leader");
            }
            let obstacles = self.obstacles(&replies).join("; ");
            if obstacles.is_empty() {
                return self.initialize().await;
            }
            if started_at.elapsed() >= REPORT_AFTER && log_limiter.allows(&()) {
                warn!(
                    obstacles,
                    "a new ensemble begins when all its voters have answered and name the same voters"
                );
            }
            sleep(PAUSE).await;
        }
    }

    fn obstacles(&self, replies: &BTreeMap<MemberId, StandingReply>) -> Vec<String> {
        let voters: Vec<u64> = self.voters.keys().map(|id| id.get()).collect();
        let others = self.voters.iter().filter(|(id, _)| **id != self.probe.own);
        let obstacles = others.filter_map(|(id, address)| match replies.get(id) {
            None => Some(format!("server.{id} ({address}) does not answer")),
            Some(reply) if reply.voters.is_empty() || reply.voters == voters => None,
            Some(reply) => Some(format!("server.{id} ({address}) names the voters {:?}", reply.voters)),
        });
        obstacles.collect()
    }

    /// Every member writes the same first entry, so several may do so at the same time.
    async fn initialize(&self) {
        let nodes: BTreeMap<u64, BasicNode> =
            self.voters.iter().map(|(id, address)| (id.get(), BasicNode::new(address))).collect();
        match self.raft.initialize(nodes).await {
            Ok(()) => info!(members = self.voters.len(), "bootstrapped a new ensemble"),
            // Another member bootstrapped first, and this one has received its messages since.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => warn!(%error, "ensemble not bootstrapped"),
        }
    }
}
