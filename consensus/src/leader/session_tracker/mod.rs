//! Decides on the leader when a session has expired, by tracking when its client was last heard.
//!
//! 1. Each member periodically sends the leader a *report* (`Touches`) of the sessions that were
//!    active. A session is reported by its *process*: the run of a member to which it is attached.
//! 2. The leader moves their deadlines. Its answer (`TouchReply`) *confirms* to the member that
//!    it may keep serving those clients.
//! 3. `SessionClocks::has_expired` decides that a client has been silent for its whole timeout.
//!    Time in a *gap*, an outage in which no client could be served, does not count.
//!    `session_expiry.rs` then proposes the expiry.
//!
//! None of this is in the log. So each answer also carries what the next leader needs to continue:
//! the recent gaps, and when the processes that have stopped reporting were last seen.
//! `docs/internals/sessions.md` explains the design.

mod renewal;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use machine::{Applied, Command, Machine, Outcome, Session};
use parking_lot::Mutex;
use proto::peer::{LastSeen, TouchReply, Touches};
use proto::{Attachment, MemberId, SessionId};
use runtime::Config;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::watch_channel;
use storage::raft::convert::{decode_age, encode_millis};
use storage::replica::ApplyHook;
use tokio::time::Instant;

use super::last_seen::{LastSeenTracker, Process, Seen};
use super::session_clock::{ServiceRecord, expires_at};
use crate::Status;
use crate::election::Election;
use crate::election::quorum_view::QuorumView;

/// The longest interval between a member's reports. They also show the leader who can reach it.
const TOUCH_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Tracks when each session expires.
#[derive(Debug)]
pub(crate) struct SessionTracker {
    own: MemberId,
    /// `tickTime`.
    pub(super) tick: Duration,
    /// The shortest timeout of a session on this member.
    timeout_min: Duration,
    pub(super) election: Election,
    status: watch_channel::Receiver<Status>,
    /// `None` while this member does not lead.
    pub(super) clocks: Mutex<Option<SessionClocks>>,
    pub(crate) last_answer: Mutex<LastAnswer>,
}

/// The last answer to a report that this member has received, or has given as the leader.
#[derive(Clone, Debug)]
pub(crate) struct LastAnswer {
    pub(crate) received_at: Instant,
    pub(crate) answer: TouchReply,
}

/// What the leader of one term knows about the sessions.
#[derive(Debug)]
pub(super) struct SessionClocks {
    term: u64,
    sessions: HashMap<SessionId, SessionClock>,
    /// The recent gaps, and until when the ensemble is known to have served.
    pub(super) service: ServiceRecord,
    /// When each process last reported to a leader.
    last_seen: LastSeenTracker,
    /// The time up to which each process has reported all client activity.
    reported_until: BTreeMap<Process, Instant>,
    /// When the next report of each member is due.
    pub(super) reports_due: BTreeMap<MemberId, Instant>,
    /// The time of each [`renewal`] that a later leader can learn only from the gaps.
    renewals: BTreeMap<SessionId, Instant>,
    /// The maximum age of a request that a nearby member has not yet reported when it crashes.
    report_delay: Duration,
}

/// What the leader knows about one session.
#[derive(Debug)]
struct SessionClock {
    /// Identifies the session's current connection. It increases with each reconnect.
    attachment: Attachment,
    timeout: Duration,
    /// The last sign of life that this leader was told of.
    heard_at: Option<Instant>,
    /// The process to which the session is attached.
    process: Process,
    /// The earliest time that this process can report to a later leader as the last sign of life.
    heard_after: Option<Instant>,
    connection: ReportedConnection,
    /// When the session's expiry may be proposed again. `None` if it has never been found expired.
    retry_at: Option<Instant>,
}

/// What this leader knows about the connection of an attachment. It only advances, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReportedConnection {
    /// The attachment is older than this term, and its process has not reported it yet.
    Unknown,
    Open,
    Ended,
}

impl SessionTracker {
    pub(crate) fn new(config: &Config, election: Election, status: watch_channel::Receiver<Status>) -> Self {
        Self {
            own: config.member,
            tick: config.tick,
            timeout_min: config.session_timeout_min,
            election,
            status,
            clocks: Mutex::default(),
            last_answer: Mutex::new(LastAnswer {
                received_at: Instant::now(),
                answer: TouchReply::default(),
            }),
        }
    }

