//! Builds a session report: what this member knows about one session, and how complete that is.
//!
//! Ring buffers forget, so each list in a report comes with the range in which it is complete, such
//! as `events` with `events_since`. A *run* of a member lasts from its start to its stop. A
//! *return* is a client's attempt to resume its session after the end, which is recorded as a
//! *rejected attach*. When a session expires, a shortened report goes into the archive, which
//! survives a restart.
//!
//! Members send session reports to each other as JSON, and the archive stores them. New fields must
//! therefore have a default, and the default must not claim any knowledge.
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;

use machine::Millis;
use proto::limits::{ARCHIVE_INTERVAL, PAGE_ROWS_MAX, SESSION_REPORT_RECORDS_MAX, STALL_MIN};
use proto::path::ancestors;
use proto::{MemberId, SessionId, ZnodePath};
use serde::{Deserialize, Serialize};

use super::archive::{Expiry, Record};
use super::connections::{ConnectionRecord, Notice, RefusedConnection};
use super::series::{MemberEvent, MemberEventKind};
use super::sessions::{SessionEnd, SessionEvent, WatchRequest};
use super::{Moment, Recorder};

/// The number of refusals, and of events of the last connection, that are archived with an expiry.
const ARCHIVED_MAX: usize = 4;

/// What one run of a member knows about a session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionReport {
    /// Identifies the run of the member's process.
    pub boot: u64,
    /// The last command that the member had applied; `None` from older releases.
    pub applied: Option<Moment>,
    /// Whether the recorder is off, so that not even the open connections are known.
    pub is_off: bool,

    /// The opening, the reconnects and the end of the session.
    pub events: Vec<SessionEvent>,
    /// `events` is complete from this moment up to `applied`.
    pub events_since: Option<Moment>,
    /// Whether `events` would include any attempt to resume the session after it ended.
    pub knows_returns: bool,

    /// The watches that the session has set and removed.
    pub watch_requests: Vec<WatchRequest>,
    /// `watch_requests` is complete after this moment, up to `applied`.
    pub watches_since: Option<Moment>,

    /// The session's connections to this member.
    pub connections: Vec<ConnectionRecord>,
    /// `connections` has every connection of this run that ended after this time. `None` means that
    /// it has all of them.
    pub connections_since: Option<Millis>,

    /// The incidents that this member has recorded for the session.
    pub notices: Vec<Notice>,
    /// `notices` is complete for this run after this time.
    pub notices_since: Option<Millis>,

    /// The last connections from the session's address that were refused before the session ended.
    pub refused: Vec<RefusedConnection>,
    /// `refused` has the last refusals between this time and the end of the session.
    pub refused_since: Option<Millis>,

    /// The member's start, and its stalls and last leader change before the session ended.
    pub outages: Vec<MemberEvent>,
    /// `outages` is complete for this run within this range.
    pub outages_during: Range<Millis>,

    /// On the leader: milliseconds until the session expires if its client stays silent.
    pub expires_in: Option<Millis>,
    /// On the leader: the members that do not respond, each with the time at which it stopped.
    pub silent_members: Vec<(MemberId, Millis)>,
    /// The reports in the archive, mostly from earlier runs.
    pub archived: Vec<SessionReport>,
}

/// When, and in which run of the member, a report is made.
#[derive(Clone, Copy, Debug)]
pub struct ReportContext {
    /// The run of the member's process.
    pub boot: u64,
    /// The last applied command.
    pub applied: Moment,
    /// The member's clock.
    pub now: Millis,
}

impl Recorder {
    /// Builds the report about a session, including its watch requests at `path` and its ancestors.
    ///
    /// `open` holds the session's open connections. Read them before this call, so that a
    /// connection that ends in between is found twice instead of being missed.
    pub fn report_session(
        &self,
        id: SessionId,
        path: Option<&ZnodePath>,
        open: Vec<ConnectionRecord>,
        report_context: ReportContext,
    ) -> SessionReport {
        let mut session_report = self.report_from_rings(id, path, open, report_context);

        // A snapshot skips commands, so an expiry that was archived before one may lack a later
        // return. The search goes from the newest record to the oldest.
        let mut has_later_snapshot = false;
        let archived_reports = self.archive.search(SESSION_REPORT_RECORDS_MAX, |record| match record {
            Record::Expiry(expiry) if expiry.end.session == id => {
                let knows_returns = expiry.session_report.knows_returns && !has_later_snapshot;
                Some(SessionReport { knows_returns, ..expiry.session_report.clone() })
            }
            Record::Member(MemberEvent { kind: MemberEventKind::SnapshotInstalled, .. }) => {
                has_later_snapshot = true;
                None
            }
            _ => None,
        });

        for archived in archived_reports {
            session_report.knows_returns |= archived.knows_returns;
            session_report.archived.push(SessionReport { knows_returns: false, ..archived });
        }
        session_report
    }

