//! Expires sessions without a heartbeat while this member leads.

use std::sync::Arc;
use std::time::Duration;

use machine::{Applied, Command, Machine, Outcome};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::{Attachment, MemberId, SessionId};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, info};

use crate::apply::Raft;
use crate::election::adaptive_timeouts::AdaptiveTimeouts;
use crate::election::leadership::Leadership;
use crate::entry;
use crate::leader::Sequencer;
use crate::leader::expiry_queue::ExpiryQueue;
use crate::replica::{ApplyHook, Replica};
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;

/// Up to this number, sessions that expire together are logged one by one. For more, the log has
/// only their number, so that the cause stays visible.
const LOGGED_SESSIONS_MAX: usize = 10;

/// Tracks when each session expires. It is empty while this member does not lead.
#[derive(Debug)]
pub(crate) struct SessionTracker {
    tick: Duration,
    timeouts: AdaptiveTimeouts,
    deadlines: Mutex<Option<ExpiryQueue>>,
}

impl SessionTracker {
    /// Creates an empty tracker. It fills when it is started and this member leads.
    pub(crate) fn new(tick: Duration, timeouts: AdaptiveTimeouts) -> Self {
        Self { tick, timeouts, deadlines: Mutex::new(None) }
    }

    /// Starts the task that expires sessions whenever this member leads.
    pub(crate) fn start(
        self: &Arc<Self>,
        tasks: &Tasks,
        leadership: watch_channel::Receiver<Leadership>,
        replica: Arc<Replica>,
        sequencer: Sequencer,
        raft: Raft,
    ) {
        let task = SessionExpiryTask { tracker: self.clone(), leadership, replica, sequencer, raft };
        tasks.spawn("expire sessions", task.run());
    }

    /// Records heartbeats of these sessions and their age, received here or reported by another
    /// member. Returns `false` if this member does not lead: the caller must send them to the
    /// leader.
    #[must_use]
    pub(crate) fn touch(&self, sessions: impl IntoIterator<Item = (SessionId, Duration)>) -> bool {
        let now = Instant::now();
        let mut deadlines = self.deadlines.lock();
        let Some(deadlines) = &mut *deadlines else { return false };
        deadlines.detect_suspension(now);
        for (session, ago) in sessions {
            deadlines.touch(session, now.checked_sub(ago).unwrap_or(now));
        }
        true
    }

    /// Returns the time until each session expires, or `None` if this member does not lead.
    pub(crate) fn deadlines(&self) -> Option<Vec<(Duration, SessionId)>> {
        self.deadlines.lock().as_ref().map(|deadlines| deadlines.remaining(Instant::now()))
    }

    /// How often members report heartbeats to the leader.
    pub(crate) fn touch_interval(&self) -> Duration {
        (self.tick / 8).max(Duration::from_millis(1))
    }

    /// How long members wait for the answer of this leader before they report the heartbeats again.
    pub(crate) fn touch_timeout(&self, leader: MemberId) -> Duration {
        let is_measured = self.timeouts.round_trips().get(leader).is_some();
        let timeout = if is_measured { self.timeouts.silence_max(leader) } else { PEER_REPLY_TIMEOUT };
        timeout.max(self.touch_interval())
    }

    /// Half a tick, which bounds the delay between a deadline and its detection.
    fn check_interval(&self) -> Duration {
        (self.tick / 2).max(Duration::from_millis(1))
    }

    /// Gives every session its full timeout. The caller holds the replica's lock, so no session is
    /// opened or closed meanwhile.
    fn start_tracking(&self, machine: &Machine) {
        let now = Instant::now();
        let mut deadlines =
            ExpiryQueue::new(self.tick, self.check_interval(), self.touch_interval() * 2, now);
        for session in machine.sessions() {
            deadlines.start_timeout(session.id, session.attachment, millis(session.timeout_ms), now);
        }
        *self.deadlines.lock() = Some(deadlines);
    }

