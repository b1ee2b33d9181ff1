//! Collects what this member knows about one session, and says how complete that is.
//!
//! Members send testimonies to each other as JSON, and the archive keeps them. So add fields only
//! with a default, and let the default claim nothing.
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

/// Refusals, and events of the last connection, that the archive keeps with an expiry.
const ARCHIVED_MAX: usize = 4;

/// What one run of a member knows about a session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionReport {
    /// Tells the runs of the member apart.
    pub boot: u64,
    /// The last command that it had applied; `None` from older releases.
    pub applied: Option<Moment>,
    /// Whether its recorder is off, so that it knows not even its open connections.
    pub is_off: bool,

    /// The beginning, the moves and the end of the session.
    pub events: Vec<SessionEvent>,
    /// `events` has all from this moment up to `applied`.
    pub events_since: Option<Moment>,
    /// Whether `events` would have an attempt to resume the session after its end.
    pub knows_returns: bool,

    /// The watches that it has set and removed.
    pub watch_requests: Vec<WatchRequest>,
    /// `watch_requests` has all after this moment, up to `applied`.
    pub watches_since: Option<Moment>,

    /// Its connections to this member.
    pub connections: Vec<ConnectionRecord>,
    /// `connections` has all of this run that ended after this time. `None`: it has all.
    pub connections_since: Option<Millis>,

    /// The incidents that this member has noted about it.
    pub notices: Vec<Notice>,
    /// `notices` has all of this run after this time.
    pub notices_since: Option<Millis>,

    /// The last connections from the session's address that got no session before its end.
    pub refused: Vec<RefusedConnection>,
    /// `refused` has the last ones between this time and the end.
    pub refused_since: Option<Millis>,

    /// Its start, and its stalls and its last change of leader before the session's end.
    pub outages: Vec<MemberEvent>,
    /// `outages` has all of this run within these times.
    pub outages_during: Range<Millis>,

    /// On the leader: milliseconds until the session expires if its client stays silent.
    pub expires_in: Option<Millis>,
    /// On the leader: the members that do not respond, each with the time since when.
    pub silent_members: Vec<(MemberId, Millis)>,
    /// What the archive has, mostly from earlier runs.
    pub archived: Vec<SessionReport>,
}

/// When, and in which run, a member testifies.
#[derive(Clone, Copy, Debug)]
pub struct Occasion {
    /// The run of the member's process.
    pub boot: u64,
    /// The last applied command.
    pub applied: Moment,
    /// The member's clock.
    pub now: Millis,
}

impl Recorder {
    /// Collects the records of a session, with its watch requests at `path` and above it. `open`
    /// are its open connections. Read them first: one that ends meanwhile is then found twice, and
    /// not missed.
    pub fn testify(
        &self,
        id: SessionId,
        path: Option<&ZnodePath>,
        open: Vec<ConnectionRecord>,
        occasion: Occasion,
    ) -> SessionReport {
        let mut session_report = self.testify_from_rings(id, path, open, occasion);
        // A snapshot skips commands, and the archive lacks what they would have added.
        let mut is_continuous = true;
        for (archived, is_continuous) in
            self.archive.search(SESSION_REPORT_RECORDS_MAX, |record| match record {
                Record::Expiry(it) if it.end.session == id => {
                    Some((it.session_report.clone(), is_continuous))
                }
                Record::Member(MemberEvent { kind: MemberEventKind::SnapshotInstalled, .. }) => {
                    is_continuous = false;
                    None
                }
                _ => None,
            })
        {
            session_report.knows_returns |= archived.knows_returns && is_continuous;
            session_report.archived.push(SessionReport { knows_returns: false, ..archived });
        }
        session_report
    }

    /// Takes the rejected attaches that wait for the archive, and the oldest expiries up to a
    /// number.
    pub fn take_session_events(&self, expiries: usize) -> Vec<SessionEvent> {
        self.archive.inbox().take_session_events(expiries)
    }

