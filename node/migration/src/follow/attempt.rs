//! Tracks one attempt of a member to take over from ZooKeeper.
//!
//! An attempt begins when the operator *arms* the member, that is, tells it to take over as soon as
//! ZooKeeper stops. It collects events from two sources: the connection to ZooKeeper's leader, and
//! the [`QuorumWatch`], which notices when servers exit. From them, the [`Proof`] decides whether
//! the *mirror*, the member's copy of the tree, has ZooKeeper's last commit.
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use proto::MemberId;
use tokio::runtime::Runtime;
use zookeeper_data::Mirror;

use super::follower::Progress;
use super::proof::{Decision, Event, Proof, Refusal};
use super::quorum_watch::QuorumWatch;
use crate::review::check_digest;

/// One attempt to take over. It exists while the member is armed.
pub(super) struct Attempt {
    /// ZooKeeper's leader when the attempt began.
    pub(super) leader: MemberId,
    pub(super) watch: QuorumWatch,
    proof: Proof,
    /// Whether to accept a tree that differs from the leader's digest.
    ignores_digest: bool,
}

impl Attempt {
    /// Begins to watch ZooKeeper. The caller must pass all events after `progress` to `advance`.
    ///
    /// # Errors
    /// Why the member cannot switch now.
    pub(super) fn begin(progress: &Progress, ignores_digest: bool, runtime: &Runtime) -> Result<Self> {
        let Progress { mirror: Some(mirror), connection: Some(connection), servers, epoch, .. } = progress
        else {
            bail!("the tree is not copied yet");
        };
        check_digest(mirror, ignores_digest)?;
        ensure!(connection.is_open(), "this member has no connection to ZooKeeper's leader");

        let leader = connection.leader;
        let watch = runtime.block_on(QuorumWatch::start(servers, leader, *epoch))?;
        let voters = servers.values().filter(|server| server.is_voter).count();
        let proof = Proof::new(leader, watch.followers.clone(), voters, Instant::now());
        Ok(Self { leader, watch, proof, ignores_digest })
    }

    /// Adds the new events of the leader's connection, which have produced `mirror`, and those of
    /// the watch. Returns the decision.
    ///
    /// # Errors
    /// The reason why this attempt has ended.
    pub(super) fn advance(&mut self, events: &[Event], mirror: &Mirror) -> Result<Decision> {
        check_digest(mirror, self.ignores_digest)?;
        for event in events.iter().copied().chain(self.watch.events.try_iter()) {
            self.proof.observe(event);
        }

        match self.proof.decide(Instant::now()) {
            Decision::Refuse(refusal @ Refusal::EnsembleChanged) => bail!("{refusal}. Repeat --switch"),
            Decision::Refuse(refusal) => bail!(
                "{refusal}. If another member has taken over, this one joins it. If none has, run --cancel, \
                 start ZooKeeper again and repeat --switch"
            ),
            decision => Ok(decision),
        }
    }
}
