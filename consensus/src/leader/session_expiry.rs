//! Expires sessions without a heartbeat while this member leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use machine::{Applied, Command, Machine, Outcome};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use proto::limits::ENDING_ITEMS_MAX;
use proto::{Attachment, MemberId, SessionId};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, info};

use crate::apply::Raft;
use crate::election::Election;
use crate::election::leadership::Leadership;
use crate::leader::Sequencer;
use crate::leader::expiry_queue::ExpiryQueue;
use crate::leader::outages::{Outages, Service};
use crate::leader::sequencer::ProposalSender;
use crate::replica::{ApplyHook, Replica};
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;
use crate::{Config, entry};

/// Up to this number, sessions that expire together are logged one by one. For more, the log has
/// only their number, so that the cause stays visible.
const LOGGED_SESSIONS_MAX: usize = 10;

/// The longest interval between two reports of a member. A leader learns by them who can call it.
const TOUCH_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Tracks when each session expires. It is empty while this member does not lead.
#[derive(Debug)]
pub(crate) struct SessionTracker {
    own: MemberId,
    tick: Duration,
    timeout_min: Duration,
    election: Election,
    /// The term that this member leads, and the deadlines in it.
    deadlines: Mutex<Option<(u64, ExpiryQueue)>>,
    /// By when the next report of each member must arrive.
    reports_due: Mutex<BTreeMap<u64, Instant>>,
}

impl SessionTracker {
    /// Creates an empty tracker. It fills when it is started and this member leads.
    pub(crate) fn new(config: &Config, election: Election) -> Self {
        Self {
            own: config.member,
            tick: config.tick,
            timeout_min: config.session_timeout_min,
            election,
            deadlines: Mutex::default(),
            reports_due: Mutex::default(),
        }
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

    /// Records a member's report: its active sessions, each with the age of its last request. The
    /// member reports once in `interval`, or in a tick if it does not say.
    ///
    /// Returns the age of the newest heartbeat that a quorum has answered. A later leader may have
    /// been elected since then, and does not know the report. Returns `None` if this member does
    /// not lead: the caller must send the report to the leader.
    pub(crate) fn report(
        &self,
        member: u64,
        interval: Option<Duration>,
        sessions: impl IntoIterator<Item = (SessionId, Duration)>,
    ) -> Option<Duration> {
        let now = Instant::now();
        let silence_max = self.election.timeouts.silence_max(MemberId::new(member));
        self.reports_due.lock().insert(member, now + 2 * interval.unwrap_or(self.tick) + silence_max);
        self.election.heartbeat_acks.record_call(member);
        let term = {
            let mut deadlines = self.deadlines.lock();
            let (term, deadlines) = deadlines.as_mut()?;
            deadlines.detect_suspension(now);
            for (session, ago) in sessions {
                deadlines.touch(session, now.checked_sub(ago).unwrap_or(now));
            }
            *term
        };
        self.election.quorum(term).confirmed_at().map(|at| at.elapsed())
    }

    /// Returns the time until each session expires, or `None` if this member does not lead.
    pub(crate) fn deadlines(&self) -> Option<Vec<(Duration, SessionId)>> {
        self.deadlines.lock().as_ref().map(|(_, deadlines)| deadlines.remaining(Instant::now()))
    }

    /// The shortest timeout of a session on this member.
    pub(crate) fn timeout_min(&self) -> Duration {
        self.timeout_min
    }

    /// How often members report heartbeats to the leader, and the leader checks the deadlines.
    pub(crate) fn touch_interval(&self) -> Duration {
        (self.tick.min(self.timeout_min) / 8).clamp(Duration::from_millis(1), TOUCH_INTERVAL_MAX)
    }

    /// Gives every session its full timeout. The caller holds the replica's lock, so no session is
    /// opened or closed meanwhile.
    fn start_tracking(&self, term: u64, machine: &Machine) {
        let now = Instant::now();
        // A member with longer session timeouts than this one may report less often.
        let touch_delay_max = 2 * (self.tick / 8).min(TOUCH_INTERVAL_MAX);
        let mut deadlines = ExpiryQueue::new(self.tick, self.tick / 2, touch_delay_max, now);
        for session in machine.sessions() {
            deadlines.start_timeout(session.id, session.attachment, millis(session.timeout_ms), now);
        }
        *self.deadlines.lock() = Some((term, deadlines));
    }

    fn stop_tracking(&self) {
        *self.deadlines.lock() = None;
    }

    fn with_deadlines<T>(&self, change: impl FnOnce(&mut ExpiryQueue) -> T) -> Option<T> {
        self.deadlines.lock().as_mut().map(|(_, deadlines)| change(deadlines))
    }

    /// Whether a quorum answers this leader and reports to it. Otherwise most members serve no
    /// clients, or cannot say which of them are alive.
    fn is_in_contact(&self, term: u64) -> bool {
        let now = Instant::now();
        let reports_due = self.reports_due.lock().clone();
        let reports =
            |voter| voter == self.own.get() || reports_due.get(&voter).is_some_and(|due| *due >= now);
        self.election.quorum(term).has_quorum()
            && self.election.voters().is_quorum(reports)
            && !self.election.leader_contact.is_transferred(term)
    }
}

impl ApplyHook for SessionTracker {
    fn applied(&self, _machine: &Machine, _command: &Command, applied: &Applied) {
        let (session, attachment, timeout_ms) = match &applied.outcome {
            Outcome::Opened { session, timeout_ms, .. } => (*session, Attachment::new(1), *timeout_ms),
            Outcome::Attached { session, attachment, timeout_ms, .. } => (*session, *attachment, *timeout_ms),
            Outcome::Closed { session, .. } => {
                self.with_deadlines(|deadlines| deadlines.remove(*session));
                return;
            }
            _ => return,
        };
        self.with_deadlines(|it| it.start_timeout(session, attachment, millis(timeout_ms), Instant::now()));
    }