    /// Takes the events that wait to be archived: all rejected attaches, and up to `expiries` of
    /// the oldest expiries.
    pub fn take_session_events(&self, expiries: usize) -> Vec<SessionEvent> {
        self.archive.inbox().take_session_events(expiries)
    }

    /// Archives the events from [`Self::take_session_events`]. Call this a moment after taking
    /// them, once the connections of these sessions have ended. It blocks.
    pub fn archive_sessions(&self, events: Vec<SessionEvent>, report_context: ReportContext) {
        let (ends, returns): (Vec<_>, Vec<_>) = events.into_iter().partition(|event| event.end().is_some());
        let expiry = |end, session_report| Record::Expiry(Box::new(Expiry { end, session_report }));
        let records = ends.into_iter().map(|end| {
            let session_report = self.report_from_rings(end.session, None, Vec::new(), report_context);
            expiry(end.clone(), session_report.shortened(end))
        });
        self.archive.settle(records.collect(), report_context.now);

        if returns.is_empty() {
            return;
        }

        let mut returns = BTreeMap::from_iter(returns.into_iter().map(|event| (event.session, event)));
        // A client's first return after an expiry is archived in the same group as the expiry. It
        // is the newer record, so it is kept at least as long.
        let records = self.archive.search(returns.len(), |record| {
            let Record::Expiry(known) = record else { return None };
            let first = returns.remove(&known.end.session)?;
            let is_new = known
                .session_report
                .events
                .iter()
                .all(|event| !event.is_rejected_attach() || event.at < known.end.at);
            let events = vec![known.end.clone(), first];
            let session_report =
                SessionReport { events, connections_since: Some(Millis::MAX), ..SessionReport::default() };
            is_new.then(|| expiry(known.end.clone(), session_report))
        });
        self.archive.settle(records, report_context.now);
    }

    /// Builds a report from the ring buffers alone, without the archive.
    fn report_from_rings(
        &self,
        id: SessionId,
        path: Option<&ZnodePath>,
        open: Vec<ConnectionRecord>,
        report_context: ReportContext,
    ) -> SessionReport {
        let ReportContext { boot, applied, now } = report_context;
        let mut report = SessionReport {
            boot,
            applied: Some(applied),
            is_off: !self.is_on,
            connections: open,
            silent_members: self.silent_members(),
            ..SessionReport::default()
        };

        report.add_applied(self, id, path, applied);
        report.add_connections(self, id);

        let end = report.events.iter().find_map(|event| Some((event.at, event.end()?.clone())));
        if let Some((at, end)) = end {
            report.knows_returns = report.events_since.is_some_and(|since| since <= at);
            report.add_refusals(self, at, &end);
            report.add_outages(self, at, &end, now);
        }
        report
    }
}

impl SessionReport {
    /// Adds the events of the session, and its watch requests at `path` and above.
    fn add_applied(&mut self, recorder: &Recorder, id: SessionId, path: Option<&ZnodePath>, applied: Moment) {
        let records = recorder.applied_records();
        let events = &records.sessions.events;
        let requests = &records.sessions.watch_requests;

        let own = events.iter().filter(|event| event.session == id);
        self.events = own.clone().rev().take(SESSION_REPORT_RECORDS_MAX).cloned().collect();
        let oldest_at_limit = self.events.get(SESSION_REPORT_RECORDS_MAX - 1).map(|oldest| oldest.at);
        self.events_since =
            records.complete_after(oldest_at_limit.or(events.cut_at(|event| event.at, applied)));

        // Always include the first event and the end, so that a client that keeps retrying its
        // expired session cannot evict them.
        self.events.extend(own.clone().take(1).chain(own.filter(|event| event.end().is_some())).cloned());
        self.events.sort_by_key(SessionEvent::order);
        self.events.dedup();

        let Some(path) = path else { return };
        let concerns = |watched: &str| **path == *watched || ancestors(path).any(|up| up == watched);
        let own = requests.iter().rev().filter(|request| request.session == id && concerns(&request.path));
        self.watch_requests = own.take(PAGE_ROWS_MAX).cloned().collect();
        let oldest_at_limit = self.watch_requests.get(PAGE_ROWS_MAX - 1).map(|oldest| oldest.at);
        self.watches_since =
            records.complete_after(oldest_at_limit.or(requests.cut_at(|request| request.at, applied)));
    }

