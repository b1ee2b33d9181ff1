//! Finds ended sessions in the records of all members.
//!
//! All members are asked, because any one of them may have lost its records in a restart.
use std::cmp::Reverse;
use std::ops::RangeInclusive;

use machine::Millis;
use node_telemetry::recorder::Recorder;
use node_telemetry::recorder::archive::Record;
use node_telemetry::recorder::sessions::SessionEvent;
use proto::{MemberId, Zxid};
use serde::{Deserialize, Serialize};

use crate::Inquiry;
use crate::inspect::Question;

/// Selects the most recently ended sessions that match all of its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EndFilter {
    /// The client's address.
    pub(crate) address: Option<String>,
    /// The member that had the session's last connection.
    pub(crate) member: Option<MemberId>,
    /// The session must have ended before this zxid.
    pub(crate) before: Option<Zxid>,
    /// The session must have ended within these times.
    pub(crate) times: Option<RangeInclusive<Millis>>,
    /// Whether to leave out the sessions that their clients have closed.
    pub(crate) only_expiries: bool,
    /// The most sessions to return.
    pub(crate) count: usize,
}

impl EndFilter {
    /// The matching session ends that any member remembers, newest first.
    pub(crate) fn gather(self, inquiry: &mut Inquiry<'_>) -> Vec<SessionEvent> {
        let answers = inquiry.gather::<Vec<SessionEvent>>(&Question::EndedSessions(self.clone()));
        self.newest(answers.into_values().flatten().collect())
    }

    /// The matching session ends that this member remembers, newest first.
    pub(crate) fn search(&self, recorder: &Recorder) -> Vec<SessionEvent> {
        let records = recorder.applied_records();
        let recent = records.sessions.events.iter().rev().filter(|event| self.matches(event));
        let mut ends: Vec<_> = recent.take(self.count).cloned().collect();
        drop(records);

        // Fetch twice the count, because a session is archived twice if its client returned too
        // late.
        ends.extend(recorder.archive.search(self.count.saturating_mul(2), |record| match record {
            Record::Expiry(expiry) if self.matches(&expiry.end) => Some(expiry.end.clone()),
            _ => None,
        }));
        self.newest(ends)
    }

    fn matches(&self, event: &SessionEvent) -> bool {
        event.end().is_some_and(|end| {
            (end.is_expiry || !self.only_expiries)
                && self.address.as_ref().is_none_or(|address| *address == end.address)
                && self.member.is_none_or(|member| member == end.member)
                && self.before.is_none_or(|before| event.at.zxid < before)
                && self.times.as_ref().is_none_or(|times| times.contains(&event.at.time))
        })
    }

    fn newest(&self, mut ends: Vec<SessionEvent>) -> Vec<SessionEvent> {
        ends.sort_by_key(|event| Reverse(event.at.zxid));
        ends.dedup_by_key(|event| event.at.zxid);
        ends.truncate(self.count);
        ends
    }
}