    /// Archives the events from [`Self::take_session_events`]. Call it a moment later, when the
    /// connections of these sessions have ended. It blocks.
    pub fn archive_sessions(&self, events: Vec<SessionEvent>, occasion: Occasion) {
        let (ends, returns): (Vec<_>, Vec<_>) = events.into_iter().partition(|it| it.end().is_some());
        let expiry = |end, session_report| Record::Expiry(Box::new(Expiry { end, session_report }));
        let records = ends.into_iter().map(|end| {
            let session_report = self.testify_from_rings(end.session, None, Vec::new(), occasion);
            expiry(end.clone(), session_report.shortened(end))
        });
        self.archive.settle(records.collect(), occasion.now);
        if returns.is_empty() {
            return;
        }
        let mut returns = BTreeMap::from_iter(returns.into_iter().map(|event| (event.session, event)));
        // The first return joins the group of its expiry as a newer record, so it stays as long.
        let records = self.archive.search(returns.len(), |record| {
            let Record::Expiry(known) = record else { return None };
            let first = returns.remove(&known.end.session)?;
            let is_new =
                known.session_report.events.iter().all(|it| !it.is_rejected_attach() || it.at < known.end.at);
            let events = vec![known.end.clone(), first];
            let session_report =
                SessionReport { events, connections_since: Some(Millis::MAX), ..SessionReport::default() };
            is_new.then(|| expiry(known.end.clone(), session_report))
        });
        self.archive.settle(records, occasion.now);
    }

    fn testify_from_rings(
        &self,
        id: SessionId,
        path: Option<&ZnodePath>,
        open: Vec<ConnectionRecord>,
        occasion: Occasion,
    ) -> SessionReport {
        let Occasion { boot, applied, now } = occasion;
        let mut session_report = SessionReport {
            boot,
            applied: Some(applied),
            is_off: !self.is_on,
            connections: open,
            silent_members: self.silent_members(),
            ..SessionReport::default()
        };
        session_report.add_applied(self, id, path, applied);
        session_report.add_connections(self, id);
        let end = session_report.events.iter().find_map(|event| Some((event.at, event.end()?.clone())));
        if let Some((at, end)) = end {
            session_report.knows_returns = session_report.events_since.is_some_and(|since| since <= at);
            session_report.add_refusals(self, at, &end);
            session_report.add_outages(self, at, &end, now);
        }
        session_report
    }
}

impl SessionReport {
    fn add_applied(&mut self, recorder: &Recorder, id: SessionId, path: Option<&ZnodePath>, applied: Moment) {
        let records = recorder.applied_records();
        let events = &records.sessions.events;
        let requests = &records.sessions.watch_requests;
        let own = events.iter().filter(|it| it.session == id);
        self.events = own.clone().rev().take(SESSION_REPORT_RECORDS_MAX).cloned().collect();
        let cut = self.events.get(SESSION_REPORT_RECORDS_MAX - 1).map(|oldest| oldest.at);
        self.events_since = records.complete_after(cut.or(events.cut_at(|it| it.at, applied)));
        // A client that keeps naming its expired session must not push out its beginning or end.
        self.events.extend(own.clone().take(1).chain(own.filter(|it| it.end().is_some())).cloned());
        self.events.sort_by_key(SessionEvent::order);
        self.events.dedup();

        let Some(path) = path else { return };
        let concerns = |watched: &str| **path == *watched || ancestors(path).any(|up| up == watched);
        let own = requests.iter().rev().filter(|it| it.session == id && concerns(&it.path));
        self.watch_requests = own.take(PAGE_ROWS_MAX).cloned().collect();
        let cut = self.watch_requests.get(PAGE_ROWS_MAX - 1).map(|oldest| oldest.at);
        self.watches_since = records.complete_after(cut.or(requests.cut_at(|it| it.at, applied)));
    }

