//! Joins the testimonies of all members about one session, and says how complete they are together.
use std::collections::{BTreeMap, BTreeSet};

use machine::{Machine, Millis};
use node_core::context::ServerContext;
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{ConnectionRecord, Notice};
use node_telemetry::recorder::session_report::{Occasion, SessionReport};
use node_telemetry::recorder::sessions::{Attach, SessionEnd, SessionEvent, WatchRequest};
use proto::limits::SESSION_REPORT_RECORDS_MAX;
use proto::{Attachment, MemberId, SessionId, ZnodePath, Zxid};

use crate::Inquiry;
use crate::inspect::Question;

/// A live session in the replicated state.
#[derive(Clone, Debug)]
pub(crate) struct LiveSession {
    pub(crate) attachment: Attachment,
    pub(crate) member: MemberId,
    pub(crate) address: String,
    pub(crate) timeout_ms: u32,
    pub(crate) received: Zxid,
}

/// What all members that answer know about a session. Lists are in order of time.
#[derive(Debug)]
pub(crate) struct Timeline {
    pub(crate) id: SessionId,
    /// Whether `live` is about the present.
    pub(crate) is_current: bool,
    pub(crate) live: Option<LiveSession>,
    pub(crate) events: Vec<SessionEvent>,
    /// `events` has all after this moment.
    pub(crate) events_since: Option<Moment>,
    /// Whether `events` would have an attempt to resume the session after its end.
    pub(super) knows_returns: bool,
    pub(crate) watch_requests: Vec<WatchRequest>,
    /// `watch_requests` has all after this moment, and no earlier ones.
    pub(crate) watches_since: Option<Moment>,
    pub(crate) connections: Vec<(MemberId, ConnectionRecord)>,
    pub(crate) notices: Vec<(MemberId, Notice)>,
    /// All members, also those that give no answer.
    pub(super) members: BTreeSet<MemberId>,
    /// The rest of each testimony. The first of a member is that of its present run.
    pub(crate) witnesses: Vec<(MemberId, SessionReport)>,
}

/// This member's testimony.
pub(crate) fn testify(context: &ServerContext, id: SessionId, path: Option<&ZnodePath>) -> SessionReport {
    let occasion = occasion(context);
    let open = context.stats.open_records(|it| it.session == id, SESSION_REPORT_RECORDS_MAX);
    let deadline =
        context.consensus.session_deadlines().into_iter().flatten().find(|(_, other)| *other == id);
    let expires_in = deadline.map(|(left, _)| left.as_millis() as Millis);
    SessionReport { expires_in, ..context.recorder.testify(id, path, open, occasion) }
}

/// The occasion of a testimony that this member gives now.
pub(crate) fn occasion(context: &ServerContext) -> Occasion {
    let applied = context.consensus.read(Moment::of);
    Occasion { boot: context.config.consensus.boot, applied, now: consensus::wall() }
}

impl LiveSession {
    /// The session with this id, if it lives.
    pub(crate) fn of(machine: &Machine, id: SessionId) -> Option<Self> {
        machine.session(id).map(|it| Self {
            attachment: it.attachment,
            member: it.connection.member,
            address: it.address.to_string(),
            timeout_ms: it.timeout_ms,
            received: it.received,
        })
    }
}

impl Timeline {
    /// Asks all members.
    pub(crate) fn gather(ask: &mut Inquiry<'_>, id: SessionId, path: Option<&ZnodePath>) -> Self {
        let (live, now) = ask.read(|machine| (LiveSession::of(machine, id), Moment::of(machine)));
        let session_reports = ask.gather(&Question::Session { id, path: path.cloned() });
        Self::join(
            id,
            live,
            ask.is_current.then_some(now),
            ask.members().into_keys().collect(),
            session_reports,
        )
    }

