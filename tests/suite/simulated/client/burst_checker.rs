//! Checks that the reply to each request of a burst reflects its position among the writes.
//!
//! A *burst* is a series of pipelined requests from one client. The rules:
//!
//! * A reply shows the client's earlier writes, and none of its later ones.
//! * The zxid of a reply is at least that of the previous reply. For a write, it is higher.
//! * A watch that a read sets fires for the next write that concerns it. The event comes after all
//!   replies that do not show the write, and before the reply to the write.
//!
//! When a connection is lost, any prefix of its unanswered writes may have taken effect, but no
//! more of them do once the session is attached again. So the checker keeps one possible state for
//! each prefix, and later replies rule out all but one.

use std::collections::BTreeSet;

use checkers::watch_checker::history::Watch;
use checkers::watch_checker::paths::{PathId, Paths};
use harness::codes::NO_NODE;
use proto::EventKind;

use super::request::{Answer, Request, Write};
use super::subtree::Subtree;

/// A received event, with its zxid. The zxid is -1 if the member has inferred the event.
type Event = (i64, EventKind, PathId);

/// The checker of one client, for all its sessions.
pub(super) struct BurstChecker {
    own_znodes: Vec<PathId>,
    /// The states of those znodes that agree with all replies so far.
    states: BTreeSet<Subtree>,
    /// The one-shot watches that this burst has set, and that no write has fired yet.
    watches: BTreeSet<(Watch, PathId)>,
    last_zxid: i64,
}

impl BurstChecker {
    pub(super) fn new(own_znodes: Vec<PathId>) -> Self {
        Self { own_znodes, states: [Subtree::default()].into(), watches: BTreeSet::new(), last_zxid: 0 }
    }

    /// Returns the znodes that only this client writes.
    pub(super) fn own_znodes(&self) -> &[PathId] {
        &self.own_znodes
    }

    /// Returns the number of states that those znodes may have.
    pub(super) fn possible_states(&self) -> usize {
        self.states.len()
    }

    /// Checks the next reply, and the events that arrived since the previous reply.
    pub(super) fn check_reply(
        &mut self,
        paths: &Paths,
        request: &Request,
        events: &[Event],
        (zxid, answer): (i64, &Answer),
    ) -> Result<(), String> {
        let previous = std::mem::replace(&mut self.last_zxid, zxid);
        let is_write = matches!(request, Request::Write(_));
        if zxid < previous || (zxid == previous && is_write) {
            return Err(format!("the reply before it has the zxid {previous:#x}"));
        }
        if let Some((later, kind, path)) = events.iter().find(|(event_zxid, ..)| *event_zxid > zxid) {
            return Err(format!("the event `{kind} {}` of {later:#x} came before it", paths.name(*path)));
        }

        match *request {
            Request::Write(ref writes) => {
                self.keep_states_with(answer, |state| state.write(paths, writes))?;
                if *answer == Answer::Done {
                    self.fire_watches(paths, writes, events, zxid)?;
                }
            }
            Request::Read(read, path) if self.own_znodes.contains(&path) => {
                self.keep_states_with(answer, |state| state.read(paths, read, path))?;
                let err = if let Answer::Failed(err) = *answer { err } else { 0 };
                let watch = request.watch().and_then(|(watch, _)| watch.after_reply(err));
                self.watches.extend(watch.map(|watch| (watch.slot(), path)));
            }
            Request::Read(..) if *answer == Answer::Failed(NO_NODE) => {}
            Request::RemoveWatch(watch, path) => _ = self.watches.remove(&(watch.slot(), path)),
            _ if matches!(answer, Answer::Failed(_)) => return Err("the request must not fail".to_owned()),
            _ => {}
        }
        Ok(())
    }

    /// Ends a burst. It has unanswered requests if its connection was lost.
    pub(super) fn end_burst(&mut self, paths: &Paths, unanswered: &[Request]) {
        self.watches.clear();
        for mut state in self.states.clone() {
            for request in unanswered {
                if let Request::Write(writes) = request {
                    state.write(paths, writes);
                    self.states.insert(state.clone());
                }
            }
        }
    }

    /// Runs a request on each possible state, and keeps the states that give this answer.
    fn keep_states_with(
        &mut self,
        answer: &Answer,
        run: impl Fn(&mut Subtree) -> Answer,
    ) -> Result<(), String> {
        let mut other_answers = Vec::new();
        for mut state in std::mem::take(&mut self.states) {
            match run(&mut state) {
                expected if expected == *answer => _ = self.states.insert(state),
                expected => other_answers.push(expected),
            }
        }

        if self.states.is_empty() {
            return Err(format!("the client's earlier writes allow only {other_answers:?}"));
        }
        Ok(())
    }

