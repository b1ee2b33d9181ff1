//! Decides whether the records prove that a session had no watches besides the known ones.
//!
//! A verdict such as "no watch was set" blames the application. It would be wrong if the members
//! had merely forgotten a watch, or had never learned of it. There are two proofs, and either one
//! is enough:
//!
//! * The records have every watch request that the session has ever made.
//! * A forgotten watch would have left a trace, and there is none.
//!
//! Neither holds if the session *moved* to another connection around the time of the change, unless
//! a record would exist of any event that was sent.
use machine::Millis;

use super::facts::{Coverage, Facts, PathChange};
use super::watches::WatchSpan;

/// What the records say about the watches of a session at the time of one change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WatchProofs {
    /// The gaps in the records of the session's connections.
    coverage: Coverage,
    /// When the change happened, if that is known.
    change_time: Option<Millis>,
    session_timeout: Millis,
    /// An ACL may keep the event from a client.
    is_restricted: bool,
    /// The records of watch requests reach back to the opening of the session.
    reach_opening: bool,
    /// The records of watch requests reach back to the last known watch before the change.
    reach_last_watch: bool,
    /// Every watch that the session has now, or had when it ended, is known.
    knows_table: bool,
    /// The session has removed a watch since the change.
    has_later_removal: bool,
    /// The session may have left unreplicated watches behind around the time of the change.
    may_have_moved: bool,
}

impl WatchProofs {
    /// `last` is the last watch before the change that would have reported it.
    pub(super) fn of(facts: &Facts<'_>, change: &PathChange, last: Option<&WatchSpan>) -> Self {
        let (_, session_timeout) = facts.last_attachment();
        let mut requests = facts.timeline.watch_requests.iter();
        Self {
            coverage: facts.coverage(change.zxid, change.time),
            change_time: change.time,
            session_timeout,
            is_restricted: change.is_restricted,
            reach_opening: facts.knows_all_watches(),
            reach_last_watch: last.is_some_and(|span| facts.knows_watches_after(span)),
            knows_table: facts.knows_table,
            has_later_removal: requests.any(|request| !request.is_set && request.zxid >= change.zxid),
            may_have_moved: facts.may_have_moved_near(change),
        }
    }

    /// Whether the records prove that no unknown watch was active.
    pub(super) fn rule_out_unknown_watch(&self) -> bool {
        !self.move_may_hide_watch() && (self.all_requests_are_known() || self.no_watch_has_left_a_trace())
    }

    /// Whether a record would exist if the event had been sent.
    pub(super) const fn was_nothing_sent(&self) -> bool {
        self.coverage.is_complete()
    }

    /// A member that fails loses the watches that it has not replicated yet. But if the session
    /// survived for two more timeouts, its member was still reaching the leader.
    fn all_requests_are_known(&self) -> bool {
        let were_replicated = match (self.coverage.lost_until, self.change_time) {
            (None, _) => true,
            (Some(until), Some(time)) => until.saturating_sub(time) > 2 * self.session_timeout,
            (Some(_), None) => false,
        };
        self.reach_opening && were_replicated
    }

    /// An active watch that the records have forgotten would have left a trace: an event, an entry
    /// in the watch table or a removal.
    const fn no_watch_has_left_a_trace(&self) -> bool {
        self.reach_last_watch && self.has_left_no_event() && self.knows_table && !self.has_later_removal
    }

    /// Whether a record would exist if the event had been sent or withheld.
    const fn has_left_no_event(&self) -> bool {
        self.was_nothing_sent() && !(self.is_restricted && self.coverage.lacks_notices)
    }

    /// Around a reconnect, the client can have a watch that its old member never replicated. If
    /// that watch fires before the client resends it, only the record of its event shows that it
    /// existed.
    const fn move_may_hide_watch(&self) -> bool {
        let would_show_event = self.has_left_no_event() && !self.coverage.awaits_catch_up;
        self.may_have_moved && !would_show_event
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds_after(mut proofs: WatchProofs, edit: fn(&mut WatchProofs)) -> bool {
        edit(&mut proofs);
        proofs.rule_out_unknown_watch()
    }

    #[test]
    fn requests_of_a_lost_connection_are_known_only_after_two_timeouts() {
        let base = WatchProofs {
            coverage: Coverage { lost_until: Some(1_201), ..Coverage::default() },
            change_time: Some(1_000),
            session_timeout: 100,
            reach_opening: true,
            ..WatchProofs::default()
        };

        assert!(base.rule_out_unknown_watch());
        assert!(holds_after(base, |proofs| proofs.coverage.lost_until = None));

        assert!(!holds_after(base, |proofs| proofs.coverage.lost_until = Some(1_200)));
        assert!(!holds_after(base, |proofs| proofs.coverage.lost_until = Some(Millis::MIN)));
        assert!(!holds_after(base, |proofs| proofs.change_time = None));
        assert!(!holds_after(base, |proofs| proofs.reach_opening = false));
    }

    #[test]
    fn forgotten_watch_is_excluded_only_if_each_trace_would_show() {
        let base = WatchProofs { reach_last_watch: true, knows_table: true, ..WatchProofs::default() };
        let restricted = WatchProofs { is_restricted: true, ..base };

        assert!(restricted.rule_out_unknown_watch());
        assert!(holds_after(base, |proofs| proofs.coverage.lacks_notices = true));

        assert!(!holds_after(restricted, |proofs| proofs.coverage.lacks_notices = true));
        assert!(!holds_after(base, |proofs| proofs.coverage.has_sent_later = true));
        assert!(!holds_after(base, |proofs| proofs.knows_table = false));
        assert!(!holds_after(base, |proofs| proofs.has_later_removal = true));
        assert!(!holds_after(base, |proofs| proofs.reach_last_watch = false));
    }

    #[test]
    fn move_hides_a_watch_unless_its_event_would_show() {
        let stayed = WatchProofs { reach_opening: true, ..WatchProofs::default() };
        let moved = WatchProofs { may_have_moved: true, ..stayed };
        assert!(moved.rule_out_unknown_watch());

        let ways_to_hide_the_event: [fn(&mut WatchProofs); 3] = [
            |proofs| (proofs.is_restricted, proofs.coverage.lacks_notices) = (true, true),
            |proofs| proofs.coverage.awaits_catch_up = true,
            |proofs| proofs.coverage.has_sent_later = true,
        ];
        for hide_event in ways_to_hide_the_event {
            assert!(holds_after(stayed, hide_event));
            assert!(!holds_after(moved, hide_event));
        }
    }
}
