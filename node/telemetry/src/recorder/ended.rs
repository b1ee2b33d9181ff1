//! Finds ended sessions in this member's records.
use std::cmp::Reverse;
use std::ops::RangeInclusive;

use machine::Millis;
use proto::{MemberId, Zxid};
use serde::{Deserialize, Serialize};

use super::Recorder;
use super::archive::Record;
use super::sessions::SessionEvent;

/// Selects the most recently ended sessions that match all of its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EndFilter {
    /// The client's address.
    pub address: Option<String>,
    /// The session's id in hexadecimal, its address, or a part of one of its first ephemeral paths.
    pub text: Option<String>,
    /// The member that had the session's last connection.
    pub member: Option<MemberId>,
    /// The session must have ended before this zxid.
    pub before: Option<Zxid>,
    /// The session must have ended within these times.
    pub times: Option<RangeInclusive<Millis>>,
    /// Whether to leave out the sessions that their clients have closed.
    pub only_expiries: bool,
    /// The most sessions to return.
    pub count: usize,
}

impl EndFilter {
    /// The matching session ends that a member remembers, newest first.
    pub fn search(&self, recorder: &Recorder) -> Vec<SessionEvent> {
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

    /// The newest matching ones of these ends, each once.
    pub fn newest(&self, mut ends: Vec<SessionEvent>) -> Vec<SessionEvent> {
        ends.retain(|event| self.matches(event));
        ends.sort_by_key(|event| Reverse(event.at.zxid));
        ends.dedup_by_key(|event| event.at.zxid);
        ends.truncate(self.count);
        ends
    }

    fn matches(&self, event: &SessionEvent) -> bool {
        event.end().is_some_and(|end| {
            let has_text = |text: &String| {
                *text == event.session.to_string()
                    || *text == end.address
                    || end.first_ephemerals.iter().any(|path| path.contains(text))
            };
            (end.is_expiry || !self.only_expiries)
                && self.text.as_ref().is_none_or(has_text)
                && self.address.as_ref().is_none_or(|address| *address == end.address)
                && self.member.is_none_or(|member| member == end.member)
                && self.before.is_none_or(|before| event.at.zxid < before)
                && self.times.as_ref().is_none_or(|times| times.contains(&event.at.time))
        })
    }
}