    /// Returns the leader's contact with its quorum, if the ensemble is serving. By definition, the
    /// ensemble serves while its leader does. Only then are sessions confirmed, and only then do
    /// they age.
    pub(super) fn service(&self, term: u64) -> Option<QuorumView> {
        let serves = |status: &Status| status.term == term && status.obstacle().is_none();
        let is_serving = serves(&self.status.borrow()) && !self.election.is_transferred(term);
        is_serving.then(|| self.election.quorum(term))
    }

    /// Records a member's report, and answers it if this member leads and serves.
    pub(crate) fn report(&self, member: MemberId, report: &Touches) -> Option<TouchReply> {
        let mut clocks = self.clocks.lock();
        let clocks = clocks.as_mut()?;
        if report.term != clocks.term {
            return None;
        }

        let now = Instant::now();
        clocks.last_seen.voters = self.election.voters();
        let round_trip = self.election.timeouts().round_trips().get(member);
        clocks.record(member, report, round_trip.unwrap_or_default(), now);

        let interval = millis(report.interval_ms);
        clocks.reports_due.insert(member, now + interval);

        // A later leader counts a session's silence from its own election, which is after `led_at`,
        // or from a last-seen time that a quorum claims, which is at least `present_until`. So the
        // sessions are confirmed up to the earlier of the two.
        let led_at = self.service(clocks.term)?.confirmed_at()?;
        let present_until = clocks.last_seen.present_until((member, report.boot), now)?;

        let is_only_voter = self.election.is_only_voter();
        let reconnecting = report.reconnecting.iter().copied().map(SessionId::from_wire);
        let renewals = reconnecting.filter_map(|id| clocks.renew(id, is_only_voter, led_at, now)).collect();

        let answer = TouchReply {
            confirmed_ago_ms: encode_millis(now - led_at.min(present_until)),
            last_seen: clocks.last_seen.announce(member, now - interval - self.delay_max(), now),
            gaps_ago_ms: clocks.service.encode(now),
            term: clocks.term,
            clock_ms: (now - clocks.last_seen.elected_at).as_millis() as u64,
            ..TouchReply::default()
        };
        *self.last_answer.lock() = LastAnswer { received_at: now, answer: answer.clone() };
        Some(TouchReply { renewals, ..answer })
    }

    /// A lower bound on the clock of this term's leader at the time `at`.
    pub(crate) fn leader_clock_ms(&self, term: u64, at: Instant) -> Option<u64> {
        let LastAnswer { received_at, answer } = &*self.last_answer.lock();
        (answer.term == term).then(|| answer.clock_ms + (at - *received_at).as_millis() as u64)
    }

    /// The last-seen times from the last answer, with their ages brought up to date.
    pub(crate) fn last_seen_claims(&self) -> Vec<LastSeen> {
        let LastAnswer { received_at, answer } = &*self.last_answer.lock();
        let age = encode_millis(received_at.elapsed());
        let aged = |claim: &LastSeen| LastSeen { ago_ms: claim.ago_ms.saturating_add(age), ..*claim };
        answer.last_seen.iter().map(aged).collect()
    }

    /// Returns the time until each session expires, or `None` if this member does not lead.
    pub(crate) fn deadlines(&self) -> Option<Vec<(Duration, SessionId)>> {
        let clocks = self.clocks.lock();
        let now = Instant::now();
        let clocks = clocks.as_ref()?;

        let time_left = |session| clocks.expiry_time(session, clocks.heard_at(session)) - now;
        Some(clocks.sessions.iter().map(|(id, session)| (time_left(session), *id)).collect())
    }

    /// How often members report to the leader, and the leader checks the deadlines.
    pub(crate) fn touch_interval(&self) -> Duration {
        (self.tick.min(self.timeout_min) / 8).clamp(Duration::from_millis(1), TOUCH_INTERVAL_MAX)
    }

    /// How long a member keeps its clients without a confirmation.
    ///
    /// ZooKeeper counts `syncLimit` from the leader's last ping, which is up to half a tick old
    /// when a fault begins. With distant members or long election timeouts, that must not cut an
    /// ordinary failover short.
    pub(crate) fn confirmation_timeout(&self) -> Duration {
        let timeouts = self.election.timeouts();
        timeouts.sync_limit().saturating_sub(self.tick / 2).max(2 * timeouts.quorum_silence_max())
    }

