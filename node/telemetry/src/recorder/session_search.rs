//! Searches this member's records for what they say about some sessions.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hashbrown::HashMap;
use machine::Millis;
use proto::SessionId;
use proto::limits::{ARCHIVE_INTERVAL, SESSION_REPORT_RECORDS_MAX, STALL_MIN};
use proto::path::is_within;
use runtime::random::Hashing;

use super::Recorder;
use super::archive::{Expiry, Record};
use super::connections::ConnectionRecord;
use super::moment::Moment;
use super::series::{MemberEvent, MemberEventKind};
use super::session_report::{ReportContext, ReportRequest, SessionReport};
use super::sessions::{SessionEnd, SessionEvent};

/// The number of refusals, and of events of the last connection, that are archived with an expiry.
const ARCHIVED_MAX: usize = 4;

/// The reports that are being built. Each ring is read once for all of them.
type Reports = HashMap<SessionId, SessionReport, Hashing>;

impl Recorder {
    /// Builds a report about each session, in the order of the request.
    ///
    /// `open` holds their open connections. Read them before this call, so that a connection that
    /// ends in between is found twice instead of being missed.
    pub fn report_sessions(
        &self,
        request: &ReportRequest,
        open: Vec<ConnectionRecord>,
        report_context: ReportContext,
    ) -> Vec<SessionReport> {
        let mut reports = self.reports_from_rings(request, open, report_context);

        // A snapshot skips commands, so an expiry that was archived before one may lack a later
        // return. The search goes from the newest record to the oldest.
        let mut has_later_snapshot = false;
        self.archive.search(usize::MAX, |record| {
            has_later_snapshot |= matches!(
                record,
                Record::Member(MemberEvent { kind: MemberEventKind::SnapshotInstalled, .. })
            );
            let Record::Expiry(expiry) = record else { return None };

            let report = reports.get_mut(&expiry.end.session)?;
            report.knows_returns |= expiry.session_report.knows_returns && !has_later_snapshot;
            report.archived.push(SessionReport { knows_returns: false, ..expiry.session_report.clone() });
            Some(())
        });

        request.sessions.iter().map(|id| reports.remove(id).unwrap_or_default()).collect()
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
        let request = ReportRequest::new(ends.iter().map(|end| end.session).collect(), None);
        let mut reports = self.reports_from_rings(&request, Vec::new(), report_context);
        let records = ends.into_iter().filter_map(|end| {
            let session_report = reports.remove(&end.session)?;
            Some(expiry(end.clone(), session_report.shortened(end)))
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

    /// Builds the reports from the ring buffers alone, without the archive.
    fn reports_from_rings(
        &self,
        request: &ReportRequest,
        open: Vec<ConnectionRecord>,
        ReportContext { boot, applied, now }: ReportContext,
    ) -> Reports {
        let empty = SessionReport {
            boot,
            applied: Some(applied),
            is_off: !self.is_on,
            silent_members: self.silent_members(),
            ..SessionReport::default()
        };
        let mut reports: Reports = request.sessions.iter().map(|id| (*id, empty.clone())).collect();
        if reports.is_empty() {
            return reports;
        }

        self.add_applied(&mut reports, request, applied);
        self.add_connections(&mut reports, request, open);

        for report in reports.values_mut() {
            let end = report.events.iter().find_map(|event| Some((event.at, event.end()?.clone())));
            if let Some((at, end)) = end {
                report.knows_returns = report.events_since.is_some_and(|since| since <= at);
                report.add_refusals(self, at, &end);
                report.add_outages(self, at, &end, now);
            }
        }
        reports
    }

    /// Adds the events of the sessions, and their watch requests at the path and above.
    fn add_applied(&self, reports: &mut Reports, request: &ReportRequest, applied: Moment) {
        self.scan(
            |records| &records.sessions.events,
            |event| {
                if let Some(report) = reports.get_mut(&event.session) {
                    report.events.push(event.clone());
                }
            },
        );
        if let Some(path) = &request.path {
            self.scan(
                |records| &records.sessions.watch_requests,
                |watch| {
                    if let Some(report) = reports.get_mut(&watch.session)
                        && is_within(path, &watch.path)
                    {
                        report.watch_requests.push(watch.clone());
                    }
                },
            );
        }

        // The rings may have dropped records during the scans, so their beginnings are read last.
        let records = self.applied_records();
        let events_since = records.complete_after(records.sessions.events.cut_at(|event| event.at, applied));
        let watches_cut = records.sessions.watch_requests.cut_at(|watch| watch.at, applied);
        let watches_since = records.complete_after(watches_cut).filter(|_| request.path.is_some());
        drop(records);

        for report in reports.values_mut() {
            // Always include the first event and the end, so that a client that keeps retrying its
            // expired session cannot evict them.
            let ends = report.events.iter().filter(|event| event.end().is_some());
            let essential: Vec<_> = ends.chain(report.events.last()).cloned().collect();
            let cut = keep_newest(&mut report.events, SESSION_REPORT_RECORDS_MAX, |event| event.at);
            report.events_since = events_since.map(|since| since.max(cut.unwrap_or(since)));
            report.events.extend(essential);
            report.events.sort_by_key(SessionEvent::order);
            report.events.dedup();

            let cut = keep_newest(&mut report.watch_requests, request.records_max, |watch| watch.at);
            report.watches_since = watches_since.map(|since| since.max(cut.unwrap_or(since)));
        }
    }

    /// Adds the connections of the sessions, their notices, and their failed reads of the path.
    fn add_connections(&self, reports: &mut Reports, request: &ReportRequest, open: Vec<ConnectionRecord>) {
        let records = self.connections();
        let ended = records.finished.iter().chain(records.broken.iter());
        let ended: Vec<_> = ended.filter(|record| reports.contains_key(&record.session)).cloned().collect();
        for mut record in ended.into_iter().chain(open) {
            record.keep_last_events(request.records_max);
            reports.entry(record.session).or_default().connections.push(record);
        }
        for notice in records.notices.iter().rev() {
            reports
                .get_mut(&notice.session)
                .into_iter()
                .for_each(|report| report.notices.push(notice.clone()));
        }
        for failed in
            records.failed_watches.iter().filter(|failed| Some(&failed.path) == request.path.as_ref())
        {
            reports
                .get_mut(&failed.session)
                .into_iter()
                .for_each(|report| report.failed_watch = Some(failed.clone()));
        }

        let ended_at = |record: &ConnectionRecord| record.end.as_ref().map_or(Millis::MAX, |end| end.time);
        let [finished_cut, broken_cut] =
            [&records.finished, &records.broken].map(|ring| ring.cut_at(ended_at, Millis::MAX));
        let notices_cut = records.notices.cut_at(|notice| notice.time, Millis::MAX);
        let earlier_boots = records.earlier_boots.clone();
        drop(records);

        for report in reports.values_mut() {
            report.connections.sort_by_key(|record| std::cmp::Reverse(ended_at(record)));
            let cut = keep_newest(&mut report.connections, SESSION_REPORT_RECORDS_MAX, ended_at);
            report.connections_since =
                if self.is_on { cut.max(finished_cut).max(broken_cut) } else { Some(Millis::MAX) };

            let cut = keep_newest(&mut report.notices, request.records_max, |notice| notice.time);
            report.notices_since = self.is_on.then(|| cut.max(notices_cut).unwrap_or(Millis::MIN));

            let boots = report.events.iter().filter_map(|event| Some(event.attach()?.boot));
            report.earlier_boots = boots.filter(|boot| earlier_boots.contains(boot)).collect();
        }
    }
}

/// Cuts a list, which has its newest record first, down to `count` records. If that drops any, it
/// returns the position of the oldest one that is left.
fn keep_newest<T, P>(records: &mut Vec<T>, count: usize, position: impl FnOnce(&T) -> P) -> Option<P> {
    let is_cut = records.len() > count;
    records.truncate(count.max(1));
    records.last().filter(|_| is_cut).map(position)
}

impl SessionReport {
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

        let in_this_run = recorder.started..=at.time;
        let leader =
            series.events.iter().filter(is_about_leader).rfind(|event| in_this_run.contains(&event.time));
        self.outages = series.events.iter().filter(is_stall_in_timeout).chain(leader).copied().collect();
        self.outages.push(MemberEvent { time: recorder.started, kind: MemberEventKind::Started });

        // A stall is recorded with the first sample after it, so one may be missing while that
        // sample is overdue.
        let sampled = series.seconds.iter().next_back().map_or(0, |last| last.time).max(recorder.started);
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