    fn replaced(&self, machine: &Machine) {
        // A leader installs no snapshot, but this member may have become leader after it received
        // one.
        let term = self.deadlines.lock().as_ref().map(|(term, _)| *term);
        if let Some(term) = term {
            self.start_tracking(term, machine);
        }
    }
}

/// How often the leader looks whether a portion of expiries is applied.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(1);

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
            self.replica.read(|machine| self.tracker.start_tracking(term, machine));
            let mut leadership = self.leadership.clone();
            tokio::select! {
                biased;
                _ = leadership.wait_for(|now| !now.is_self || now.term != term) => {}
                () = self.expire_sessions(term) => {}
            }
            self.tracker.stop_tracking();
        }
    }

    async fn expire_sessions(&self, term: u64) {
        let tracker = &*self.tracker;
        // Members disconnect their clients after a third of the shortest timeout.
        let mut outages = Outages::new(tracker.timeout_min / 4, tracker.election.timeouts.patience());
        let mut ticks = tokio::time::interval(tracker.touch_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            // Members answer no pings during a long apply. Waiting for its end lets the queue see
            // that time as a suspension, which does not count towards the deadlines.
            self.replica.read(|_| ());
            let expired = match self.check_service(term, &mut outages) {
                Service::Running => tracker.with_deadlines(|it| it.take_expired(Instant::now())),
                Service::Interrupted => {
                    tracker.with_deadlines(|it| it.exclude_elapsed_time(Instant::now()));
                    continue;
                }
                Service::Restored => {
                    self.replica.read(|machine| tracker.start_tracking(term, machine));
                    debug!("clients can be served again: each session has its full timeout");
                    continue;
                }
            };
            let expired = expired.unwrap_or_default();
            if expired.is_empty() {
                continue;
            }
            // Sessions that are not proposed now are returned again one tick later.
            let Some(sender) = self.sequencer.try_sender() else { continue };
            tokio::select! {
                biased;
                () = sender.ended() => {}
                () = self.propose_expiries(&sender, expired) => {}
            }
        }
    }

    /// Proposes the end of these sessions in portions, so that writes enter the log in between.
    async fn propose_expiries(&self, sender: &ProposalSender, expired: Vec<(SessionId, Attachment)>) {
        let few = expired.len() <= LOGGED_SESSIONS_MAX;
        if !few {
            info!(sessions = expired.len(), "expiring many sessions at once");
        }
        let mut items = 0;
        for (session, attachment) in expired {
            if few {
                info!(%session, %attachment, "expiring session");
            } else {
                debug!(%session, %attachment, "expiring session");
            }
            items += self.replica.read(|machine| machine.items_of_session(session));
            if sender.push(entry::encode_expiry(session, attachment)).await.is_err() {
                return;
            }
            if items >= ENDING_ITEMS_MAX {
                let lives = |it: &Machine| it.session(session).is_some_and(|it| it.attachment == attachment);
                while self.replica.read(lives) {
                    tokio::time::sleep(EXPIRY_CHECK_INTERVAL).await;
                }
                items = 0;
            }
        }
    }

    fn check_service(&self, term: u64, outages: &mut Outages) -> Service {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::SessionsAgeInOutage) {
            let has_quorum = self.tracker.election.quorum(term).has_quorum();
            return if has_quorum { Service::Running } else { Service::Interrupted };
        }
        let is_in_contact = self.tracker.is_in_contact(term);
        outages.check(&self.raft.metrics().borrow_watched(), is_in_contact)
    }
}

fn millis(timeout_ms: u32) -> Duration {
    Duration::from_millis(timeout_ms.into())
}
