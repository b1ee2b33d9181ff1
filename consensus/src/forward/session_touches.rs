//! Reports the active sessions to the leader, whose answer renews the right to serve them.
//!
//! The report also says whether this member's disk is low.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::limits::STALL_TIMEOUT;
use proto::{MemberId, SessionId, peer};
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};
use tonic::{Code, Status};
use tracing::debug;

use crate::disk_space::DiskSpace;
use crate::election::leadership::Leadership;
use crate::leader::SessionTracker;
use crate::peer::Peers;
use crate::raft::convert::encode_millis;
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;

/// Every packet of every client is recorded here, from many threads. With this many shards they
/// rarely contend for a lock.
const SHARDS: usize = 64;

/// The sessions with a client request since the last report to the leader.
#[derive(Debug)]
pub(crate) struct SessionTouches {
    shards: Box<[Mutex<HashMap<SessionId, Instant>>]>,
    created_at: Instant,
    /// Microseconds from `created_at` to [`Self::confirmed_at`]. Each request reads it.
    confirmed_after: AtomicU64,
}

impl SessionTouches {
    /// Starts the task that reports to the leader, as often as the leader expects it.
    pub(crate) fn start(
        tasks: &Tasks,
        leadership: watch_channel::Receiver<Leadership>,
        peers: Peers,
        expiry: Arc<SessionTracker>,
        disk_space: Arc<DiskSpace>,
    ) -> (Arc<Self>, TouchSender) {
        let touches = Arc::new(Self::new());
        let period = expiry.touch_interval();
        let sender = TouchSender { touches: touches.clone(), leadership, peers, expiry, disk_space, period };
        tasks.spawn("send session heartbeats", sender.clone().run());
        (touches, sender)
    }

    fn new() -> Self {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Self { shards, created_at: Instant::now(), confirmed_after: AtomicU64::new(0) }
    }

    /// The time up to which a leader with a quorum knows all requests of this member's clients. It
    /// only moves when a report is answered, so it grows old if anything on the way is blocked.
    pub(crate) fn confirmed_at(&self) -> Instant {
        self.created_at + Duration::from_micros(self.confirmed_after.load(Ordering::Relaxed))
    }

