//! Reports to the leader when each client was last heard from.
//!
//! Only the leader expires sessions, but a client talks to any member. So:
//!
//! 1. Each packet from a client *touches* its session in [`SessionTouches`].
//! 2. Several times a second, [`TouchSender`] sends the new touches to the leader in a *report*. If
//!    that fails, they are kept for the next one.
//! 3. The leader's answer *confirms* the report. This member answers its clients only while the
//!    last confirmation is recent, because their sessions may otherwise have expired.
//!
//! A session is *attached* to the process that has its connection. A report also says whether this
//! member is low on disk space. The leader's side is `leader/session_tracker`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use machine::{Applied, Command, Machine, Session};
use parking_lot::Mutex;
use proto::peer::{TouchReply, Touches};
use proto::{Attachment, MemberId, SessionId, lease};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::convert::encode_millis;
use storage::replica::ApplyHook;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};
use tracing::debug;

use super::renewals::RenewalQueue;
use crate::election::leadership::Leadership;
use crate::leader::{LastAnswer, SessionTracker, changed_session};
use crate::node::RaftNode;
use crate::peer::Peers;

/// Every packet of every client is recorded here, from many threads. With this many shards they
/// rarely contend for a lock.
const SHARDS: usize = 64;

/// Covers the rounding of the times in a report.
const SILENCE_MARGIN: Duration = Duration::from_millis(5);

/// The last sign of life of each session that is attached to this process, or is about to be.
#[derive(Debug)]
pub(crate) struct SessionTouches {
    member: MemberId,
    /// Distinguishes this process from other runs of the member.
    boot: u64,
    shards: [Mutex<HashMap<SessionId, Touch>>; SHARDS],
    created_at: Instant,
    /// Microseconds from `created_at` to [`Self::confirmed_at`]. Each request reads it.
    confirmed_after: AtomicU64,
    pub(crate) renewals: RenewalQueue,
}

/// The last sign of life of one session.
#[derive(Clone, Copy, Debug)]
struct Touch {
    at: Instant,
    /// The term in which it was last reported.
    reported_in: Option<u64>,
    /// `None` if the session is not attached here.
    attached: Option<LocalAttachment>,
    connection: ConnectionState,
}

/// Whether a connection of this process serves the session. It only advances, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionState {
    /// No connection reads the client's socket yet.
    Attaching,
    /// It reads the client's socket, and ends if it finds the client silent for its timeout.
    Serving,
    /// The client can no longer be heard over this connection.
    Ended,
}

/// What the log says about a session that is attached to this process.
#[derive(Clone, Copy, Debug)]
struct LocalAttachment {
    attachment: Attachment,
    timeout: Duration,
}

impl Touch {
    const fn new(at: Instant, attached: Option<LocalAttachment>) -> Self {
        Self { at, reported_in: None, attached, connection: ConnectionState::Attaching }
    }

    fn attachment(&self) -> Option<Attachment> {
        self.attached.map(|attached| attached.attachment)
    }

    /// Keeps a report from showing a whole timeout of silence before the connection has detected
    /// it. On an overloaded member, the client's pings may merely be unread.
    fn postpone_silence(&mut self, now: Instant) {
        if let Some(attached) = self.attached
            && self.connection == ConnectionState::Serving
            && let Some(oldest) = (now + SILENCE_MARGIN).checked_sub(attached.timeout)
            && self.at < oldest
        {
            self.at = oldest;
            self.reported_in = None;
        }
    }

    /// Whether the leader of `term` must learn of this touch.
    fn needs_report(&self, term: u64, now: Instant) -> bool {
        let Some(reported_in) = self.reported_in else { return true };
        if reported_in == term {
            return false;
        }

        // A new leader needs an old touch only when the client has missed a ping. That keeps the
        // first report of a term small.
        self.attached.is_some_and(|attached| now - self.at >= lease::PING_MISSED.of(attached.timeout))
    }
}

