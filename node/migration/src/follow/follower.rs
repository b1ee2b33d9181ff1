//! Follows ZooKeeper's leader as an observer, and applies its transactions to the mirror.
//!
//! The *mirror* is an in-memory copy of ZooKeeper's state. The *follower* is the member's thread
//! that keeps it current, not a ZooKeeper follower. It repeats these steps:
//!
//! 1. Try each of ZooKeeper's voters, until one turns out to be the leader.
//! 2. Receive a snapshot, or only the transactions that the mirror lacks.
//! 3. Apply each committed transaction, until the connection ends.
//!
//! The thread shares a [`Progress`] with the member's main loop, the
//! [supervisor](super::supervisor). To learn how current the mirror is, the supervisor sends
//! *barriers*: once the leader has answered one, the mirror has everything that the leader had
//! committed when the barrier was sent.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use node_config::{Config, ConfigError, ServerLine};
use parking_lot::Mutex;
use proto::{MemberId, Zxid};
use runtime::log_limiter::LogLimiter;
use tokio::runtime::Handle;
use zookeeper_data::learner::{self, LeaderMessage, Learner};
use zookeeper_data::{InvalidPath, Mirror};

use super::leader_link::{LeaderLink, PacketSender, is_closed_by_leader};
use super::old_ensemble::{OldEnsemble, ServerLines};
use super::proof::Event;
use super::takeover_search::Sighting;
use crate::process::{Print, Process};
use crate::record::OldServer;
use crate::review::review_state;

/// Pause between two searches for the leader. It doubles with each failed handshake.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DOUBLINGS_MAX: u32 = 4;

/// The state that the follower shares with the supervisor.
#[derive(Default)]
pub(super) struct Progress {
    /// The last consistent state.
    pub(super) mirror: Option<Mirror>,
    /// Whether a snapshot has replaced the mirror since the supervisor last cleared this flag.
    pub(super) is_replaced: bool,
    /// The highest epoch of any leader seen so far.
    pub(super) epoch: u64,
    /// Whether a leader is sending its snapshot.
    pub(super) is_receiving_snapshot: bool,
    /// ZooKeeper's current server lines.
    lines: ServerLines,
    /// The servers of `lines`.
    pub(super) servers: BTreeMap<MemberId, OldServer>,
    /// Whether the leader's own server lines have client ports.
    pub(super) publishes_client_ports: bool,
    /// The last connection that has completed its handshake.
    pub(super) connection: Option<LeaderConnection>,
    /// The observations for the [proof](super::proof) that the supervisor has not taken yet.
    pub(super) events: Vec<Event>,
    /// Which ensemble serves, or `None` while the member follows.
    pub(super) sighting: Option<Sighting>,
    /// Whether the member has its data, so that the follower must end.
    pub(super) has_ended: bool,
    /// Whether the leader's last commit has arrived. The connection reads it without the lock.
    pub(super) is_drained: Arc<AtomicBool>,
}

impl Progress {
    pub(super) fn is_following(&self) -> bool {
        self.connection.as_ref().is_some_and(LeaderConnection::is_open)
    }
}

/// One connection to a leader.
pub(super) struct LeaderConnection {
    pub(super) leader: MemberId,
    pub(super) epoch: u64,
    /// The round trip of the last barrier.
    pub(super) lag: Duration,
    /// When the last answered barrier was sent. The mirror has all commits until then.
    complete_until: Instant,
    /// `None` once the connection is closed.
    sender: Option<PacketSender>,
    /// When the barrier in flight was sent, if there is one.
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
            // If this fails, the follower thread notices the closed connection itself.
            let _ = sender.send(learner::barrier());
        }
    }
}

/// The thread that decodes and applies.
pub(super) struct Follower {
    old: Arc<OldEnsemble>,
    /// The member's own configuration.
    new: Config,
    progress: Arc<Mutex<Progress>>,
    runtime: Handle,
    print: Print,
}

impl Follower {
    /// Starts the thread. It ends when the member stops following, or with an error that a retry
    /// cannot fix.
    pub(super) fn spawn(
        old: Arc<OldEnsemble>,
        process: &Process<'_>,
        progress: Arc<Mutex<Progress>>,
    ) -> Result<JoinHandle<anyhow::Error>> {
        let Process { config, runtime, print, .. } = *process;
        print(&format!("starting    as observer {}. ZooKeeper is not changed", old.observer_id));
        let follower = Self { old, new: config.clone(), progress, runtime: runtime.handle().clone(), print };
        follower.set_servers(&mut follower.progress.lock(), "")?;
        Ok(thread::spawn(|| follower.run()))
    }