    fn add_connections(&mut self, recorder: &Recorder, id: SessionId) {
        let records = recorder.connections();
        let ended_at = |it: &ConnectionRecord| it.end.as_ref().map_or(Millis::MAX, |end| end.time);
        for ring in [&records.finished, &records.broken] {
            let own = ring.iter().rev().filter(|it| it.session == id).take(SESSION_REPORT_RECORDS_MAX);
            let own: Vec<_> = own.cloned().collect();
            let cut =
                own.get(SESSION_REPORT_RECORDS_MAX - 1).map(ended_at).or(ring.cut_at(ended_at, Millis::MAX));
            self.connections_since = self.connections_since.max(cut);
            self.connections.extend(own);
        }
        let own = records.notices.iter().rev().filter(|it| it.session == id);
        self.notices = own.take(PAGE_ROWS_MAX).cloned().collect();
        let cut = self.notices.get(PAGE_ROWS_MAX - 1).map(|oldest| oldest.time);
        self.notices_since = cut.or(records.notices.cut_at(|it| it.time, Millis::MAX)).or(Some(Millis::MIN));
        if self.is_off {
            (self.connections_since, self.notices_since) = (Some(Millis::MAX), None);
        }
    }

    fn add_refusals(&mut self, recorder: &Recorder, at: Moment, end: &SessionEnd) {
        let Ok(address) = end.address.parse::<IpAddr>() else { return };
        let refused = &recorder.connections().refused;
        let own = refused.iter().rev().filter(|it| it.address == address && it.time <= at.time);
        self.refused = own.take(ARCHIVED_MAX).cloned().collect();
        self.refused_since = refused.cut_at(|it| it.time, Millis::MAX).or(Some(recorder.started));
    }

    fn add_outages(&mut self, recorder: &Recorder, at: Moment, end: &SessionEnd, now: Millis) {
        let series = recorder.series();
        let timeout_began = at.time - Millis::from(end.timeout_ms);
        let is_relevant = |event: &&MemberEvent| match event.kind {
            MemberEventKind::Stalled { millis } => {
                event.time >= timeout_began && event.time - millis <= at.time
            }
            _ => false,
        };
        let is_about_leader = |event: &&MemberEvent| {
            matches!(event.kind, MemberEventKind::Leader { .. } | MemberEventKind::LeaderLost)
        };
        let leader = series.events.iter().filter(is_about_leader).rfind(|event| event.time <= at.time);
        self.outages = series.events.iter().filter(is_relevant).chain(leader).copied().collect();
        self.outages.push(MemberEvent { time: recorder.started, kind: MemberEventKind::Started });
        // A stall is recorded with the first sample after it. So one may be missing while that
        // sample is overdue.
        let sampled = series.seconds.iter().next_back().map_or(recorder.started, |last| last.time);
        let is_overdue = now - sampled > (ARCHIVE_INTERVAL + STALL_MIN).as_millis() as Millis;
        let since = series.events.cut_at(|it| it.time, Millis::MAX).unwrap_or(Millis::MIN);
        self.outages_during = since..if is_overdue { sampled } else { Millis::MAX };
    }

    /// The part that explains an expiry. It claims to be complete only in that.
    fn shortened(mut self, end: SessionEvent) -> Self {
        let last = end.end().map(|it| it.attachment);
        let first_return = self.events.iter().find(|it| it.is_rejected_attach() && it.at >= end.at).cloned();
        self.events.retain(|it| {
            it.attach().is_some_and(|it| it.attachment.get() == 1 || Some(it.attachment) == last)
        });
        self.events.extend([end].into_iter().chain(first_return));
        self.connections.retain(|it| Some(it.attachment) == last);
        self.connections.iter_mut().for_each(|connection| connection.keep_last_events(ARCHIVED_MAX));
        self.notices.truncate(ARCHIVED_MAX);
        self.silent_members.clear();
        Self { events_since: None, connections_since: Some(Millis::MAX), notices_since: None, ..self }
    }
}