    fn confirm(&self, at: Instant) {
        #[cfg(any(test, feature = "simulation"))]
        let at = if is_injected(Bug::ConfirmationNeverAges) { at + Duration::from_secs(3_600) } else { at };
        let micros = at.saturating_duration_since(self.created_at).as_micros();
        self.confirmed_after.fetch_max(u64::try_from(micros).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Records a heartbeat of the session's client.
    pub(crate) fn touch(&self, session: SessionId) {
        self.shard(session).lock().insert(session, Instant::now());
    }

    /// Restores what could not be sent, unless a newer heartbeat was recorded meanwhile.
    fn restore(&self, unsent: TouchedSessions) {
        for (session, at) in unsent {
            self.shard(session).lock().entry(session).or_insert(at);
        }
    }

    fn take(&self) -> TouchedSessions {
        let mut taken = Vec::new();
        for shard in &self.shards {
            let mut shard = shard.lock();
            // Most shards are empty, and replacing the map costs more than this check.
            if !shard.is_empty() {
                taken.extend(std::mem::take(&mut *shard));
            }
        }
        taken
    }

    /// The low bits of a session id are those of the zxid at which it was opened, so they spread
    /// well.
    fn shard(&self, session: SessionId) -> &Mutex<HashMap<SessionId, Instant>> {
        let shard = session.to_wire().unsigned_abs() % SHARDS as u64;
        &self.shards[usize::try_from(shard).unwrap_or(0)]
    }
}

/// Sessions, each with the time of its client's last request.
type TouchedSessions = Vec<(SessionId, Instant)>;

/// Sends [`SessionTouches`] to the leader.
#[derive(Clone, Debug)]
pub(crate) struct TouchSender {
    touches: Arc<SessionTouches>,
    leadership: watch_channel::Receiver<Leadership>,
    peers: Peers,
    expiry: Arc<SessionTracker>,
    disk_space: Arc<DiskSpace>,
    period: Duration,
}

impl TouchSender {
    async fn run(self) {
        let mut ticks = tokio::time::interval(self.period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut own_disk = self.disk_space.watch_low();
        let mut leadership = self.leadership.clone();
        let mut led_term = None;
        loop {
            // Also without sessions, because the answer renews the right to serve. The leader must
            // learn of a low disk at once, before the reserve is used up.
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                Ok(()) = own_disk.changed() => {}
                Ok(()) = leadership.changed() => {}
            }
            let now = *leadership.borrow();
            if now.is_self {
                led_term = Some(now.term);
            } else if let Some(lost_term) = led_term.take_if(|_| now.leader.is_some()) {
                self.count_lost_heartbeats(lost_term, now.term);
            }
            self.report().await;
        }
    }

    /// A leader that was deposed has just failed to reach the others. So one more call without an
    /// answer shows a one-way link.
    fn count_lost_heartbeats(&self, lost_term: u64, term: u64) {
        let contact = &self.peers.election().leader_contact;
        if !contact.is_transferred(lost_term) {
            contact.record_wait(term, STALL_TIMEOUT.saturating_sub(self.period));
        }
    }

    /// Sends everything recorded so far. What no leader confirms is kept for the next report.
    pub(crate) async fn report(&self) {
        let taken_at = Instant::now();
        let touches = self.touches.take();
        match self.send(&touches).await {
            Ok(quorum_age) => {
                // A later leader gives each session its full timeout from its election on. A report
                // is worth less: the client's last request may be a third of the timeout older.
                let discount = quorum_age.saturating_sub(self.expiry.timeout_min() / 3);
                taken_at.checked_sub(discount).inspect(|at| self.touches.confirm(*at));
            }
            Err(reason) => {
                debug!(reason, sessions = touches.len(), "session heartbeats not sent; trying again");
                self.touches.restore(touches);
            }
        }
    }

    /// Returns the age of the leader's evidence that it leads.
    async fn send(&self, touches: &[(SessionId, Instant)]) -> Result<Duration, String> {
        let leadership = *self.leadership.borrow();
        let leader = leadership.leader.ok_or("no leader is known")?;
        if leadership.is_self {
            let sessions = touches.iter().map(|(session, at)| (*session, at.elapsed()));
            let quorum_age = self.expiry.report(leader.get(), Some(self.period), sessions);
            return quorum_age.ok_or_else(|| "no quorum has confirmed this leader".to_owned());
        }
        let contact = &self.peers.election().leader_contact;
        let count_wait = async {
            loop {
                sleep(self.period).await;
                contact.record_wait(leadership.term, self.period);
            }
        };
        let mut leadership_change = self.leadership.clone();
        let answer = tokio::select! {
            biased;
            answer = self.call(leader, touches) => answer,
            _ = leadership_change.wait_for(|now| *now != leadership) => return Err("the leader changed".to_owned()),
            never = count_wait => never,
        };
        match &answer {
            // With this code the member can be reached, but it does not lead yet or any more.
            Err(status) if status.code() != Code::FailedPrecondition => {
                contact.record_wait(leadership.term, self.period);
            }
            _ => contact.record_answer(leadership.term),
        }
        answer.map_err(|status| status.to_string())
    }

    async fn call(&self, leader: MemberId, touches: &[(SessionId, Instant)]) -> Result<Duration, Status> {
        let peer = self.peers.ensemble_client(leader);
        let mut peer = peer.ok_or_else(|| Status::unavailable("the leader has no usable address"))?;
        let message = peer::Touches {
            sessions: touches.iter().map(|(session, _)| session.to_wire()).collect(),
            ago_ms: touches.iter().map(|(_, at)| encode_millis(at.elapsed())).collect(),
            low_disk: self.disk_space.is_low(),
            interval_ms: encode_millis(self.period),
        };
        let answer = timeout(self.peers.timeouts().patience(), peer.touch(message)).await;
        let noted = answer.map_err(|_| Status::deadline_exceeded("no answer within syncLimit"))??;
        Ok(Duration::from_millis(noted.get_ref().quorum_age_ms.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_is_reported_once_per_period() {
        let touches = SessionTouches::new();
        for id in [5, 5, 5, 69, 0x0300_0000_0000_0005] {
            touches.touch(SessionId::from_wire(id));
        }
        let mut sent: Vec<_> = touches.take().into_iter().map(|(session, _)| session.to_wire()).collect();
        sent.sort_unstable();
        assert_eq!(sent, [5, 69, 0x0300_0000_0000_0005]);
        assert!(touches.take().is_empty());
    }

    /// Heartbeats that are reported late do not keep a dead session alive.
    #[tokio::test(start_paused = true)]
    async fn unsent_touches_keep_their_time() {
        let (touches, session) = (SessionTouches::new(), SessionId::from_wire(5));
        touches.touch(session);
        let (unsent, at) = (touches.take(), Instant::now());
        tokio::time::advance(Duration::from_secs(1)).await;
        touches.restore(unsent.clone());
        assert_eq!(touches.take(), [(session, at)]);
        touches.touch(session);
        touches.restore(unsent);
        assert_eq!(touches.take(), [(session, at + Duration::from_secs(1))]);
    }
}