    /// How late a report may be. Unlike the election timeouts, it must not grow when gaps recur.
    pub(crate) fn delay_max(&self) -> Duration {
        self.tick / 2 + self.touch_interval() + self.election.timeouts().round_trips().to_farthest_voter()
    }

    /// Begins a term. The caller holds the replica's lock, so no session opens or ends meanwhile.
    pub(super) fn start_term(&self, term: u64, machine: &Machine) {
        // This member continues from what the previous leader has told it.
        let claims = self.last_seen_claims();
        let LastAnswer { received_at, answer } = self.last_answer.lock().clone();

        let now = Instant::now();
        let mut clocks = SessionClocks {
            term,
            sessions: HashMap::new(),
            service: ServiceRecord::decode(received_at, &answer.gaps_ago_ms),
            last_seen: LastSeenTracker::new(self.own, self.election.voters(), now),
            reported_until: BTreeMap::new(),
            reports_due: BTreeMap::new(),
            renewals: BTreeMap::new(),
            // A member with longer session timeouts than this one may report less often.
            report_delay: 2 * (self.tick / 8).min(TOUCH_INTERVAL_MAX),
        };

        for session in machine.sessions() {
            clocks.insert(session, None);
        }
        clocks.last_seen.record_claims(self.own, &claims, now, now);
        *self.clocks.lock() = Some(clocks);
    }
}

impl SessionClocks {
    /// Records a report. It may have been delayed for any length of time, so each conclusion
    /// assumes whichever delay cannot expire a session early.
    fn record(&mut self, member: MemberId, report: &Touches, round_trip: Duration, now: Instant) {
        // The report was taken between `taken_after` and `now`. Its `clock_ms` is a lower bound,
        // counted from this leader's election.
        let elected_at = self.last_seen.elected_at;
        let dated_at = report
            .clock_ms
            .map(|clock_ms| elected_at + Duration::from_millis(clock_ms).min(now - elected_at));
        let taken_after = dated_at.unwrap_or(elected_at);

        for (index, id) in report.sessions.iter().enumerate() {
            let Some(session) = self.sessions.get_mut(&SessionId::from_wire(*id)) else { continue };
            let ago_ms = report.ago_ms.get(index).copied().unwrap_or(0);
            session.heard_at = session.heard_at.max(Some(decode_age(now, ago_ms)));

            if report.attachments.get(index) == Some(&session.attachment.get()) {
                session.heard_after = session.heard_after.max(Some(decode_age(taken_after, ago_ms)));
                let reported = match report.disconnected.get(index) {
                    Some(true) => ReportedConnection::Ended,
                    Some(false) => ReportedConnection::Open,
                    None => ReportedConnection::Unknown,
                };
                session.connection = session.connection.max(reported);
            }
        }

        self.last_seen.record_claims(member, &report.last_seen, taken_after, now);
        // The next report waits for the answer, and the member keeps serving its clients meanwhile.
        let sender = (member, report.boot);
        self.last_seen.record_report(sender, now + round_trip);

        // Without a timestamp, this leader has confirmed nothing yet.
        if self.last_seen.processes.contains_key(&sender) {
            self.reported_until.insert(sender, dated_at.unwrap_or(now));
        }
    }

    /// Returns the sessions that have expired. A proposal can be lost, so each of them is returned
    /// again after `retry`.
    pub(super) fn take_expired(&mut self, now: Instant, retry: Duration) -> Vec<(SessionId, Attachment)> {
        let mut expired = Vec::new();
        for (id, session) in &self.sessions {
            let may_propose = session.retry_at.is_none_or(|retry_at| retry_at <= now);
            if self.has_expired(session, now) && may_propose {
                expired.push((*id, session.attachment));
            }
        }
        // The order must not depend on the hash table.
        expired.sort_unstable();

        for (id, _) in &expired {
            self.sessions.entry(*id).and_modify(|session| session.retry_at = Some(now + retry));
        }
        self.forget_outdated(now, retry);
        expired
    }

