//! Merges the session reports of all members into the timeline of one session.
//!
//! Each member remembers only part of what happened, so the timeline also records the ranges in
//! which it is complete.
//!
//! A *session report* is what one *run* of a member, from its start to its stop, knows about the
//! session. An *attachment* numbers the connections of a session, from 1, and an *attach* is the
//! record of how one began. A [`Moment`] is a position in the log.
use std::collections::{BTreeMap, BTreeSet};

use machine::{Machine, Millis};
use node_core::context::ServerContext;
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{ConnectionRecord, FailedWatch, Notice};
use node_telemetry::recorder::session_report::{ReportRequest, SessionReport};
use node_telemetry::recorder::sessions::{Attach, SessionEnd, SessionEvent, WatchRequest};
use proto::limits::SESSIONS_PER_QUESTION_MAX;
use proto::{Attachment, MemberId, SessionId, Zxid};

use crate::inquiry::Inquiry;
use crate::question::Question;

/// A live session in the replicated state.
#[derive(Clone, Debug)]
pub(crate) struct LiveSession {
    /// The number of its current connection.
    pub(crate) attachment: Attachment,
    /// The member of that connection.
    pub(crate) member: MemberId,
    pub(crate) address: String,
    pub(crate) timeout_ms: u32,
    /// The client has received all events up to this zxid.
    pub(crate) received: Zxid,
}

/// What the responding members know about a session. All lists are in chronological order.
#[derive(Debug)]
pub(crate) struct Timeline {
    pub(crate) id: SessionId,
    /// Whether `live` comes from a current state.
    pub(crate) is_current: bool,
    /// The session in the replicated state; `None` if it has ended or does not exist.
    pub(crate) live: Option<LiveSession>,
    /// The opening, the reconnects and the end of the session.
    pub(crate) events: Vec<SessionEvent>,
    /// `events` is complete after this moment.
    pub(crate) events_since: Option<Moment>,
    /// Whether `events` would include any attempt to resume the session after it ended.
    pub(super) knows_returns: bool,
    /// The requests that set or removed a watch at the queried path, or above it.
    pub(crate) watch_requests: Vec<WatchRequest>,
    /// `watch_requests` is complete after this moment, and has no earlier requests.
    pub(crate) watches_since: Option<Moment>,
    /// The session's connections, each with its member.
    pub(crate) connections: Vec<(MemberId, ConnectionRecord)>,
    /// Incidents that left no trace in the log, such as a withheld event, each with its member.
    pub(crate) notices: Vec<(MemberId, Notice)>,
    /// All members, including those that did not answer.
    pub(super) members: BTreeSet<MemberId>,
    /// The remaining fields of each session report. A member's first report is from its current
    /// run.
    pub(crate) reports: Vec<(MemberId, SessionReport)>,
}

/// This member's reports about sessions.
pub(crate) fn report_sessions(context: &ServerContext, request: &ReportRequest) -> Vec<SessionReport> {
    let report_context = context.report_context();
    let wanted = BTreeSet::from_iter(&request.sessions);
    let open = context.stats.open_records(|record| wanted.contains(&record.session), usize::MAX);
    let mut reports = context.recorder.report_sessions(request, open, report_context);

    // A question about a path needs no deadlines, and may be about thousands of sessions.
    if request.path.is_none() {
        let deadlines = context.consensus.session_deadlines().into_iter().flatten();
        let deadlines = deadlines.filter(|(_, id)| wanted.contains(id));
        let deadlines = BTreeMap::from_iter(deadlines.map(|(left, id)| (id, left.as_millis() as Millis)));
        for (id, report) in request.sessions.iter().zip(&mut reports) {
            report.expires_in = deadlines.get(id).copied();
        }
    }
    reports
}

impl LiveSession {
    /// The session with this id, if it is alive.
    pub(crate) fn of(machine: &Machine, id: SessionId) -> Option<Self> {
        machine.session(id).map(|session| Self {
            attachment: session.attachment,
            member: session.connection.member,
            address: session.address.to_string(),
            timeout_ms: session.timeout_ms,
            received: session.received,
        })
    }
}

impl Timeline {
    /// Requests reports about a session from every member, and merges them.
    pub(crate) fn gather(inquiry: &mut Inquiry<'_>, id: SessionId) -> Self {
        Self::gather_all(inquiry, &ReportRequest::new(vec![id], None)).swap_remove(0)
    }

    /// Like [`Self::gather`], for each session of the request.
    pub(crate) fn gather_all(inquiry: &mut Inquiry<'_>, request: &ReportRequest) -> Vec<Self> {
        let members: BTreeSet<_> = inquiry.members().into_keys().collect();
        let mut timelines = Vec::new();
        for ids in request.sessions.chunks(SESSIONS_PER_QUESTION_MAX) {
            let (lives, now) = inquiry.read(|machine| {
                (Vec::from_iter(ids.iter().map(|id| LiveSession::of(machine, *id))), Moment::of(machine))
            });
            let part = ReportRequest { sessions: ids.to_vec(), path: request.path.clone(), ..*request };
            let replies = inquiry.gather::<Vec<SessionReport>>(&Question::Sessions(part));

            let mut replies =
                Vec::from_iter(replies.into_iter().map(|(id, reports)| (id, reports.into_iter())));
            for (id, live) in ids.iter().zip(lives) {
                let reports =
                    replies.iter_mut().filter_map(|(member, reports)| Some((*member, reports.next()?)));
                let now = inquiry.is_current.then_some(now);
                timelines.push(Self::join(*id, live, now, members.clone(), reports.collect()));
            }
        }
        timelines
    }

