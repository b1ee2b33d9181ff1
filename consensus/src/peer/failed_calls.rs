//! Records why calls to other members fail, and detects links that work in one direction only.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use proto::limits::OVERDUE_AFTER;
use tokio::time::Instant;

use crate::membership::processes::CALL_INTERVAL_MAX;

/// The members whose last call has failed. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct FailedCalls(Arc<Mutex<BTreeMap<MemberId, Failure>>>);

#[derive(Debug)]
struct Failure {
    reason: String,
    /// `None` if the member has answered, with a rejection.
    silence: Option<Silence>,
}

/// A series of calls without an answer.
#[derive(Clone, Copy, Debug)]
struct Silence {
    first_failure: Instant,
    last_failure: Instant,
    /// When the first and the last call from that member arrived meanwhile.
    incoming: Option<(Instant, Instant)>,
}

impl FailedCalls {
    /// Why the last call to this member failed, if it did.
    pub(super) fn reason(&self, member: MemberId) -> Option<String> {
        self.0.lock().get(&member).map(|failure| failure.reason.clone())
    }

    /// Records that a member has answered, with the reason if it has rejected the call.
    pub(super) fn record_answer(&self, member: MemberId, rejection: Option<String>) {
        let mut failures = self.0.lock();
        match rejection {
            Some(reason) => drop(failures.insert(member, Failure { reason, silence: None })),
            None => drop(failures.remove(&member)),
        }
    }

    /// Records that a call went unanswered.
    pub(super) fn record_silence(&self, member: MemberId, reason: String) {
        let now = Instant::now();
        let mut failures = self.0.lock();
        let silence = match failures.get(&member).and_then(|failure| failure.silence) {
            Some(silence) => Silence { last_failure: now, ..silence },
            None => Silence { first_failure: now, last_failure: now, incoming: None },
        };
        failures.insert(member, Failure { reason, silence: Some(silence) });
    }

    /// Records a call from a member.
    pub(super) fn record_call_from(&self, member: MemberId) {
        if let Some(Failure { silence: Some(silence), .. }) = self.0.lock().get_mut(&member) {
            let now = Instant::now();
            let first_call = match silence.incoming {
                Some((first_call, last_call)) if now - last_call < CALL_INTERVAL_MAX => first_call,
                // A member that was silent in between may have been restarted.
                _ => now,
            };
            silence.incoming = Some((first_call, now));
        }
    }

    /// The members that can connect to this one but are unreachable from it, and for how long.
    pub(super) fn one_way_links(&self) -> BTreeMap<MemberId, Duration> {
        let one_way_for = |silence: Silence| {
            let (first_call, last_call) = silence.incoming?;
            // Both conditions must persist, because a member that starts or stops is in this state
            // for a moment.
            let lasts = last_call.min(silence.last_failure) >= first_call + OVERDUE_AFTER;
            (lasts && last_call.elapsed() < CALL_INTERVAL_MAX).then(|| silence.first_failure.elapsed())
        };

        let failures = self.0.lock();
        failures
            .iter()
            .filter_map(|(member, failure)| Some((*member, one_way_for(failure.silence?)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one event a second: a failure, an incoming call, both, an answer, or nothing.
    async fn is_one_way(events: &str) -> bool {
        let calls = FailedCalls::default();
        let member = MemberId::new(2);

        for event in events.chars() {
            if "fb".contains(event) {
                calls.record_silence(member, String::new());
            }
            if "ib".contains(event) {
                calls.record_call_from(member);
            }
            if event == 'a' {
                calls.record_answer(member, None);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }

        calls.one_way_links().contains_key(&member)
    }

    #[tokio::test(start_paused = true)]
    async fn link_is_one_way_only_while_calls_arrive_and_own_calls_fail() {
        assert!(is_one_way("fbbb").await);
        assert!(is_one_way("bffffb").await);
        assert!(!is_one_way("ffffff").await, "the member is down");
        assert!(!is_one_way("bfffff").await, "its last call arrived as it stopped");
        assert!(!is_one_way("ffffbii").await, "it has just started");
        assert!(!is_one_way("bbbba").await, "the link is repaired");
        assert!(!is_one_way("bbbbffffffffff").await, "it has stopped since");
    }
}
