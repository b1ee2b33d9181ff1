//! Collects when each client was last heard, while this member leads.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use machine::{Applied, Command, Machine, Outcome, Session};
use parking_lot::Mutex;
use proto::peer::{Absence, Touches, TouchesNoted};
use proto::{Attachment, SessionId};
use tokio::time::Instant;

use super::absences::{Absences, Process, Seen};
use super::session_clock::{ServiceRecord, expires_at};
use crate::Config;
use crate::election::Election;
use crate::raft::convert::{decode_age, encode_millis};
use crate::replica::ApplyHook;
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};

/// The longest interval between two reports of a member. A leader learns by them who can call it.
const TOUCH_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Tracks when each session expires.
#[derive(Debug)]
pub(crate) struct SessionTracker {
    own: u64,
    pub(super) tick: Duration,
    /// The shortest timeout of a session on this member.
    pub(crate) timeout_min: Duration,
    pub(super) election: Election,
    /// `None` while this member does not lead.
    pub(super) clocks: Mutex<Option<SessionClocks>>,
    /// The last answer to a report that this member has received or given, and when.
    pub(crate) last_answer: Mutex<(Instant, TouchesNoted)>,
}

/// What the leader of one term knows about the sessions.
#[derive(Debug)]
pub(super) struct SessionClocks {
    term: u64,
    sessions: HashMap<SessionId, SessionClock>,
    pub(super) service: ServiceRecord,
    absences: Absences,
    /// When the next report of each member is due.
    pub(super) reports_due: BTreeMap<u64, Instant>,
    /// The greatest age of a request that a member has not reported when it crashes.
    report_delay: Duration,
}

#[derive(Debug)]
struct SessionClock {
    attachment: Attachment,
    timeout: Duration,
    /// The last sign of life that this leader was told of.
    heard_at: Option<Instant>,
    process: Process,
    /// Whether the connection has ended; `None` until the process has told this leader about it.
    is_disconnected: Option<bool>,
    /// When the end of the session may be proposed again.
    retry_at: Option<Instant>,
}

impl SessionTracker {
    pub(crate) fn new(config: &Config, election: Election) -> Self {
        let (own, tick, timeout_min) = (config.member.get(), config.tick, config.session_timeout_min);
        let last_answer = Mutex::new((Instant::now(), TouchesNoted::default()));
        Self { own, tick, timeout_min, election, clocks: Mutex::default(), last_answer }
    }

    /// Records and answers a member's report. `None` if this member does not lead a quorum.
    pub(crate) fn report(&self, member: u64, report: &Touches) -> Option<TouchesNoted> {
        let mut clocks = self.clocks.lock();
        let clocks = clocks.as_mut().filter(|it| report.term.is_none_or(|term| term == it.term))?;
        let now = Instant::now();
        for (index, id) in report.sessions.iter().enumerate() {
            let Some(session) = clocks.sessions.get_mut(&SessionId::from_wire(*id)) else { continue };
            let heard_at = decode_age(now, report.ago_ms.get(index).copied().unwrap_or(0));
            session.heard_at = session.heard_at.max(Some(heard_at));
            if report.attachments.get(index) == Some(&session.attachment.get()) {
                session.is_disconnected =
                    session.is_disconnected.max(report.disconnected.get(index).copied());
            }
        }
        let interval = if report.interval_ms == 0 { self.tick } else { millis(report.interval_ms) };
        clocks.reports_due.insert(member, now + interval);

        let absences = &mut clocks.absences;
        absences.voters = self.election.voters();
        absences.record_claims(member, &report.absences, now);
        let is_confirmed = absences.record_report(member, report.boot, now);
        // The answer replaces what the member knows, so this leader must have heard a quorum first.
        let is_informed = absences.voters.is_quorum(|voter| absences.claims.contains_key(&voter));
        let led_at = self.election.quorum(clocks.term).confirmed_at().filter(|_| is_informed)?;
        let answer = TouchesNoted {
            quorum_age_ms: if is_confirmed { encode_millis(now - led_at) } else { u32::MAX },
            absences: absences.announce(member, now - interval - self.delay_max(), now),
            gaps_ago_ms: clocks.service.encode(now),
            committed: 0,
        };
        *self.last_answer.lock() = (now, answer.clone());
        Some(answer)
    }

    /// The absences of the last answer, with their present ages.
    pub(crate) fn known_absences(&self) -> Vec<Absence> {
        let (received_at, answer) = &*self.last_answer.lock();
        let age = encode_millis(received_at.elapsed());
        answer.absences.iter().map(|it| Absence { ago_ms: it.ago_ms.saturating_add(age), ..*it }).collect()
    }

