//! Replays the writes of a history in the order of their zxids and compares each reply with the
//! model.
//!
//! If a read returned data of an unanswered write, the write is executed at the zxid that the read
//! shows. Otherwise it is executed as late as possible: when a reply can be explained only with it.
//! The same holds for unacknowledged session ends and for deleted containers. If an explanation
//! proves wrong, the replay backtracks and tries another. With a complete log, the log shows all of
//! this and no search is needed.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::history::{Answer, History, OperationId, OperationResult, Request, SessionEnd, parent};
use super::last_seen::LastSeen;
use super::model::{ModelTree, UnknownZxids};
use super::pending::{self, UncertainAction, UncertainOperation};
use super::real_time::ZxidBounds;
use super::resolve_by_log::LogOutcomes;
use super::resolve_by_reads::ReadEvidence;
use super::timeline::{Changes, Timeline};
use super::violations::{Verdict, Violation, ViolationKind};

/// How often the replay may backtrack before it reports a violation.
const BACKTRACKS_MAX: usize = 400;

/// A reply that differs from the expected one.
#[derive(Debug)]
pub(super) struct Mismatch {
    pub(super) at: OperationId,
    pub(super) zxid: i64,
    pub(super) expected: OperationResult,
    /// Possible explanations that were ruled out by their zxids.
    pub(super) hints: Vec<String>,
}

/// Result of a replay.
#[derive(Debug)]
pub(super) struct ReplayResult {
    pub(super) timeline: Timeline,
    pub(super) mismatches: Vec<Mismatch>,
    /// Ended sessions, with the highest possible zxid of the end.
    pub(super) ended: HashMap<i64, i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReplayEvent {
    /// A write with a known zxid: it was answered, or a read shows it.
    Write(OperationId),
    /// The end of a session, from the log.
    SessionEnded(usize),
    /// The deletion of a container, from the log. The index refers to `deleted_containers`.
    ContainerDeleted(usize),
    /// The latest zxid at which a session can have ended.
    SessionEndDeadline(usize),
    /// A read or a sync.
    Read(OperationId),
}

/// Replays a history.
pub(super) fn replay(
    history: &History,
    bounds: &ZxidBounds,
    evidence: &ReadEvidence,
    log_outcomes: Option<&LogOutcomes>,
    verdict: &mut Verdict,
) -> ReplayResult {
    let mut events = Vec::new();
    for (id, op) in history.ops() {
        let Some(zxid) = op.zxid() else { continue };
        events
            .push((zxid, if op.request.is_write() { ReplayEvent::Write(id) } else { ReplayEvent::Read(id) }));
    }
    events.extend(evidence.executed.iter().map(|(id, zxid)| (*zxid, ReplayEvent::Write(*id))));
    let mut known_zxids: HashSet<i64> =
        history.sessions.iter().map(super::history::Session::open_zxid).collect();
    known_zxids.extend(
        events.iter().filter(|(_, event)| matches!(event, ReplayEvent::Write(_))).map(|(zxid, _)| *zxid),
    );
    for (number, session) in history.sessions.iter().enumerate() {
        let ended_by = match session.end {
            SessionEnd::Expired(expired_at) => Some(expired_at),
            SessionEnd::Abandoned => history.abandoned_expired_by,
            SessionEnd::Open => None,
        };
        if let Some(zxid) = ended_by.map(|at| bounds.happened_by(at)).filter(|zxid| *zxid < i64::MAX) {
            events.push((zxid, ReplayEvent::SessionEndDeadline(number)));
        }
    }
    if let Some(log_outcomes) = log_outcomes {
        events.extend(
            log_outcomes
                .session_ends
                .iter()
                .map(|(session, zxid)| (*zxid, ReplayEvent::SessionEnded(*session))),
        );
        let containers = log_outcomes.deleted_containers.iter().enumerate();
        events
            .extend(containers.map(|(position, (_, zxid))| (*zxid, ReplayEvent::ContainerDeleted(position))));
    }
    events.sort_unstable();
    let read_zxids: HashMap<OperationId, i64> = evidence.executed.iter().copied().collect();
    // With a log, no outcome is unknown.
    let pending = match log_outcomes {
        Some(_) => vec![Vec::new(); history.sessions.len()],
        None => pending::uncertain_operations(history, bounds, &read_zxids),
    };
    let mut replayer = Replayer {
        history,
        evidence,
        log_outcomes,
        known_zxids,
        tree: ModelTree::default(),
        unknown_zxids: UnknownZxids::default(),
        pending,
        last_seen: LastSeen::default(),
        ended: HashMap::new(),
        changes: Vec::new(),
        trials: 0,
        total_trials: 0,
        explanations_to_skip: 0,
        result: ReplayResult { timeline: Timeline::default(), mismatches: Vec::new(), ended: HashMap::new() },
    };
    replayer.run(&events, verdict);
    let (executed, ends) = match log_outcomes {
        Some(log_outcomes) => {
            (log_outcomes.unanswered_writes.len() as u64, log_outcomes.session_ends.len() as u64)
        }
        None => (replayer.unanswered_executed(), replayer.session_ends()),
    };
    verdict.counts.unanswered_executed += executed;
    verdict.counts.session_ends += ends;
    for change in std::mem::take(&mut replayer.changes) {
        replayer.result.timeline.add(change.0, &change.1);
    }
    replayer.result.ended = replayer.ended;
    replayer.result
}

pub(super) struct Replayer<'a> {
    pub(super) history: &'a History,
    pub(super) evidence: &'a ReadEvidence,
    pub(super) log_outcomes: Option<&'a LogOutcomes>,
    /// Zxids of known transactions.
    known_zxids: HashSet<i64>,
    pub(super) tree: ModelTree,
    pub(super) unknown_zxids: UnknownZxids,
    /// Actions with an unknown outcome, for each session.
    pub(super) pending: Vec<Vec<UncertainOperation>>,
    pub(super) last_seen: LastSeen,
    /// Ended sessions, as in [`ReplayResult`].
    pub(super) ended: HashMap<i64, i64>,
    /// Changes of each event.
    changes: Vec<Arc<(i64, Changes)>>,
    pub(super) trials: usize,
    pub(super) total_trials: usize,
    /// Number of explanations to skip, because they proved wrong.
    pub(super) explanations_to_skip: usize,
    result: ReplayResult,
}