    /// Adds the session's ended connections, and its notices.
    fn add_connections(&mut self, recorder: &Recorder, id: SessionId) {
        let records = recorder.connections();
        let ended_at =
            |connection: &ConnectionRecord| connection.end.as_ref().map_or(Millis::MAX, |end| end.time);
        for ring in [&records.finished, &records.broken] {
            let own = ring
                .iter()
                .rev()
                .filter(|connection| connection.session == id)
                .take(SESSION_REPORT_RECORDS_MAX);
            let own: Vec<_> = own.cloned().collect();
            let oldest_at_limit =
                own.get(SESSION_REPORT_RECORDS_MAX - 1).map(ended_at).or(ring.cut_at(ended_at, Millis::MAX));
            self.connections_since = self.connections_since.max(oldest_at_limit);
            self.connections.extend(own);
        }

        let own = records.notices.iter().rev().filter(|notice| notice.session == id);
        self.notices = own.take(PAGE_ROWS_MAX).cloned().collect();
        let oldest_at_limit = self.notices.get(PAGE_ROWS_MAX - 1).map(|oldest| oldest.time);
        self.notices_since = oldest_at_limit
            .or(records.notices.cut_at(|notice| notice.time, Millis::MAX))
            .or(Some(Millis::MIN));

        if self.is_off {
            self.connections_since = Some(Millis::MAX);
            self.notices_since = None;
        }
    }

    /// Adds the last connections from the session's address that were refused before its end.
    fn add_refusals(&mut self, recorder: &Recorder, at: Moment, end: &SessionEnd) {
        let Ok(address) = end.address.parse::<IpAddr>() else { return };
        let refused = &recorder.connections().refused;
        let own =
            refused.iter().rev().filter(|refusal| refusal.address == address && refusal.time <= at.time);
        self.refused = own.take(ARCHIVED_MAX).cloned().collect();
        self.refused_since = refused.cut_at(|refusal| refusal.time, Millis::MAX).or(Some(recorder.started));
    }

    /// Adds what happened to this member before the session's end: stalls within the last timeout,
    /// the last change of the leader, and its own start.
    fn add_outages(&mut self, recorder: &Recorder, at: Moment, end: &SessionEnd, now: Millis) {
        let series = recorder.series();
        let timeout_began = at.time - Millis::from(end.timeout_ms);
        let is_stall_in_timeout = |event: &&MemberEvent| match event.kind {
            MemberEventKind::Stalled { millis } => {
                event.time >= timeout_began && event.time - millis <= at.time
            }
            _ => false,
        };
        let is_about_leader = |event: &&MemberEvent| {
            matches!(event.kind, MemberEventKind::Leader { .. } | MemberEventKind::LeaderLost)
        };

        let leader = series.events.iter().filter(is_about_leader).rfind(|event| event.time <= at.time);
        self.outages = series.events.iter().filter(is_stall_in_timeout).chain(leader).copied().collect();
        self.outages.push(MemberEvent { time: recorder.started, kind: MemberEventKind::Started });

        // A stall is recorded with the first sample after it, so one may be missing while that
        // sample is overdue.
        let sampled = series.seconds.iter().next_back().map_or(recorder.started, |last| last.time);
        let is_overdue = now - sampled > (ARCHIVE_INTERVAL + STALL_MIN).as_millis() as Millis;
        let since = series.events.cut_at(|event| event.time, Millis::MAX).unwrap_or(Millis::MIN);
        self.outages_during = since..if is_overdue { sampled } else { Millis::MAX };
    }

    /// Reduces the report to the part that explains an expiry, and withdraws its claims to be
    /// complete in the other parts.
    fn shortened(mut self, end: SessionEvent) -> Self {
        let last_attachment = end.end().map(|ended| ended.attachment);
        let first_return =
            self.events.iter().find(|event| event.is_rejected_attach() && event.at >= end.at).cloned();
        self.events.retain(|event| {
            event.attach().is_some_and(|attach| {
                attach.attachment.get() == 1 || Some(attach.attachment) == last_attachment
            })
        });
        self.events.extend([end].into_iter().chain(first_return));

        self.connections.retain(|connection| Some(connection.attachment) == last_attachment);
        self.connections.iter_mut().for_each(|connection| connection.keep_last_events(ARCHIVED_MAX));
        self.notices.truncate(ARCHIVED_MAX);
        self.silent_members.clear();
        Self { events_since: None, connections_since: Some(Millis::MAX), notices_since: None, ..self }
    }
}