    /// Checks that `events` has an event for each watch that these successful writes fire.
    fn fire_watches(
        &mut self,
        paths: &Paths,
        writes: &[Write],
        events: &[Event],
        zxid: i64,
    ) -> Result<(), String> {
        for (kind, path) in writes.iter().flat_map(|write| events_of(paths, *write)) {
            for watch in [Watch::Data, Watch::Child] {
                if !watch.is_fired_by(kind) {
                    continue;
                }

                let was_set = self.watches.remove(&(watch, path));
                if was_set && !events.contains(&(zxid, kind, path)) && !events.contains(&(-1, kind, path)) {
                    return Err(format!("the event `{kind} {}` did not come before it", paths.name(path)));
                }
            }
        }
        Ok(())
    }
}

/// Returns the events that a successful write causes for its znode and for the parent.
fn events_of(paths: &Paths, write: Write) -> impl Iterator<Item = (EventKind, PathId)> {
    let (kind, path) = match write {
        Write::Create { path, .. } => (EventKind::Created, path),
        Write::SetData { path, .. } => (EventKind::DataChanged, path),
        Write::Delete { path } => (EventKind::Deleted, path),
    };
    let parent = if kind == EventKind::DataChanged { None } else { paths.parent(path) };
    std::iter::once((kind, path)).chain(parent.map(|parent| (EventKind::ChildrenChanged, parent)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::request::Read;

    /// A client whose znode has been created with the value 0, at the zxid 10.
    struct History {
        paths: Paths,
        path: PathId,
        checker: BurstChecker,
    }

    impl History {
        fn new() -> Self {
            let mut paths = Paths::default();
            let path = paths.add("/own");
            let mut history = Self { paths, path, checker: BurstChecker::new(vec![path]) };
            assert!(history.accepts(
                &Request::Write(vec![Write::Create { path, value: 0 }]),
                None,
                10,
                &Answer::Done
            ));
            history
        }

        fn accepts(
            &mut self,
            request: &Request,
            event_zxid: Option<i64>,
            zxid: i64,
            answer: &Answer,
        ) -> bool {
            let event = event_zxid.map(|zxid| (zxid, EventKind::DataChanged, self.path));
            self.checker.check_reply(&self.paths, request, event.as_slice(), (zxid, answer)).is_ok()
        }

        fn set_request(&self, value: u64) -> Request {
            Request::Write(vec![Write::SetData { path: self.path, value, version: -1 }])
        }

        fn accepts_set(&mut self, event_zxid: Option<i64>, zxid: i64) -> bool {
            self.accepts(&self.set_request(1), event_zxid, zxid, &Answer::Done)
        }

        /// The read sets a watch. In these tests, the value of the znode is also its version.
        fn accepts_get(&mut self, event_zxid: Option<i64>, zxid: i64, value: i32) -> bool {
            let request = Request::Read(Read::GetData { watch: true }, self.path);
            self.accepts(
                &request,
                event_zxid,
                zxid,
                &Answer::Data { data: value.to_string(), version: value },
            )
        }
    }

    #[test]
    fn read_must_show_exactly_the_earlier_writes() {
        for (value, is_right) in [(0, false), (1, true), (2, false)] {
            let mut history = History::new();
            assert!(history.accepts_set(None, 11));
            assert_eq!(history.accepts_get(None, 11, value), is_right, "value {value}");
        }
    }

    #[test]
    fn zxid_of_a_read_must_lie_between_those_of_the_writes() {
        for (zxid, is_right) in [(9, false), (10, true), (11, true), (12, false)] {
            let mut history = History::new();
            let is_accepted = history.accepts_get(None, zxid, 0) && history.accepts_set(Some(12), 12);
            assert_eq!(is_accepted, is_right, "zxid {zxid}");
        }
    }

    #[test]
    fn event_must_come_between_the_read_and_the_write() {
        for (before_read, before_write, is_right) in [
            (None, Some(11), true),
            (None, None, false),
            (Some(11), None, false),
            (Some(11), Some(11), false),
        ] {
            let mut history = History::new();
            let is_accepted =
                history.accepts_get(before_read, 10, 0) && history.accepts_set(before_write, 11);
            assert_eq!(is_accepted, is_right, "{before_read:?}, {before_write:?}");
        }
    }

    #[test]
    fn unanswered_writes_may_take_effect_only_until_the_next_read() {
        for (first, second, is_right) in
            [(0, 0, true), (1, 1, true), (2, 2, true), (1, 2, false), (3, 3, false)]
        {
            let mut history = History::new();
            let unanswered = [history.set_request(1), history.set_request(2)];
            history.checker.end_burst(&history.paths, &unanswered);
            let is_accepted = history.accepts_get(None, 20, first) && history.accepts_get(None, 20, second);
            assert_eq!(is_accepted, is_right, "values {first} and {second}");
        }
    }
}