    /// Forgets old processes and gaps. They cannot affect any session, because no silence outlasts
    /// two timeouts of service.
    fn forget_outdated(&mut self, now: Instant, retry: Duration) {
        let longest = self.sessions.values().map(|session| session.timeout).max().unwrap_or_default();
        let gaps = &mut self.service.gaps;
        let is_recent = |at| expires_at(at, 2 * longest + retry, gaps) > now;

        self.last_seen.processes.retain(|_, seen| is_recent(seen.at));
        self.reported_until.retain(|process, _| self.last_seen.processes.contains_key(process));

        let outdated = gaps.iter().take_while(|gap| !is_recent(gap.end)).count();
        gaps.drain(..outdated);
    }

    /// Decides whether a session has expired. Its timeout must have passed since the client's last
    /// known sign of life, and no later one may be missing: either its process has confirmed the
    /// silence, or that process has itself been silent for the timeout.
    fn has_expired(&self, session: &SessionClock, now: Instant) -> bool {
        let heard_at = self.heard_at(session);
        if self.expiry_time(session, heard_at) > now {
            return false;
        }

        let reported_until = self.reported_until.get(&session.process).copied();
        let is_reported_silent = reported_until.is_some_and(|until| until >= heard_at + session.timeout);
        if session.connection == ReportedConnection::Ended || is_reported_silent {
            return true;
        }

        // A process that has stopped reporting may have heard from its client until then.
        self.expiry_time(session, self.last_seen.seen_at(session.process)) <= now
    }

    /// The client's last sign of life, as reported or assumed.
    fn heard_at(&self, session: &SessionClock) -> Instant {
        let elected_at = self.last_seen.elected_at;

        // Without a report, assume activity until the election, or until its process was last seen.
        let assumed = match session.connection {
            ReportedConnection::Unknown => Some(self.last_seen.seen_at(session.process).min(elected_at)),
            ReportedConnection::Open | ReportedConnection::Ended => None,
        };
        #[cfg(any(test, feature = "simulation"))]
        let assumed = assumed.max(is_injected(Bug::ElectionRenewsSessions).then_some(elected_at));

        session.heard_at.max(assumed).unwrap_or(elected_at)
    }

    /// When the session ends if its client stays silent after `heard_at`.
    fn expiry_time(&self, session: &SessionClock, heard_at: Instant) -> Instant {
        expires_at(heard_at + self.report_delay, session.timeout, &self.service.gaps)
    }

    /// Starts the clock of a session. `heard_at` is `None` for one from an earlier term.
    fn insert(&mut self, session: &Session, heard_at: Option<Instant>) {
        let process = (session.connection.member, session.connection.boot);
        let at = heard_at.unwrap_or(self.last_seen.elected_at);
        let seen = self.last_seen.processes.entry(process).or_insert(Seen { at, connection: 0 });
        seen.at = seen.at.max(at);
        seen.connection = seen.connection.max(session.connection.number);

        let clock = SessionClock {
            attachment: session.attachment,
            timeout: millis(session.timeout_ms),
            heard_at,
            process,
            heard_after: None,
            connection: if heard_at.is_some() {
                ReportedConnection::Open
            } else {
                ReportedConnection::Unknown
            },
            retry_at: None,
        };
        self.sessions.insert(session.id, clock);
    }
}

impl ApplyHook for SessionTracker {
    fn applied(&self, machine: &Machine, _command: &Command, applied: &Applied) {
        let Some(id) = changed_session(applied) else { return };
        let Some(clocks) = &mut *self.clocks.lock() else { return };
        match machine.session(id) {
            Some(session) => clocks.insert(session, Some(Instant::now())),
            None => _ = clocks.sessions.remove(&id),
        }
    }

    fn replaced(&self, machine: &Machine) {
        // This member may have become the leader after it received the snapshot.
        let term = self.clocks.lock().as_ref().map(|clocks| clocks.term);
        if let Some(term) = term {
            self.start_term(term, machine);
        }
    }
}

/// The session that a command has opened, attached or ended.
pub(crate) fn changed_session(applied: &Applied) -> Option<SessionId> {
    use Outcome::{Attached, Closed, Opened};
    match applied.outcome {
        Opened { session, .. } | Attached { session, .. } | Closed { session, .. } => Some(session),
        _ => None,
    }
}

fn millis(millis: u32) -> Duration {
    Duration::from_millis(millis.into())
}