    /// Returns the time until each session expires, or `None` if this member does not lead.
    pub(crate) fn deadlines(&self) -> Option<Vec<(Duration, SessionId)>> {
        let (clocks, now) = (self.clocks.lock(), Instant::now());
        let clocks = clocks.as_ref()?;
        Some(
            clocks
                .sessions
                .iter()
                .map(|(id, session)| (clocks.end(session, clocks.heard_at(session)) - now, *id))
                .collect(),
        )
    }

    /// How often members report to the leader, and the leader checks the deadlines.
    pub(crate) fn touch_interval(&self) -> Duration {
        (self.tick.min(self.timeout_min) / 8).clamp(Duration::from_millis(1), TOUCH_INTERVAL_MAX)
    }

    /// How late a report may be. Unlike the election timeouts, it must not grow when gaps recur.
    pub(crate) fn delay_max(&self) -> Duration {
        self.tick / 2 + self.touch_interval() + self.election.timeouts.round_trips().to_farthest_voter()
    }

    /// Begins a term. The caller holds the replica's lock, so no session opens or ends meanwhile.
    pub(super) fn start_term(&self, term: u64, machine: &Machine) {
        let (claims, (received_at, answer)) = (self.known_absences(), self.last_answer.lock().clone());
        let now = Instant::now();
        let mut clocks = SessionClocks {
            term,
            sessions: HashMap::new(),
            service: ServiceRecord::decode(received_at, &answer.gaps_ago_ms),
            absences: Absences::new(self.own, self.election.voters(), now),
            reports_due: BTreeMap::new(),
            // A member with longer session timeouts than this one may report less often.
            report_delay: 2 * (self.tick / 8).min(TOUCH_INTERVAL_MAX),
        };
        machine.sessions().for_each(|session| clocks.insert(session, None));
        clocks.absences.record_claims(self.own, &claims, now);
        *self.clocks.lock() = Some(clocks);
    }
}

impl SessionClocks {
    /// Returns the sessions that have expired. A proposal can be lost, so each of them is returned
    /// again after `retry`.
    pub(super) fn take_expired(&mut self, now: Instant, retry: Duration) -> Vec<(SessionId, Attachment)> {
        let is_due = |it: &SessionClock| self.has_expired(it, now) && it.retry_at <= Some(now);
        let due = self.sessions.iter().filter(|(_, session)| is_due(session));
        let mut expired: Vec<_> = due.map(|(id, session)| (*id, session.attachment)).collect();
        for (id, _) in &expired {
            self.sessions.entry(*id).and_modify(|session| session.retry_at = Some(now + retry));
        }
        // No silence outlasts two timeouts of service, so older facts decide nothing any more.
        let longest = self.sessions.values().map(|session| session.timeout).max().unwrap_or_default();
        let gaps = &mut self.service.gaps;
        let is_recent = |at| expires_at(at, 2 * longest + retry, gaps) > now;
        self.absences.last_seen.retain(|_, seen| is_recent(seen.at));
        let outdated = gaps.iter().take_while(|gap| !is_recent(gap.end)).count();
        gaps.drain(..outdated);
        // The order must not depend on the hash table.
        expired.sort_unstable();
        expired
    }

    fn has_expired(&self, session: &SessionClock, now: Instant) -> bool {
        let heard_at = self.heard_at(session);
        if self.end(session, heard_at) > now {
            return false;
        }
        // A process that has stopped reporting may have heard its client until then.
        let seen_at = self.absences.seen_at(session.process);
        session.is_disconnected == Some(true)
            || seen_at >= heard_at + session.timeout
            || self.end(session, seen_at) <= now
    }

    fn heard_at(&self, session: &SessionClock) -> Instant {
        let elected_at = self.absences.elected_at;
        let seen_at = || self.absences.seen_at(session.process).min(elected_at);
        let assumed = session.is_disconnected.is_none().then(seen_at);
        #[cfg(any(test, feature = "simulation"))]
        let assumed = assumed.max(is_injected(Bug::ElectionRenewsSessions).then_some(elected_at));
        session.heard_at.max(assumed).unwrap_or(elected_at)
    }

    fn end(&self, session: &SessionClock, heard_at: Instant) -> Instant {
        expires_at(heard_at + self.report_delay, session.timeout, &self.service.gaps)
    }

    fn insert(&mut self, session: &Session, heard_at: Option<Instant>) {
        let process = (session.connection.member.get(), session.connection.boot);
        let newest = self.absences.last_seen.get(&process).map_or(0, |seen| seen.connection);
        let at = heard_at.unwrap_or(self.absences.elected_at);
        self.absences
            .last_seen
            .insert(process, Seen { at, connection: newest.max(session.connection.number) });
        let (attachment, timeout) = (session.attachment, millis(session.timeout_ms));
        let (is_disconnected, retry_at) = (heard_at.map(|_| false), None);
        let clock = SessionClock { attachment, timeout, heard_at, process, is_disconnected, retry_at };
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
        term.inspect(|term| self.start_term(*term, machine));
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