    /// Joins testimonies. `live` is from the state at `now`, which is `None` if that state may be
    /// old.
    pub(crate) fn join(
        id: SessionId,
        live: Option<LiveSession>,
        now: Option<Moment>,
        members: BTreeSet<MemberId>,
        session_reports: BTreeMap<MemberId, SessionReport>,
    ) -> Self {
        let mut timeline = Self {
            id,
            is_current: now.is_some(),
            live: None,
            events: Vec::new(),
            events_since: now
                .and_then(|now| complete_since(session_reports.values(), now, |it| it.events_since)),
            knows_returns: now.is_some()
                && session_reports.values().any(|it| it.knows_returns && it.applied >= now),
            watch_requests: Vec::new(),
            watches_since: now
                .and_then(|now| complete_since(session_reports.values(), now, |it| it.watches_since)),
            connections: Vec::new(),
            notices: Vec::new(),
            members,
            witnesses: Vec::new(),
        };
        for (member, mut session_report) in session_reports {
            let archived = std::mem::take(&mut session_report.archived);
            [session_report]
                .into_iter()
                .chain(archived)
                .for_each(|session_report| timeline.add(member, session_report));
        }
        // Of the copies of an end, the leader's has the most.
        timeline
            .events
            .sort_by_key(|event| (event.order(), event.end().is_some_and(|end| end.decision.is_none())));
        timeline.events.dedup_by_key(|event| event.order());
        // A request before a hole is worse than none, because its removal may be in the hole.
        timeline
            .watch_requests
            .retain(|request| timeline.watches_since.is_some_and(|since| since <= request.at));
        timeline.watch_requests.sort_by_key(|request| request.order);
        timeline.watch_requests.dedup_by_key(|request| request.order);
        timeline.connections.sort_by_key(|(_, it)| (it.attachment, it.end.is_none(), it.dropped_until));
        timeline.connections.dedup_by_key(|(_, it)| it.attachment);
        timeline.notices.sort_by_key(|(member, notice)| (notice.time, *member));
        timeline.live = live.filter(|_| timeline.end().is_none());
        timeline
    }

    fn add(&mut self, member: MemberId, mut session_report: SessionReport) {
        self.events.append(&mut session_report.events);
        self.watch_requests.append(&mut session_report.watch_requests);
        self.connections.extend(session_report.connections.drain(..).map(|it| (member, it)));
        let known = self.notices.len();
        for notice in session_report.notices.drain(..).map(|it| (member, it)) {
            self.notices.extend((!self.notices[..known].contains(&notice)).then_some(notice));
        }
        self.witnesses.push((member, session_report));
    }

    /// The end of the session, if it is recorded.
    pub(crate) fn end(&self) -> Option<(Moment, &SessionEnd)> {
        self.events.iter().find_map(|event| Some((event.at, event.end()?)))
    }

    /// When the session was opened, if that is recorded.
    pub(crate) fn opened(&self) -> Option<Moment> {
        self.attach(Attachment::new(1)).map(|(at, _)| at)
    }

    /// The recorded attaches.
    pub(crate) fn attaches(&self) -> impl Iterator<Item = (Moment, &Attach)> {
        self.events.iter().filter_map(|event| Some((event.at, event.attach()?)))
    }

    /// The attach with this number, if it is recorded.
    pub(crate) fn attach(&self, attachment: Attachment) -> Option<(Moment, &Attach)> {
        self.attaches().find(|(_, it)| it.attachment == attachment)
    }

    /// The record of the connection with this number, and its member.
    pub(crate) fn connection(&self, attachment: Attachment) -> Option<(MemberId, &ConnectionRecord)> {
        self.connections.iter().find(|(_, it)| it.attachment == attachment).map(|(member, it)| (*member, it))
    }

    /// The testimonies of a member, that of its present run first. None if it gives no answer.
    pub(crate) fn session_reports_of(
        &self,
        member: MemberId,
    ) -> impl Iterator<Item = &SessionReport> + Clone {
        self.witnesses.iter().filter(move |(id, _)| *id == member).map(|(_, session_report)| session_report)
    }

    /// Milliseconds until the session expires if its client stays silent.
    pub(super) fn expires_in(&self) -> Option<Millis> {
        self.witnesses.iter().find_map(|(_, session_report)| session_report.expires_in)
    }
}

/// The moment since which the members together have all records of a kind, without a hole up to
/// `now`. A member that is behind extends the range only if it reaches into it.
fn complete_since<'a>(
    session_reports: impl Iterator<Item = &'a SessionReport>,
    now: Moment,
    since: fn(&SessionReport) -> Option<Moment>,
) -> Option<Moment> {
    let mut ranges: Vec<_> = session_reports.filter_map(|it| Some((it.applied?, since(it)?))).collect();
    ranges.sort_unstable();
    ranges.into_iter().rev().fold(None, |known: Option<Moment>, (until, since)| {
        if until >= known.unwrap_or(now) {
            Some(known.map_or(since, |known| known.min(since)))
        } else {
            known
        }
    })
}
