//! Keeps the mirror up to date, with whichever server leads ZooKeeper.
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use consensus::LogLimiter;
use node::config::{Config, ConfigError, ServerLine};
use parking_lot::Mutex;
use proto::Zxid;
use tokio::runtime::Handle;
use zookeeper_data::Mirror;
use zookeeper_data::learner::{self, LeaderMessage, Learner};

use super::leader_link::{LeaderLink, PacketSender, is_closed_by_leader};
use super::old_ensemble::{OldEnsemble, Servers};
use crate::cli::migration::review::review;
use crate::cli::output::print;

/// Pause between two searches for the leader. It doubles with each failed handshake.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DOUBLINGS_MAX: u32 = 4;

/// The state that the follower shares with the supervisor.
#[derive(Default)]
pub(super) struct Progress {
    /// The last consistent state.
    pub(super) mirror: Option<Mirror>,
    /// Whether a snapshot has replaced the mirror since the supervisor last reset this.
    pub(super) is_replaced: bool,
    /// The highest epoch of a leader.
    pub(super) epoch: u64,
    pub(super) voters: Servers,
    /// The last connection that has completed its handshake.
    pub(super) connection: Option<LeaderConnection>,
}

/// One connection to a leader.
pub(super) struct LeaderConnection {
    pub(super) leader: u64,
    /// Tells this connection from later ones.
    pub(super) opened_at: Instant,
    /// The mirror has all that the leader had committed at this time.
    pub(super) complete_until: Instant,
    /// The round trip of the last barrier.
    pub(super) lag: Duration,
    pub(super) is_closed_by_leader: bool,
    /// `None` after the end.
    sender: Option<PacketSender>,
    barrier_sent_at: Option<Instant>,
}

impl LeaderConnection {
    pub(super) fn is_open(&self) -> bool {
        self.sender.is_some()
    }

    /// Sends a barrier, unless one is in flight or the last one is younger than `interval`.
    pub(super) fn send_barrier(&mut self, interval: Duration) {
        if let Some(sender) = &self.sender
            && self.barrier_sent_at.is_none()
            && self.complete_until.elapsed() >= interval
        {
            self.barrier_sent_at = Some(Instant::now());
            // The follower notices the end of the connection.
            let _ = sender.send(learner::barrier());
        }
    }
}

/// The thread that decodes and applies.
pub(super) struct Follower {
    pub(super) old: Arc<OldEnsemble>,
    pub(super) new: Config,
    pub(super) progress: Arc<Mutex<Progress>>,
    pub(super) runtime: Handle,
}

impl Follower {
    /// Returns only with an error that another attempt cannot fix.
    pub(super) fn run(self) -> anyhow::Error {
        let (mut failures, mut mismatches, log_limiter) = (0, 0, LogLimiter::default());
        loop {
            let voters = self.progress.lock().voters.clone();
            for (id, voter) in &voters {
                // One mismatch is mostly a race: a leader sends transactions before applying them.
                let Err(error) = self.follow(*id, voter, mismatches > 1) else { continue };
                if error.is::<ConfigError>() {
                    return error;
                }
                let is_closed = is_closed_by_leader(&error);
                let was_following = self.end_connection(is_closed);
                (failures, mismatches) = if was_following {
                    (0, 0)
                } else {
                    (failures + 1, mismatches + u32::from(error.is::<Mismatch>()))
                };
                let reason =
                    if is_closed { "it closed the connection".to_owned() } else { format!("{error:#}") };
                if was_following || log_limiter.allows(&(*id, reason.clone())) {
                    print(format_args!("lost        server {id}: {reason}"));
                }
            }
            std::thread::sleep(RETRY_DELAY * (1 << failures.min(RETRY_DOUBLINGS_MAX)));
        }
    }

    /// Returns whether a connection had completed its handshake.
    fn end_connection(&self, is_closed_by_leader: bool) -> bool {
        let mut progress = self.progress.lock();
        let Some(connection) = progress.connection.as_mut().filter(|connection| connection.is_open()) else {
            return false;
        };
        (connection.sender, connection.is_closed_by_leader) = (None, is_closed_by_leader);
        true
    }

    /// Follows a voter until the connection fails. Returns `Ok` if it does not lead.
    fn follow(&self, leader: u64, voter: &ServerLine, needs_snapshot: bool) -> Result<()> {
        let opened_at = Instant::now();
        let Some(stream) = self.runtime.block_on(self.old.connect(voter))? else { return Ok(()) };
        let (link, sender) =
            self.runtime.block_on(async { LeaderLink::start(stream, self.old.config.silence_max()) });
        let last_zxid = self
            .progress
            .lock()
            .mirror
            .as_ref()
            .filter(|_| !needs_snapshot)
            .map_or(Zxid::ZERO, Mirror::last_zxid);
        let mut learner =
            Learner::start(link, |packet| drop(sender.send(packet)), self.old.observer_id, last_zxid);
        // It is discarded if the connection ends before the state is consistent.
        let mut fuzzy = None;
        loop {
            let message = learner.receive()?;
            let progress = &mut *self.progress.lock();
            if matches!(message, LeaderMessage::UpToDate) {
                progress.connection = Some(LeaderConnection {
                    leader,
                    opened_at,
                    complete_until: opened_at,
                    lag: Duration::ZERO,
                    is_closed_by_leader: false,
                    sender: Some(sender.clone()),
                    barrier_sent_at: None,
                });
            }
            self.handle(message, progress, &mut fuzzy)?;
        }
    }

    fn handle(
        &self,
        message: LeaderMessage,
        progress: &mut Progress,
        fuzzy: &mut Option<Mirror>,
    ) -> Result<()> {
        match message {
            LeaderMessage::Epoch(epoch) => {
                ensure!(epoch >= progress.epoch, "it leads the old epoch {epoch}");
                progress.epoch = epoch;
            }
            LeaderMessage::Snapshot(mirror) => *fuzzy = Some(*mirror),
            LeaderMessage::Ahead => bail!(Mismatch),
            LeaderMessage::Committed(txn) => {
                fuzzy
                    .as_mut()
                    .or(progress.mirror.as_mut())
                    .context(Mismatch)?
                    .apply(&txn)
                    .context(Mismatch)?;
                if let Some(lines) = txn.server_lines() {
                    progress.voters = self.old.voters(lines)?;
                }
            }
            LeaderMessage::Synchronized(lines) => {
                progress.voters = self.old.voters(&lines)?;
                if let Some(mirror) = fuzzy.take() {
                    review(&mirror, &self.old.config, &self.new)
                        .map_err(|error| ConfigError::general(error.to_string()))?;
                    (progress.mirror, progress.is_replaced) = (Some(mirror), true);
                }
            }
            LeaderMessage::UpToDate => {}
            LeaderMessage::Barrier => {
                if let Some(connection) = &mut progress.connection
                    && let Some(sent_at) = connection.barrier_sent_at.take()
                {
                    (connection.complete_until, connection.lag) = (sent_at, sent_at.elapsed());
                }
            }
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("its history does not continue this copy; if that lasts, the tree is copied again")]
struct Mismatch;
