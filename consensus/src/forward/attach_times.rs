//! Knows how old the recent attaches are at most, by this member's own clock.
//!
//! The time of the apply does not tell, because a member may lag. But each answer to a report names
//! the leader's commit index. If this member has applied that index, all that it applies later was
//! committed after the report.

use std::collections::HashMap;
use std::time::Duration;

use machine::{Applied, Command, Machine, Outcome};
use parking_lot::Mutex;
use proto::{Attachment, SessionId};
use tokio::time::Instant;

use crate::replica::ApplyHook;

/// The last attach of each session, until it is a session timeout old.
#[derive(Debug, Default)]
pub(crate) struct AttachTimes(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// This member has applied all that was committed before this time.
    current_at: Option<Instant>,
    attaches: HashMap<SessionId, Attach>,
}

#[derive(Debug)]
struct Attach {
    attachment: Attachment,
    committed_after: Instant,
    timeout: Duration,
}

impl AttachTimes {
    /// Records that this member has applied all that was committed before `at`.
    pub(crate) fn record_current(&self, at: Instant) {
        let mut state = self.0.lock();
        state.current_at = state.current_at.max(Some(at));
    }

    /// Frees the memory of attaches that no longer prove anything.
    pub(crate) fn forget_old(&self, now: Instant) {
        let attaches = &mut self.0.lock().attaches;
        attaches.retain(|_, attach| now < attach.committed_after + attach.timeout);
        attaches.shrink_to(2 * attaches.len());
    }

    /// A time at which this attach was not committed yet.
    pub(crate) fn committed_after(&self, session: SessionId, attachment: Attachment) -> Option<Instant> {
        self.0
            .lock()
            .attaches
            .get(&session)
            .filter(|it| it.attachment == attachment)
            .map(|it| it.committed_after)
    }

    fn record_attach(&self, session: SessionId, attachment: Attachment, timeout: Duration) {
        let mut state = self.0.lock();
        if let Some(committed_after) = state.current_at {
            state.attaches.insert(session, Attach { attachment, committed_after, timeout });
        }
    }
}

impl ApplyHook for AttachTimes {
    fn applied(&self, _machine: &Machine, _command: &Command, applied: &Applied) {
        if let Outcome::Attached { session, attachment, timeout_ms, .. } = applied.outcome {
            self.record_attach(session, attachment, Duration::from_millis(timeout_ms.into()));
        }
    }

    // The attaches of a snapshot have no known time.
    fn replaced(&self, _machine: &Machine) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId::from_wire(5);
    const TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn attach_dates_from_when_the_member_was_last_current_and_is_kept_for_a_timeout() {
        let (times, start) = (AttachTimes::default(), Instant::now());
        let known = || [2, 3, 4].map(|number| times.committed_after(SESSION, Attachment::new(number)));
        times.record_attach(SESSION, Attachment::new(2), TIMEOUT);
        times.record_current(start);
        assert_eq!(known(), [None; 3]);

        times.record_attach(SESSION, Attachment::new(3), TIMEOUT);
        times.record_current(start + TIMEOUT / 2);
        times.forget_old(start + TIMEOUT / 2);
        assert_eq!(known(), [None, Some(start), None]);

        times.forget_old(start + TIMEOUT);
        assert_eq!(known(), [None; 3]);
    }
}