    fn stop_tracking(&self) {
        *self.deadlines.lock() = None;
    }

    fn take_expired(&self, has_quorum: bool) -> Vec<(SessionId, Attachment)> {
        let now = Instant::now();
        let mut deadlines = self.deadlines.lock();
        let Some(deadlines) = &mut *deadlines else { return Vec::new() };
        if has_quorum {
            return deadlines.take_expired(now);
        }
        // A leader without a quorum receives no heartbeats from other members. If it reaches them
        // again before another leader is elected, it must not expire all their sessions.
        deadlines.exclude_elapsed_time(now);
        Vec::new()
    }
}

impl ApplyHook for SessionTracker {
    fn applied(&self, _machine: &Machine, _command: &Command, applied: &Applied) {
        let (session, attachment, timeout_ms) = match &applied.outcome {
            Outcome::Opened { session, timeout_ms, .. } => (*session, Attachment::new(1), *timeout_ms),
            Outcome::Attached { session, attachment, timeout_ms, .. } => (*session, *attachment, *timeout_ms),
            Outcome::Closed { session, .. } => {
                if let Some(deadlines) = &mut *self.deadlines.lock() {
                    deadlines.remove(*session);
                }
                return;
            }
            _ => return,
        };
        if let Some(deadlines) = &mut *self.deadlines.lock() {
            deadlines.start_timeout(session, attachment, millis(timeout_ms), Instant::now());
        }
    }

    fn replaced(&self, machine: &Machine) {
        // A leader installs no snapshot, but this member may have become leader after it received
        // one.
        if self.deadlines.lock().is_some() {
            self.start_tracking(machine);
        }
    }
}

/// The task of a [`SessionTracker`].
struct SessionExpiryTask {
    tracker: Arc<SessionTracker>,
    leadership: watch_channel::Receiver<Leadership>,
    replica: Arc<Replica>,
    sequencer: Sequencer,
    raft: Raft,
}

impl SessionExpiryTask {
    async fn run(mut self) {
        loop {
            let term = match self.leadership.wait_for(|leadership| leadership.is_self).await {
                Ok(leadership) => leadership.term,
                Err(_) => return,
            };
            self.replica.read(|machine| self.tracker.start_tracking(machine));
            let mut leadership = self.leadership.clone();
            tokio::select! {
                biased;
                _ = leadership.wait_for(|now| !now.is_self || now.term != term) => {}
                () = self.expire_sessions() => {}
            }
            self.tracker.stop_tracking();
        }
    }

    async fn expire_sessions(&self) {
        let mut ticks = tokio::time::interval(self.tracker.check_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            // Members answer no pings during a long apply. Waiting for its end lets the queue see
            // that time as a suspension, which does not count towards the deadlines.
            self.replica.read(|_| ());
            let expired = self.tracker.take_expired(self.has_quorum());
            if expired.is_empty() {
                continue;
            }
            // Without a sender the sessions are returned again one tick later.
            let Some(sender) = self.sequencer.try_sender() else { continue };
            let few = expired.len() <= LOGGED_SESSIONS_MAX;
            if !few {
                info!(sessions = expired.len(), "expiring many sessions at once");
            }
            for (session, attachment) in expired {
                if few {
                    info!(%session, %attachment, "expiring session");
                } else {
                    debug!(%session, %attachment, "expiring session");
                }
                if sender.push(entry::encode_expiry(session, attachment)).await.is_err() {
                    break;
                }
            }
        }
    }

    fn has_quorum(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // A single member is its own quorum and receives no acknowledgements.
        let alone = metrics.membership_config.membership().voter_ids().count() == 1;
        let silence_max = self.tracker.timeouts.quorum_silence_max();
        alone || metrics.last_quorum_acked.is_some_and(|acked| acked.into_inner().elapsed() <= silence_max)
    }
}

fn millis(timeout_ms: u32) -> Duration {
    Duration::from_millis(timeout_ms.into())
}
