//! Batches session heartbeats and sends them to the leader, with a report about the disk space.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::SessionId;
use proto::peer;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::Code;
use tracing::debug;

use crate::disk_space::DiskSpace;
use crate::election::leadership::Leadership;
use crate::leader::SessionTracker;
use crate::peer::Peers;
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;

/// Every packet of every client is recorded here, from many threads. With this many shards they
/// rarely contend for a lock.
const SHARDS: usize = 64;

/// Number of periods after which the leader is called even without heartbeats to send. This member
/// must know whether the leader can be reached before clients connect. After a failed call the
/// leader is called in every period.
const IDLE_PERIODS_MAX: u32 = 8;

/// The sessions with a client request since the last report to the leader.
#[derive(Debug)]
pub(crate) struct SessionTouches {
    shards: Box<[Mutex<HashMap<SessionId, Instant>>]>,
    /// When the oldest report was sent that no leader has confirmed.
    unconfirmed_since: Mutex<Option<Instant>>,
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
        Self { shards: (0..SHARDS).map(|_| Mutex::default()).collect(), unconfirmed_since: Mutex::new(None) }
    }

    /// For how long this member has tried in vain to report to a leader.
    pub(crate) fn unconfirmed_for(&self) -> Duration {
        self.unconfirmed_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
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
        let mut idle_periods = 0;
        let (mut own_disk, mut leadership) = (self.disk_space.watch_low(), self.leadership.clone());
        loop {
            // The leader must learn of a low disk at once, before the reserve is used up.
            idle_periods = tokio::select! {
                biased;
                _ = ticks.tick() => idle_periods + 1,
                Ok(()) = own_disk.changed() => IDLE_PERIODS_MAX,
                Ok(()) = leadership.changed(), if self.disk_space.is_low() => IDLE_PERIODS_MAX,
            };
            let taken = self.touches.take();
            if taken.is_empty() && idle_periods < IDLE_PERIODS_MAX {
                continue;
            }
            idle_periods = if self.send_or_keep(taken).await { 0 } else { IDLE_PERIODS_MAX };
        }
    }

    /// Sends everything recorded so far, without waiting for the next period.
    pub(crate) async fn flush(&self) {
        let taken = self.touches.take();
        if !taken.is_empty() {
            self.send_or_keep(taken).await;
        }
    }

    /// Returns whether the leader has received the heartbeats. If not, they are kept for the next
    /// attempt.
    async fn send_or_keep(&self, touches: TouchedSessions) -> bool {
        self.touches.unconfirmed_since.lock().get_or_insert_with(Instant::now);
        let Err((unsent, reason)) = self.send(touches).await else {
            *self.touches.unconfirmed_since.lock() = None;
            return true;
        };
        debug!(reason, sessions = unsent.len(), "session heartbeats not sent; trying again");
        // They go to the leader of the next attempt, which may be another one.
        self.touches.restore(unsent);
        false
    }

    async fn send(&self, touches: TouchedSessions) -> Result<(), (TouchedSessions, String)> {
        let leadership = *self.leadership.borrow();
        let Some(leader) = leadership.leader else { return Err((touches, "no leader is known".to_owned())) };
        if leadership.is_self {
            let accepted = self.expiry.touch(touches.iter().map(|(session, at)| (*session, at.elapsed())));
            return if accepted {
                Ok(())
            } else {
                Err((touches, "the new leader does not track sessions yet".to_owned()))
            };
        }
        let record_call =
            |has_answered| self.peers.election().leader_contact.record_call(leadership.term, has_answered);
        let Some(mut peer) = self.peers.ensemble_client(leader) else {
            record_call(false);
            return Err((touches, "the leader has no usable address".to_owned()));
        };
        let ago_ms = |at: &Instant| u32::try_from(at.elapsed().as_millis()).unwrap_or(u32::MAX);
        let message = peer::Touches {
            sessions: touches.iter().map(|(session, _)| session.to_wire()).collect(),
            ago_ms: touches.iter().map(|(_, at)| ago_ms(at)).collect(),
            low_disk: self.disk_space.is_low(),
        };
        let wait = self.expiry.touch_timeout(leader);
        let mut leadership_change = self.leadership.clone();
        let answer = tokio::select! {
            biased;
            answer = tokio::time::timeout(wait, peer.touch(message)) => answer,
            _ = leadership_change.wait_for(|now| *now != leadership) => {
                return Err((touches, "the leader changed".to_owned()));
            }
        };
        record_call(match &answer {
            Ok(Ok(_)) => true,
            // The member can be reached, but it does not lead yet or any more.
            Ok(Err(status)) => status.code() == Code::FailedPrecondition,
            Err(_) => false,
        });
        match answer {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err((touches, status.to_string())),
            Err(_) => Err((touches, format!("no answer within {wait:?}"))),
        }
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