impl SessionTouches {
    pub(crate) fn new(member: MemberId, boot: u64) -> Self {
        let shards = std::array::from_fn(|_| Mutex::default());
        Self {
            member,
            boot,
            shards,
            created_at: Instant::now(),
            confirmed_after: 0.into(),
            renewals: RenewalQueue::default(),
        }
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

    /// Records that the session's client was alive `at` this time, for the next report.
    pub(crate) fn touch(&self, session: SessionId, at: Instant) {
        let mut shard = self.shard(session).lock();
        let touch = shard.entry(session).or_insert(Touch::new(at, None));
        touch.at = touch.at.max(at);
        touch.reported_in = None;
    }

    /// Records that a connection reads the client's socket, until [`Self::disconnected`].
    pub(crate) fn connected(&self, session: SessionId, attachment: Attachment) {
        if let Some(touch) = self.shard(session).lock().get_mut(&session)
            && touch.attachment() == Some(attachment)
        {
            touch.connection = ConnectionState::Serving;
        }
    }

    /// Records that the client can no longer be heard over this attachment.
    pub(crate) fn disconnected(&self, session: SessionId, attachment: Attachment) {
        if let Some(touch) = self.shard(session).lock().get_mut(&session)
            && touch.attachment() == Some(attachment)
        {
            touch.connection = ConnectionState::Ended;
            touch.reported_in = None;
        }
    }

    /// Returns what the leader of `term` must learn, and forgets sessions that are not attached.
    fn take(&self, term: u64, now: Instant) -> Vec<(SessionId, Touch)> {
        let mut taken = Vec::new();
        for shard in &self.shards {
            shard.lock().retain(|session, touch| {
                touch.postpone_silence(now);
                if touch.needs_report(term, now) {
                    touch.reported_in = Some(term);
                    taken.push((*session, *touch));
                }
                touch.attached.is_some()
            });
        }
        taken
    }

    /// Starts tracking a session, if it is attached here.
    fn adopt(&self, session: &Session) {
        let is_attached_here =
            session.connection.member == self.member && session.connection.boot == self.boot;
        if !is_attached_here {
            return;
        }

        let timeout = Duration::from_millis(session.timeout_ms.into());
        let attached = Some(LocalAttachment { attachment: session.attachment, timeout });
        self.shard(session.id).lock().entry(session.id).or_insert(Touch::new(Instant::now(), attached));
    }

    /// The low bits of a session id grow with the zxid, so they spread well.
    fn shard(&self, session: SessionId) -> &Mutex<HashMap<SessionId, Touch>> {
        &self.shards[usize::from(session.to_wire().to_le_bytes()[0]) % SHARDS]
    }
}

impl ApplyHook for SessionTouches {
    fn applied(&self, machine: &Machine, _command: &Command, applied: &Applied) {
        let Some(id) = changed_session(applied) else { return };
        self.shard(id).lock().remove(&id);
        if let Some(session) = machine.session(id) {
            self.adopt(session);
        }
    }

    fn replaced(&self, machine: &Machine) {
        for shard in &self.shards {
            let attachment = |id| machine.session(id).map(|session| session.attachment);
            shard.lock().retain(|id, touch| touch.attachment() == attachment(*id));
        }

        for session in machine.sessions() {
            self.adopt(session);
        }
    }
}

/// Sends [`SessionTouches`] to the leader.
#[derive(Clone)]
pub(crate) struct TouchSender {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) touches: Arc<SessionTouches>,
    pub(crate) peers: Peers,
    pub(crate) tracker: Arc<SessionTracker>,
}