    /// Follows one leader after the other. Returns the reason why the thread ends.
    fn run(self) -> anyhow::Error {
        // Both count only connections that have ended during the handshake.
        let mut failures = 0;
        let mut mismatches = 0;
        let log_limiter = LogLimiter::default();

        loop {
            let lines = self.progress.lock().lines.clone();
            for (id, voter) in lines.iter().filter(|(_, line)| !line.observer) {
                if self.progress.lock().has_ended {
                    return anyhow!("the member is no longer following ZooKeeper");
                }

                // A single mismatch is usually a race, because a leader sends transactions before
                // it applies them. Request a snapshot only after the second.
                let Err(error) = self.follow(*id, voter, mismatches > 1) else { continue };
                // A retry cannot fix these errors.
                if error.is::<ConfigError>() || error.is::<InvalidPath>() {
                    return ConfigError::general(format!("{error:#}")).into();
                }

                let is_closed = is_closed_by_leader(&error);
                let was_following = self.end_connection(is_closed);
                if was_following {
                    failures = 0;
                    mismatches = 0;
                } else {
                    failures += 1;
                    mismatches += u32::from(error.is::<Mismatch>());
                }

                let reason =
                    if is_closed { "it closed the connection".to_owned() } else { format!("{error:#}") };
                let is_new = was_following || log_limiter.allows(&(*id, reason.clone()));
                if is_new && !self.progress.lock().has_ended {
                    (self.print)(&format!("lost        server {id}: {reason}"));
                }
            }
            thread::sleep(RETRY_DELAY * (1 << failures.min(RETRY_DOUBLINGS_MAX)));
        }
    }

    /// Marks the connection as closed. Returns whether it had completed its handshake.
    fn end_connection(&self, is_closed_by_leader: bool) -> bool {
        let mut progress = self.progress.lock();
        progress.is_receiving_snapshot = false;
        let Some(connection) = progress.connection.as_mut().filter(|connection| connection.is_open()) else {
            return false;
        };

        connection.sender = None;
        let at = Instant::now();
        progress.events.push(if is_closed_by_leader {
            Event::LeaderClosed { at }
        } else {
            Event::LinkFailed
        });
        true
    }

    /// Follows a voter until the connection fails. Returns `Ok` if it does not lead.
    fn follow(&self, leader: MemberId, voter: &ServerLine, needs_snapshot: bool) -> Result<()> {
        let opened_at = Instant::now();
        let Some(stream) = self.runtime.block_on(self.old.connect(voter))? else { return Ok(()) };
        let is_drained = self.progress.lock().is_drained.clone();
        let (link, sender) = self
            .runtime
            .block_on(async { LeaderLink::start(stream, self.old.config.silence_max(), is_drained) });

        // The leader answers zxid 0 with a snapshot.
        let mirror_zxid = self.progress.lock().mirror.as_ref().map_or(Zxid::ZERO, Mirror::last_zxid);
        let last_zxid = if needs_snapshot { Zxid::ZERO } else { mirror_zxid };
        let mut learner =
            Learner::start(link, |packet| drop(sender.send(packet)), self.old.observer_id.get(), last_zxid);

        // A fuzzy snapshot is discarded if the connection ends before the state is consistent.
        let mut fuzzy = None;
        loop {
            let message = learner.receive()?;
            let progress = &mut *self.progress.lock();
            if progress.has_ended {
                return Ok(());
            }

            if matches!(message, LeaderMessage::UpToDate) {
                progress.is_receiving_snapshot = false;
                progress.sighting = None;
                progress.connection = Some(LeaderConnection {
                    leader,
                    epoch: progress.epoch,
                    lag: Duration::ZERO,
                    complete_until: opened_at,
                    sender: Some(sender.clone()),
                    barrier_sent_at: None,
                });
            }
            self.handle(message, progress, &mut fuzzy)?;
        }
    }

    /// Processes one message of the leader. `fuzzy` is a snapshot that is not consistent yet: it
    /// takes the transactions until the handshake is complete, and then replaces the mirror.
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
                progress.is_receiving_snapshot = true;
                progress.events.push(Event::LeaderFound);
            }
            LeaderMessage::Snapshot(mirror) => *fuzzy = Some(*mirror),
            LeaderMessage::Ahead => bail!(Mismatch),
            LeaderMessage::Committed(txn) => {
                let target = fuzzy.as_mut().or(progress.mirror.as_mut()).context(Mismatch)?;
                target.apply(&txn).context(Mismatch)?;
                progress.events.push(Event::Committed { at: Instant::now() });
                if let Some(lines) = txn.server_lines() {
                    progress.events.push(Event::VotersChanged);
                    self.set_servers(progress, lines)?;
                }
            }
            LeaderMessage::ServerLines(lines) => self.set_servers(progress, &lines)?,
            LeaderMessage::UpToDate => {
                if let Some(mirror) = fuzzy.take() {
                    review_state(&mirror, &self.old.config, &self.new)
                        .map_err(|error| ConfigError::general(error.to_string()))?;
                    progress.mirror = Some(mirror);
                    progress.is_replaced = true;
                }
            }
            LeaderMessage::Barrier => {
                if let Some(connection) = &mut progress.connection
                    && let Some(sent_at) = connection.barrier_sent_at.take()
                {
                    connection.complete_until = sent_at;
                    connection.lag = sent_at.elapsed();
                    progress.events.push(Event::BarrierAnswered { sent_at });
                }
            }
        }
        Ok(())
    }

    /// Takes the servers from the leader's server lines, or from `zoo.cfg` if there are none.
    fn set_servers(&self, progress: &mut Progress, lines: &str) -> Result<()> {
        progress.lines = self.old.server_lines(lines)?;
        progress.servers = progress.lines.iter().map(|(id, line)| (*id, self.old.server(line))).collect();
        // In a server line, the client port follows a semicolon.
        progress.publishes_client_ports = lines.contains(';');
        Ok(())
    }
}

/// The leader's transactions do not continue the mirror.
#[derive(Debug, thiserror::Error)]
#[error("its history does not continue this copy; if that lasts, the tree is copied again")]
struct Mismatch;