    /// Merges session reports. `live` was read from the state at `now`, and `now` is `None` if that
    /// state may be stale.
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
                .and_then(|now| complete_since(session_reports.values(), now, |report| report.events_since)),
            knows_returns: now.is_some()
                && session_reports.values().any(|report| report.knows_returns && report.applied >= now),
            watch_requests: Vec::new(),
            watches_since: now
                .and_then(|now| complete_since(session_reports.values(), now, |report| report.watches_since)),
            connections: Vec::new(),
            notices: Vec::new(),
            members,
            reports: Vec::new(),
        };

        for (member, mut report) in session_reports {
            let archived = std::mem::take(&mut report.archived);
            [report].into_iter().chain(archived).for_each(|report| timeline.add(member, report));
        }

        // Of the copies of the end event, keep the leader's, which has the most detail.
        timeline
            .events
            .sort_by_key(|event| (event.order(), event.end().is_some_and(|end| end.decision.is_none())));
        timeline.events.dedup_by_key(|event| event.order());

        // Drop the watch requests from before a gap in the records. They would mislead, because
        // their removal may be in the gap.
        timeline
            .watch_requests
            .retain(|request| timeline.watches_since.is_some_and(|since| since <= request.at));
        timeline.watch_requests.sort_by_key(|request| request.order);
        timeline.watch_requests.dedup_by_key(|request| request.order);

        // Of the records of one connection, keep one that has its end.
        timeline.connections.sort_by_key(|(_, connection)| {
            (connection.attachment, connection.end.is_none(), connection.dropped_until)
        });
        timeline.connections.dedup_by_key(|(_, connection)| connection.attachment);
        timeline.notices.sort_by_key(|(member, notice)| (notice.time, *member));

        if timeline.end().is_none() {
            timeline.live = live;
        }
        timeline
    }

    fn add(&mut self, member: MemberId, mut report: SessionReport) {
        self.events.append(&mut report.events);
        self.watch_requests.append(&mut report.watch_requests);
        self.connections.extend(report.connections.drain(..).map(|connection| (member, connection)));

        // An archived report may repeat the notices of another report.
        let earlier = self.notices.len();
        for notice in report.notices.drain(..).map(|notice| (member, notice)) {
            if !self.notices[..earlier].contains(&notice) {
                self.notices.push(notice);
            }
        }

        self.reports.push((member, report));
    }

    /// The end of the session, if it is recorded.
    pub(crate) fn end(&self) -> Option<(Moment, &SessionEnd)> {
        self.events.iter().find_map(|event| Some((event.at, event.end()?)))
    }

    /// The client's last address, unless the session is forgotten.
    pub(crate) fn address(&self) -> Option<&str> {
        self.live.as_ref().map(|live| &*live.address).or(self.end().map(|(_, end)| &*end.address))
    }

    /// The names under which the client last logged in, as far as they are recorded.
    pub(crate) fn users(&self) -> &str {
        let mut users = self.connections.iter().map(|(_, connection)| &*connection.users);
        users.rfind(|users| !users.is_empty()).unwrap_or_default()
    }

    /// The last read of the queried path that failed to set a watch.
    pub(crate) fn failed_watch(&self) -> Option<&FailedWatch> {
        self.reports
            .iter()
            .filter_map(|(_, report)| report.failed_watch.as_ref())
            .max_by_key(|read| read.time)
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
        self.attaches().find(|(_, attach)| attach.attachment == attachment)
    }

    /// The record of the connection with this number, and its member.
    pub(crate) fn connection(&self, attachment: Attachment) -> Option<(MemberId, &ConnectionRecord)> {
        self.connections
            .iter()
            .find(|(_, connection)| connection.attachment == attachment)
            .map(|(member, connection)| (*member, connection))
    }

    /// The reports of a member, with that of its current run first. Empty if the member did not
    /// answer.
    pub(crate) fn session_reports_of(
        &self,
        member: MemberId,
    ) -> impl Iterator<Item = &SessionReport> + Clone {
        self.reports.iter().filter(move |(id, _)| *id == member).map(|(_, report)| report)
    }

    /// Milliseconds until the session expires if its client stays silent.
    pub(super) fn expires_in(&self) -> Option<Millis> {
        self.reports.iter().find_map(|(_, report)| report.expires_in)
    }
}

/// The moment from which the members' combined records of one kind have no gap up to `now`. A
/// lagging member extends the range only if its own range overlaps it.
fn complete_since<'a>(
    session_reports: impl Iterator<Item = &'a SessionReport>,
    now: Moment,
    since: fn(&SessionReport) -> Option<Moment>,
) -> Option<Moment> {
    let mut ranges: Vec<_> =
        session_reports.filter_map(|report| Some((report.applied?, since(report)?))).collect();
    ranges.sort_unstable();

    // Begin with the range that ends last, and extend it backwards.
    let mut complete_from: Option<Moment> = None;
    for (until, since) in ranges.into_iter().rev() {
        let leaves_no_gap = until >= complete_from.unwrap_or(now);
        if leaves_no_gap {
            complete_from = Some(complete_from.map_or(since, |known| known.min(since)));
        }
    }
    complete_from
}