/// State before an event, to return to.
struct Checkpoint {
    position: usize,
    tree: ModelTree,
    unknown_zxids: UnknownZxids,
    pending: Vec<Vec<UncertainOperation>>,
    last_seen: LastSeen,
    ended: HashMap<i64, i64>,
    changes: usize,
    violations: usize,
}

/// An explanation that was chosen.
struct ChosenExplanation {
    before: Checkpoint,
    /// Number of explanations that were skipped before it.
    skipped: usize,
    /// The affected znodes.
    paths: BTreeSet<String>,
}

/// The furthest event that could not be explained, with the results that backtracking would
/// discard.
struct FurthestMismatch {
    before: Checkpoint,
    changes: Vec<Arc<(i64, Changes)>>,
    violations: Vec<Violation>,
}

impl Replayer<'_> {
    fn unanswered_executed(&self) -> u64 {
        self.pending
            .iter()
            .flatten()
            .filter(|it| it.was_executed && it.kind != UncertainAction::SessionEnded)
            .count() as u64
    }

    fn session_ends(&self) -> u64 {
        self.pending
            .iter()
            .flatten()
            .filter(|it| it.was_executed && it.kind == UncertainAction::SessionEnded)
            .count() as u64
    }

    fn run(&mut self, events: &[(i64, ReplayEvent)], verdict: &mut Verdict) {
        let (mut position, mut skip, mut backtracks) = (0, 0, 0);
        let mut chosen: Vec<ChosenExplanation> = Vec::new();
        let mut furthest: Option<FurthestMismatch> = None;
        while let Some((zxid, event)) = events.get(position).copied() {
            let id = match event {
                ReplayEvent::Write(id) | ReplayEvent::Read(id) => id,
                ReplayEvent::SessionEnded(session) => {
                    let id = self.history.sessions[session].id;
                    self.tree.end_session(id, zxid, &mut self.unknown_zxids);
                    self.ended.insert(id, zxid);
                    self.commit_changes(zxid);
                    position += 1;
                    continue;
                }
                ReplayEvent::ContainerDeleted(index) => {
                    self.delete_logged_container(index, zxid, verdict);
                    position += 1;
                    continue;
                }
                ReplayEvent::SessionEndDeadline(session) => {
                    self.end_session_by_deadline(zxid, session, verdict);
                    position += 1;
                    continue;
                }
            };
            let is_answered = self.history.op(id).reply.is_some();
            if !(is_answered && skip == 0 && self.execute_if_expected(id, zxid)) {
                let before = self.checkpoint(position, verdict);
                if !is_answered {
                    self.execute_unanswered(id, zxid, verdict);
                }
                let is_explained = !is_answered && skip == 0 && self.execute_if_expected(id, zxid);
                if is_explained {
                } else if self.find_explanation(id, zxid, skip) {
                    let paths = self.paths_decided_since(&before, id);
                    chosen.push(ChosenExplanation { before, skipped: skip, paths });
                } else {
                    if furthest.as_ref().is_none_or(|furthest| furthest.before.position < position) {
                        let changes = self.changes[..before.changes].to_vec();
                        let violations = verdict.violations[..before.violations].to_vec();
                        furthest = Some(FurthestMismatch { before, changes, violations });
                    }
                    // Only a decision about the same znodes can be the wrong one.
                    let affected = self.paths_of(id);
                    while chosen.pop_if(|choice| choice.paths.is_disjoint(&affected)).is_some() {}
                    if let Some(ChosenExplanation { before, skipped, .. }) =
                        chosen.pop().filter(|_| backtracks < BACKTRACKS_MAX)
                    {
                        backtracks += 1;
                        (position, skip) = (before.position, skipped + 1);
                        self.restore(before, verdict);
                        continue;
                    }
                    // There is a violation. Continue without backtracking, because the search for
                    // other explanations would not end.
                    backtracks = BACKTRACKS_MAX;
                    chosen.clear();
                    if let Some(FurthestMismatch { before, changes, violations }) = furthest.take() {
                        position = before.position;
                        (self.changes, verdict.violations) = (changes, violations);
                        self.restore(before, verdict);
                    }
                    let (zxid, ReplayEvent::Write(id) | ReplayEvent::Read(id)) = events[position] else {
                        return;
                    };
                    if self.history.op(id).reply.is_none() {
                        self.execute_unanswered(id, zxid, verdict);
                    }
                    self.report_mismatch(id, zxid);
                    self.commit_changes(zxid);
                    (position, skip) = (position + 1, 0);
                    continue;
                }
            }
            let op = self.history.op(id);
            if let Some(reply) = &op.reply {
                self.last_seen.record(&op.request, &reply.result, zxid);
                if op.request == Request::Close {
                    self.ended.insert(self.history.sessions[id.session].id, zxid);
                }
            }
            self.commit_changes(zxid);
            (position, skip) = (position + 1, 0);
        }
    }

    /// The znodes that an operation names, and their parents.
    fn paths_of(&self, id: OperationId) -> BTreeSet<String> {
        let named = self.history.op(id).request.parts().iter().filter_map(Request::path);
        named.flat_map(|path| [parent(path).to_owned(), path.to_owned()]).collect()
    }

    /// The znodes of an operation and of everything that explains it.
    fn paths_decided_since(&self, before: &Checkpoint, id: OperationId) -> BTreeSet<String> {
        let mut paths = self.paths_of(id);
        for (actions, earlier) in self.pending.iter().zip(&before.pending) {
            for (it, _) in
                actions.iter().zip(earlier).filter(|(it, old)| old.is_undecided && !it.is_undecided)
            {
                if let UncertainAction::Write(id) = it.kind {
                    paths.extend(self.paths_of(id));
                }
            }
        }
        paths
    }

    /// Deletes a container, as the log says. It must be empty and must have had children.
    fn delete_logged_container(&mut self, index: usize, zxid: i64, verdict: &mut Verdict) {
        let Some((path, _)) =
            self.log_outcomes.and_then(|log_outcomes| log_outcomes.deleted_containers.get(index))
        else {
            return;
        };
        if self.tree.deletable_containers().any(|it| it == path) {
            self.tree.remove(path, zxid, &mut self.unknown_zxids);
        } else {
            verdict.report(
                ViolationKind::EndedEarly,
                None,
                format!(
                    "container {path} was deleted at {zxid:#x} although it had children or never had any"
                ),
            );
        }
        self.commit_changes(zxid);
    }

    fn end_session_by_deadline(&mut self, zxid: i64, session: usize, verdict: &mut Verdict) {
        let id = self.history.sessions[session].id;
        if self.log_outcomes.is_some() && !self.ended.contains_key(&id) {
            let text =
                format!("session {id:#x} must have ended by {zxid:#x}, but the log does not contain its end");
            verdict.report(ViolationKind::OutlivedSession, None, text);
        }
        let end = self.pending[session]
            .iter()
            .position(|it| it.kind == UncertainAction::SessionEnded && it.is_undecided);
        if let Some(position) = end {
            self.apply(session, position, zxid);
        }
        self.commit_changes(zxid);
    }

    fn commit_changes(&mut self, zxid: i64) {
        let changed = self.tree.commit();
        if !changed.is_empty() {
            self.changes.push(Arc::new((zxid, changed)));
        }
    }

    fn checkpoint(&self, position: usize, verdict: &Verdict) -> Checkpoint {
        Checkpoint {
            position,
            tree: self.tree.clone(),
            unknown_zxids: self.unknown_zxids.clone(),
            pending: self.pending.clone(),
            last_seen: self.last_seen.clone(),
            ended: self.ended.clone(),
            changes: self.changes.len(),
            violations: verdict.violations.len(),
        }
    }

    fn restore(&mut self, before: Checkpoint, verdict: &mut Verdict) {
        self.tree = before.tree;
        self.unknown_zxids = before.unknown_zxids;
        self.pending = before.pending;
        self.last_seen = before.last_seen;
        self.ended = before.ended;
        self.changes.truncate(before.changes);
        verdict.violations.truncate(before.violations);
    }

    /// Executes an unanswered write at its known zxid. Earlier writes of the same connection are
    /// executed first, as far as possible. Those of earlier connections can no longer happen.
    fn execute_unanswered(&mut self, id: OperationId, zxid: i64, verdict: &mut Verdict) {
        let actions = &self.pending[id.session];
        let Some(position) = actions.iter().position(|it| it.kind == UncertainAction::Write(id)) else {
            return;
        };
        let UncertainOperation { after, until, .. } = actions[position];
        if zxid <= after || zxid > until {
            let kind = if zxid > until { ViolationKind::ExecutedLate } else { ViolationKind::RealTime };
            let text = format!(
                "executed at {zxid:#x}, expected after {after:#x} and at most {until:#x}: {}",
                self.history.describe(id)
            );
            verdict.report(kind, Some(id), text);
        }
        self.apply_earlier_writes(id.session, position, zxid - 1);
        self.pending[id.session][position].is_undecided = false;
        self.pending[id.session][position].was_executed = true;
    }

    /// Executes an operation and keeps its effect if the reply is the expected one.
    pub(super) fn execute_if_expected(&mut self, id: OperationId, zxid: i64) -> bool {
        let savepoint = self.tree.savepoint();
        let op = self.history.op(id);
        let session = self.history.sessions[id.session].id;
        let expected = self.tree.execute(&op.request, session, zxid, &mut self.unknown_zxids);
        let is_expected = self.evidence.agrees_with(&op.request, &expected, zxid)
            && match &op.reply {
                Some(reply) => {
                    let known = &self.known_zxids;
                    self.unknown_zxids.matches(&reply.result, &expected, &|zxid| known.contains(&zxid))
                }
                // A write in the log may have failed.
                None => {
                    self.log_outcomes.is_some() || !matches!(expected, Err(_) | Ok(Answer::MultiFailed(_)))
                }
            };
        if !is_expected {
            self.tree.roll_back(savepoint);
        }
        is_expected
    }

    /// No explanation exists. Continues with the expected result if the operation succeeded.
    fn report_mismatch(&mut self, id: OperationId, zxid: i64) {
        let savepoint = self.tree.savepoint();
        let op = self.history.op(id);
        let session = self.history.sessions[id.session].id;
        let expected = self.tree.execute(&op.request, session, zxid, &mut self.unknown_zxids);
        // A wrong reply to a read has no consequences. Later replies build on the reply to a write.
        if op.request.is_write()
            && let (Some(Ok(result)), Ok(expected)) =
                (op.reply.as_ref().map(|reply| &reply.result), &expected)
        {
            self.tree.adopt_version(&op.request, result, expected);
        }
        let has_failed = |result: &OperationResult| matches!(result, Err(_) | Ok(Answer::MultiFailed(_)));
        if op.reply.as_ref().is_some_and(|reply| has_failed(&reply.result)) {
            self.tree.roll_back(savepoint);
        }
        let hints = self
            .candidates(&op.request)
            .into_iter()
            .map(|candidate| self.describe_candidate(&candidate))
            .collect();
        self.result.mismatches.push(Mismatch { at: id, zxid, expected, hints });
    }
}