impl TouchSender {
    /// Reports as often as the leader expects it.
    pub(crate) async fn run(self) {
        let mut leadership = self.node.leadership.clone();
        let mut status = self.node.status.clone();

        let mut ticks = self.peers.election().metronome().ticks(self.tracker.touch_interval());
        let mut own_disk = self.node.disk_space.watch_low();
        loop {
            // Report even without sessions, because the answer renews the right to serve. The
            // leader must learn of a low disk at once, before the reserve is used up.
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                Ok(()) = own_disk.changed() => {}
                Ok(()) = leadership.changed() => {}
                Ok(()) = status.changed() => {}
            }
            self.report().await;
        }
    }

    /// Sends everything recorded so far. If no leader answers, it is kept for the next report.
    pub(crate) async fn report(&self) {
        let renewals = self.touches.renewals.take();
        let leadership = *self.node.leadership.borrow();
        let Some(leader) = leadership.leader else { return };

        let taken_at = Instant::now();
        let touches = self.touches.take(leadership.term, taken_at);
        let report = Touches {
            sessions: touches.iter().map(|(session, _)| session.to_wire()).collect(),
            ago_ms: touches.iter().map(|(_, touch)| encode_millis(taken_at - touch.at)).collect(),
            attachments: touches
                .iter()
                .map(|(_, touch)| touch.attachment().map_or(0, Attachment::get))
                .collect(),
            disconnected: touches
                .iter()
                .map(|(_, touch)| touch.connection == ConnectionState::Ended)
                .collect(),
            low_disk: self.node.disk_space.is_low(),
            interval_ms: encode_millis(self.tracker.touch_interval()),
            term: leadership.term,
            boot: self.touches.boot,
            last_seen: self.tracker.last_seen_claims(),
            clock_ms: self.tracker.leader_clock_ms(leadership.term, taken_at),
            reconnecting: renewals.sessions(),
        };

        let answer = if leadership.is_self {
            self.tracker.report(leader, &report)
        } else {
            self.send(leadership, leader, report).await
        };
        let Some(answer) = answer else {
            for (session, touch) in touches {
                self.touches.touch(session, touch.at);
            }
            return;
        };

        // The clients of a member that does not serve must reconnect elsewhere, each by its own
        // timeout.
        if self.node.status.borrow().obstacle().is_none() {
            let age = Duration::from_millis(answer.confirmed_ago_ms.into());
            if let Some(confirmed_at) = taken_at.checked_sub(age) {
                self.touches.confirm(confirmed_at);
            }
            renewals.grant(&answer.renewals, taken_at);
        }
    }

    /// Sends a report to another member, and records whether that leader can be reached.
    async fn send(&self, leadership: Leadership, leader: MemberId, report: Touches) -> Option<TouchReply> {
        let contact = self.peers.election().leader_contact();
        let period = self.tracker.touch_interval();

        let call = async {
            let peer = self.peers.ensemble_client(leader);
            let mut peer = peer.ok_or_else(|| Status::unavailable("the leader has no usable address"))?;
            let answer = timeout(self.peers.timeouts().sync_limit(), peer.touch(report)).await;
            answer.map_err(|_| Status::deadline_exceeded("no answer within syncLimit"))?
        };
        let count_wait = async {
            loop {
                sleep(period).await;
                contact.record_wait(leadership.term, period);
            }
        };

        let mut leadership_change = self.node.leadership.clone();
        let sent_at = Instant::now();
        let answer = tokio::select! {
            biased;
            _ = leadership_change.wait_for(|now| *now != leadership) => return None,
            answer = call => answer,
            never = count_wait => never,
        };

        // A rejection is an answer if the leader is changing, or if this member is still waiting
        // for its cluster id. Any other may come from the wrong server.
        let is_new = self.node.status.borrow().cluster_id.is_none();
        match answer.as_ref().map_err(Status::code) {
            Ok(answer) => contact.record_answer(leadership.term, answer.get_ref().committed),
            Err(Code::FailedPrecondition) => contact.record_answer(leadership.term, 0),
            Err(Code::PermissionDenied) if is_new => contact.record_answer(leadership.term, 0),
            Err(_) => contact.record_wait(leadership.term, period),
        }

        match answer {
            Ok(answer) => Some(self.keep_answer(answer.into_inner(), sent_at.elapsed())),
            Err(status) => {
                debug!(%status, "sessions not reported; trying again");
                None
            }
        }
    }

    /// Keeps the answer in case this member is elected. It lists the recent *gaps*, the outages
    /// during which sessions do not age, and their ages are first increased by the answer's delay.
    fn keep_answer(&self, mut answer: TouchReply, round_trip: Duration) -> TouchReply {
        let mut last = self.tracker.last_answer.lock();

        // A late answer may have been produced at any time during the call, so the previous one
        // dates the gaps better.
        let mut delay = round_trip;
        if round_trip > self.tracker.delay_max() {
            answer.gaps_ago_ms = std::mem::take(&mut last.answer.gaps_ago_ms);
            delay = last.received_at.elapsed();
        }
        for age in &mut answer.gaps_ago_ms {
            *age = age.saturating_add(encode_millis(delay));
        }

        *last = LastAnswer { received_at: Instant::now(), answer: answer.clone() };
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId::from_wire(5);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn newest_touch_is_reported_once() {
        let touches = SessionTouches::new(MemberId::new(1), 1);
        let now = Instant::now();

        touches.touch(SESSION, now + SECOND);
        touches.touch(SESSION, now);

        assert!(matches!(touches.take(1, now)[..], [(SESSION, touch)] if touch.at == now + SECOND));
        assert!(touches.shard(SESSION).lock().is_empty(), "the session is attached elsewhere");
    }

    #[test]
    fn silence_reaches_the_timeout_only_when_the_connection_has_ended() {
        let touches = SessionTouches::new(MemberId::new(1), 1);
        let at = Instant::now();
        let attachment = Attachment::new(1);
        let timeout = 10 * SECOND;
        let attached = Some(LocalAttachment { attachment, timeout });
        touches.shard(SESSION).lock().insert(SESSION, Touch::new(at, attached));
        let reported_at = |second| touches.take(1, at + second * SECOND).first().map(|(_, touch)| touch.at);

        assert_eq!(reported_at(0), Some(at));
        assert_eq!(reported_at(11), None, "no connection would ever find this client silent");

        touches.connected(SESSION, attachment);
        let postponed = at + 2 * SECOND + SILENCE_MARGIN;
        assert_eq!(reported_at(12), Some(postponed));

        touches.disconnected(SESSION, attachment);
        assert_eq!([reported_at(13), reported_at(14)], [Some(postponed), None]);
    }

    #[test]
    fn each_leader_learns_of_a_client_that_has_missed_a_ping() {
        let touches = SessionTouches::new(MemberId::new(1), 1);
        let at = Instant::now();
        let attached = Some(LocalAttachment { attachment: Attachment::new(1), timeout: 10 * SECOND });
        touches.shard(SESSION).lock().insert(SESSION, Touch::new(at, attached));
        for (term, second, reported) in [(1, 0, 1), (1, 1, 0), (2, 4, 0), (2, 5, 1), (2, 6, 0), (3, 7, 1)] {
            assert_eq!(touches.take(term, at + second * SECOND).len(), reported, "at {second} s");
        }
    }
}
