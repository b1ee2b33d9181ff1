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
use node_telemetry::recorder::connections::{ConnectionRecord, Notice};
use node_telemetry::recorder::session_report::{ReportContext, SessionReport};
use node_telemetry::recorder::sessions::{Attach, SessionEnd, SessionEvent, WatchRequest};
use proto::limits::SESSION_REPORT_RECORDS_MAX;
use proto::{Attachment, MemberId, SessionId, ZnodePath, Zxid};

use crate::Inquiry;
use crate::inspect::Question;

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

/// This member's report about a session.
pub(crate) fn report_session(
    context: &ServerContext,
    id: SessionId,
    path: Option<&ZnodePath>,
) -> SessionReport {
    let report_context = report_context(context);
    let open = context.stats.open_records(|record| record.session == id, SESSION_REPORT_RECORDS_MAX);
    let deadline =
        context.consensus.session_deadlines().into_iter().flatten().find(|(_, other)| *other == id);
    let expires_in = deadline.map(|(left, _)| left.as_millis() as Millis);
    SessionReport { expires_in, ..context.recorder.report_session(id, path, open, report_context) }
}

/// The context for a session report that this member makes now.
pub(crate) fn report_context(context: &ServerContext) -> ReportContext {
    let applied = context.consensus.read(Moment::of);
    ReportContext { boot: context.config.consensus.boot, applied, now: consensus::wall() }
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
    /// Requests a session report from every member, and merges the reports.
    pub(crate) fn gather(inquiry: &mut Inquiry<'_>, id: SessionId, path: Option<&ZnodePath>) -> Self {
        let (live, now) = inquiry.read(|machine| (LiveSession::of(machine, id), Moment::of(machine)));
        let session_reports = inquiry.gather(&Question::Session { id, path: path.cloned() });
        Self::join(
            id,
            live,
            inquiry.is_current.then_some(now),
            inquiry.members().into_keys().collect(),
            session_reports,
        )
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
