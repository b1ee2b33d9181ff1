//! Proves that the mirror has the last write that ZooKeeper has acknowledged.
//!
//! The proof has three parts, in this order. The followers have stopped, so the leader has no
//! majority. The leader has answered a later barrier, so all its commits are here. And it has
//! closed the connection, so it has ended or stepped down.
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use tokio::runtime::Handle;
use zookeeper_data::convert::Requirements;

use super::follower::{LeaderConnection, Progress};
use super::old_ensemble::Servers;
use super::quorum_watch::{CONNECT_WAIT, QuorumWatch};
use crate::cli::migration::review::check_digest;

/// Time for the leader to count the last acknowledgements of its followers. A later commit still
/// arrives, unless the leader ends between its reply to a client and its packet to this member.
const SETTLE_TIME: Duration = Duration::from_millis(20);

/// Collects the proof while the operator wants the switch.
pub(super) struct SwitchProof {
    runtime: Handle,
    client_port: Option<u16>,
    requirements: Requirements,
    ignores_digest: bool,
    attempt: Option<Attempt>,
}

/// It holds for one connection and one set of voters.
struct Attempt {
    connection_opened_at: Instant,
    voters: Servers,
    /// Findings in the tree, which may have changed for days since the review of its copy.
    warnings: Vec<String>,
    quorum: QuorumWatch,
    /// When the end of the connection was noticed.
    closed_at: Option<Instant>,
}

/// The facts that the operator needs before ZooKeeper is stopped.
pub(super) struct SwitchAdvice<'a> {
    /// The servers to stop first.
    pub(super) followers: Vec<u64>,
    pub(super) warnings: &'a [String],
}

impl SwitchProof {
    pub(super) fn new(
        runtime: Handle,
        client_port: Option<u16>,
        requirements: Requirements,
        ignores_digest: bool,
    ) -> Self {
        Self { runtime, client_port, requirements, ignores_digest, attempt: None }
    }

    /// `None` unless this member is ready.
    pub(super) fn advice(&self) -> Option<SwitchAdvice<'_>> {
        let Attempt { quorum, warnings, .. } = self.attempt.as_ref()?;
        Some(SwitchAdvice { followers: quorum.followers(), warnings })
    }

    /// Returns whether the proof is complete.
    ///
    /// # Errors
    /// The reason why this attempt has ended.
    pub(super) fn advance(&mut self, is_wanted: bool, progress: &Progress, is_copying: bool) -> Result<bool> {
        let attempt = self.attempt.take();
        if !is_wanted {
            return Ok(false);
        }
        let Progress { mirror: Some(mirror), connection: Some(connection), voters, .. } = progress else {
            bail!("the tree is not copied yet");
        };
        check_digest(mirror, self.ignores_digest)?;
        let mut attempt = match attempt {
            Some(attempt) => attempt,
            None if is_copying || !connection.is_open() => bail!("this member is not following yet"),
            None => Attempt {
                connection_opened_at: connection.opened_at,
                voters: voters.clone(),
                warnings: mirror.review(self.requirements)?,
                quorum: self.runtime.block_on(QuorumWatch::start(
                    voters,
                    connection.leader,
                    self.client_port,
                ))?,
                closed_at: None,
            },
        };
        let is_proved = attempt.check(connection, voters).map_err(|reason| {
            anyhow!("{reason}. If another member has taken over, run `corral serve` here. If none has, start ZooKeeper again and repeat --switch")
        })?;
        self.attempt = Some(attempt);
        Ok(is_proved)
    }
}

impl Attempt {
    fn check(&mut self, connection: &LeaderConnection, voters: &Servers) -> Result<bool> {
        ensure!(
            self.connection_opened_at == connection.opened_at && self.voters == *voters,
            "the leader or the voters have changed"
        );
        let lost_at = self.quorum.lost_at()?;
        if connection.is_open() {
            return Ok(false);
        }
        ensure!(connection.is_closed_by_leader, "the connection to the leader has failed");
        // The watch may still wait for its connection to a stopped follower to fail.
        if lost_at.is_none() && self.closed_at.get_or_insert_with(Instant::now).elapsed() < 2 * CONNECT_WAIT {
            return Ok(false);
        }
        let is_complete = lost_at.is_some_and(|lost_at| connection.complete_until >= lost_at + SETTLE_TIME);
        ensure!(
            is_complete,
            "the leader has not outlasted its followers, so its last writes may be missing here"
        );
        Ok(true)
    }
}
