//! Finds ended sessions in the records of all members.
//!
//! All members are asked, because any one of them may have lost its records in a restart.
use std::cmp::Reverse;

use node_telemetry::recorder::Recorder;
use node_telemetry::recorder::archive::Record;
use node_telemetry::recorder::sessions::SessionEvent;

use crate::inquiry::Inquiry;
use crate::question::{EndFilter, Question};

/// The matching session ends that any member remembers, newest first.
pub(crate) fn gather(inquiry: &mut Inquiry<'_>, filter: &EndFilter) -> Vec<SessionEvent> {
    let answers = inquiry.gather::<Vec<SessionEvent>>(&Question::EndedSessions(filter.clone()));
    newest(answers.into_values().flatten().collect(), filter.count)
}

/// The matching session ends that this member remembers, newest first.
pub(crate) fn search(filter: &EndFilter, recorder: &Recorder) -> Vec<SessionEvent> {
    let records = recorder.applied_records();
    let recent = records.sessions.events.iter().rev().filter(|event| matches(filter, event));
    let mut ends: Vec<_> = recent.take(filter.count).cloned().collect();
    drop(records);

    // Fetch twice the count, because a session is archived twice if its client returned too late.
    ends.extend(recorder.archive.search(filter.count.saturating_mul(2), |record| match record {
        Record::Expiry(expiry) if matches(filter, &expiry.end) => Some(expiry.end.clone()),
        _ => None,
    }));
    newest(ends, filter.count)
}

fn matches(filter: &EndFilter, event: &SessionEvent) -> bool {
    event.end().is_some_and(|end| {
        (end.is_expiry || !filter.only_expiries)
            && filter.address.as_ref().is_none_or(|address| *address == end.address)
            && filter.member.is_none_or(|member| member == end.member)
            && filter.before.is_none_or(|before| event.at.zxid < before)
            && filter.times.as_ref().is_none_or(|times| times.contains(&event.at.time))
    })
}

fn newest(mut ends: Vec<SessionEvent>, count: usize) -> Vec<SessionEvent> {
    ends.sort_by_key(|event| Reverse(event.at.zxid));
    ends.dedup_by_key(|event| event.at.zxid);
    ends.truncate(count);
    ends
}
