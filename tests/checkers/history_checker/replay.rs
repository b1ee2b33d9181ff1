//! Replays the writes of a history in zxid order, and compares each reply with the model.

use std::collections::HashMap;

use proto::Stat;

use super::history::{Answer, History, OperationId, OperationResult, Request};
use super::model::ModelTree;
use super::resolve_by_log::LogOutcomes;
use super::timeline::Timeline;
use super::violations::{Verdict, ViolationKind};

/// A reply that differs from the expected one.
#[derive(Debug)]
pub(super) struct Mismatch {
    pub(super) at: OperationId,
    pub(super) zxid: i64,
    pub(super) expected: OperationResult,
}

/// Result of a replay.
#[derive(Debug, Default)]
pub(super) struct ReplayResult {
    pub(super) timeline: Timeline,
    pub(super) mismatches: Vec<Mismatch>,
    /// Ended sessions, with the zxid of the end.
    pub(super) ended: HashMap<i64, i64>,
}

/// A step of the replay. Reads sort last, because a read shows the transaction of its zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReplayEvent<'a> {
    /// A write that was answered or is in the log.
    Write(OperationId),
    /// The unacknowledged end of the session with this id.
    SessionEnded(i64),
    /// The deletion of the container with this path.
    ContainerDeleted(&'a str),
    /// A read or a sync.
    Read(OperationId),
}

/// Replays a history.
pub(super) fn replay(history: &History, outcomes: &LogOutcomes, verdict: &mut Verdict) -> ReplayResult {
    let mut replayer = Replayer { history, tree: ModelTree::default(), result: ReplayResult::default() };
    for (zxid, event) in sorted_events(history, outcomes) {
        match event {
            ReplayEvent::Write(id) | ReplayEvent::Read(id) => replayer.execute(id, zxid),
            ReplayEvent::SessionEnded(session) => replayer.end_session(session, zxid),
            ReplayEvent::ContainerDeleted(path) => replayer.delete_container(path, zxid, verdict),
        }
        replayer.result.timeline.add(zxid, replayer.tree.commit());
    }
    replayer.result
}

/// Returns all events, sorted by zxid.
fn sorted_events<'a>(history: &History, outcomes: &'a LogOutcomes) -> Vec<(i64, ReplayEvent<'a>)> {
    let mut events = Vec::new();
    for (id, op) in history.ops() {
        let Some(zxid) = op.zxid() else { continue };
        let event = if op.request.is_write() { ReplayEvent::Write(id) } else { ReplayEvent::Read(id) };
        events.push((zxid, event));
    }

    for (id, zxid) in &outcomes.unanswered_writes {
        events.push((*zxid, ReplayEvent::Write(*id)));
    }
    for (session, zxid) in &outcomes.session_ends {
        events.push((*zxid, ReplayEvent::SessionEnded(*session)));
    }
    for (path, zxid) in &outcomes.deleted_containers {
        events.push((*zxid, ReplayEvent::ContainerDeleted(path)));
    }

    events.sort_unstable();
    events
}

struct Replayer<'a> {
    history: &'a History,
    tree: ModelTree,
    result: ReplayResult,
}

impl Replayer<'_> {
    /// Executes an operation, and records a mismatch if its reply is not the expected one.
    fn execute(&mut self, id: OperationId, zxid: i64) {
        let op = self.history.op(id);
        let session = self.history.sessions[id.session].id;

        let savepoint = self.tree.savepoint();
        let expected = self.tree.execute(&op.request, session, zxid);
        if op.request == Request::Close {
            self.result.ended.insert(session, zxid);
        }

        let Some(reply) = &op.reply else { return };
        if reply.result.clone().map(without_times) == expected {
            return;
        }

        // Later replies build on the reply to a write. The model follows it, so that one violation
        // is not reported again for each of them.
        match (&reply.result, &expected) {
            (Err(_) | Ok(Answer::MultiFailed(_)), _) => self.tree.roll_back(savepoint),
            (Ok(actual), Ok(expected)) if op.request.is_write() => {
                self.tree.adopt_version(&op.request, actual, expected);
            }
            _ => {}
        }
        self.result.mismatches.push(Mismatch { at: id, zxid, expected });
    }

    fn end_session(&mut self, session: i64, zxid: i64) {
        self.tree.end_session(session, zxid);
        self.result.ended.insert(session, zxid);
    }

    /// Deletes a container, as recorded in the log. It must be empty and must have had children.
    fn delete_container(&mut self, path: &str, zxid: i64, verdict: &mut Verdict) {
        if self.tree.is_deletable_container(path) {
            self.tree.remove(path, zxid);
        } else {
            let text = format!(
                "container {path} was deleted at {zxid:#x} although it had children or never had any"
            );
            verdict.report(ViolationKind::EndedEarly, None, text);
        }
    }
}

/// Clears `ctime` and `mtime`, because the model has no clock.
fn without_times(answer: Answer) -> Answer {
    let clear = |stat: Stat| Stat { ctime: 0, mtime: 0, ..stat };
    match answer {
        Answer::Created(path, stat) => Answer::Created(path, stat.map(clear)),
        Answer::Stat(stat) => Answer::Stat(clear(stat)),
        Answer::Data(data, stat) => Answer::Data(data, clear(stat)),
        Answer::Children(names, stat) => Answer::Children(names, clear(stat)),
        Answer::Multi(answers) => Answer::Multi(answers.into_iter().map(without_times).collect()),
        Answer::Done | Answer::MultiFailed(_) => answer,
    }
}
