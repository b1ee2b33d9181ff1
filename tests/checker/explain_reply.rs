//! Searches for unanswered actions that explain a reply.

use super::conflicts::Dependencies;
use super::history::{Answer, OperationId, Request};
use super::pending::{UncertainAction, UncertainOperation};
use super::replay::Replayer;

/// Limit of attempts for one reply and one search mode.
const TRIALS_MAX: usize = 10_000;

/// Limit of attempts for all replies of a history.
const TOTAL_TRIALS_MAX: usize = 1_000_000;

/// Search modes: the number of actions to combine, and whether to try them in every order or only
/// in the order of the sessions. Small combinations are the most likely and the quickest to try.
const SEARCH_MODES: [(usize, bool); 10] = [
    (1, true),
    (2, true),
    (3, true),
    (4, true),
    (5, false),
    (6, false),
    (7, false),
    (8, false),
    (5, true),
    (6, true),
];

/// An action that may explain a reply.
pub(super) struct Candidate {
    /// Indexes of the session and of its action. `None` for the deletion of a container.
    action: Option<(usize, usize)>,
    container: Option<String>,
}

impl Replayer<'_> {
    /// Searches for unanswered actions that explain the reply to an operation, and executes them.
    /// Skips as many explanations as proved wrong before.
    pub(super) fn find_explanation(&mut self, id: OperationId, zxid: i64, skipped: usize) -> bool {
        self.explanations_to_skip = skipped;
        SEARCH_MODES.into_iter().any(|(size, in_any_order)| {
            self.trials = 0;
            self.explain_with(id, zxid, size, in_any_order, None)
        })
    }

    /// Combines `size` unanswered actions, in any order or in the order of the sessions.
    fn explain_with(
        &mut self,
        id: OperationId,
        zxid: i64,
        size: usize,
        in_any_order: bool,
        previous: Option<(usize, usize)>,
    ) -> bool {
        let request = &self.history.op(id).request;
        let until = if request.is_write() { zxid - 1 } else { zxid };
        for candidate in self.candidates(request) {
            if !in_any_order && previous.is_some() && candidate.action <= previous {
                continue;
            }
            self.trials += 1;
            self.total_trials += 1;
            if self.trials > TRIALS_MAX || self.total_trials > TOTAL_TRIALS_MAX {
                return false;
            }
            let (savepoint, zxids) = (self.tree.savepoint(), self.unknown_zxids.clone());
            let before = candidate.action.map(|(session, _)| {
                let had_ended = self.ended.contains_key(&self.history.sessions[session].id);
                (session, self.pending[session].clone(), had_ended)
            });
            let was_possible = match (&candidate.container, candidate.action) {
                (Some(path), _) => self.delete_container(path, until),
                (None, Some((session, index))) => {
                    self.apply_earlier_writes(session, index, until) && self.apply(session, index, until)
                }
                (None, None) => false,
            };
            let is_explained = was_possible
                && if size > 1 {
                    self.explain_with(id, zxid, size - 1, in_any_order, candidate.action)
                } else {
                    self.execute_if_expected(id, zxid) && self.accept_explanation()
                };
            if is_explained {
                return true;
            }
            self.tree.roll_back(savepoint);
            self.unknown_zxids = zxids;
            if let Some((session, pending, had_ended)) = before {
                self.pending[session] = pending;
                if !had_ended {
                    self.ended.remove(&self.history.sessions[session].id);
                }
            }
        }
        false
    }

    /// Whether to accept an explanation. The first ones are skipped if they proved wrong before.
    fn accept_explanation(&mut self) -> bool {
        let is_accepted = self.explanations_to_skip == 0;
        self.explanations_to_skip = self.explanations_to_skip.saturating_sub(1);
        is_accepted
    }

    /// Whether an action can have happened after the last reply that does not show it.
    fn can_follow_last_seen(&self, session: usize, action: &UncertainOperation) -> bool {
        let last_seen = match &action.kind {
            UncertainAction::Write(id) => self.last_seen.not_executed_until(&self.history.op(*id).request),
            UncertainAction::SessionEnded => {
                let owned = self.tree.owned(self.history.sessions[session].id);
                owned.iter().map(|path| self.last_seen.existence_known_until(path)).max().unwrap_or_default()
            }
        };
        last_seen.max(action.after) < action.until
    }

    pub(super) fn describe_candidate(&self, candidate: &Candidate) -> String {
        let Some((session, index)) = candidate.action else {
            return format!("the deletion of container {:?}", candidate.container);
        };
        let action = &self.pending[session][index];
        let description = match &action.kind {
            UncertainAction::Write(id) => self.history.describe(*id),
            UncertainAction::SessionEnded => {
                let session = &self.history.sessions[session];
                format!("the end of session {:#x}, last active at {} µs", session.id, session.last_active())
            }
        };
        format!("{description}, after {:#x} and at most {:#x}", action.after, action.until)
    }

    /// Unanswered actions that would change the reply to a request.
    pub(super) fn candidates(&self, request: &Request) -> Vec<Candidate> {
        let dependencies = Dependencies::of(request);
        let mut found = Vec::new();
        for (session, actions) in self.pending.iter().enumerate() {
            for (index, action) in actions
                .iter()
                .enumerate()
                .filter(|(_, action)| action.is_undecided && action.known_zxid.is_none())
            {
                let affects_reply = match &action.kind {
                    UncertainAction::Write(id) => {
                        self.history.op(*id).request.parts().iter().any(|part| dependencies.depends_on(part))
                    }
                    UncertainAction::SessionEnded => {
                        let owned = self.tree.owned(self.history.sessions[session].id);
                        owned.iter().any(|path| dependencies.depends_on_deletion(path))
                    }
                };
                if affects_reply && self.can_follow_last_seen(session, action) {
                    found.push(Candidate { action: Some((session, index)), container: None });
                }
            }
        }
        let deletable = self.tree.deletable_containers().filter(|_| self.log_outcomes.is_none());
        for path in deletable.filter(|path| dependencies.depends_on_deletion(path)) {
            found.push(Candidate { action: None, container: Some(path.to_owned()) });
        }
        found
    }

    /// Executes the earlier writes of the same connection and discards those of earlier
    /// connections. Returns `false` if this is impossible. The end of a session does not depend on
    /// earlier writes.
    pub(super) fn apply_earlier_writes(&mut self, session: usize, index: usize, until: i64) -> bool {
        if self.pending[session][index].kind == UncertainAction::SessionEnded {
            return true;
        }
        let connection = self.pending[session][index].connection;
        for before in 0..index {
            let action = &self.pending[session][before];
            if action.known_zxid.is_some_and(|known_zxid| known_zxid > until) {
                return false;
            }
            if action.is_undecided && action.connection == connection && !self.apply(session, before, until) {
                return false;
            }
            self.pending[session][before].is_undecided = false;
        }
        true
    }

    /// Executes an action at the latest possible zxid. Returns `false` if earlier replies show that
    /// it had no effect, but it would have one.
    pub(super) fn apply(&mut self, session: usize, index: usize, until: i64) -> bool {
        let action = self.pending[session][index].clone();
        if action.known_zxid.is_some() {
            // It is executed at its known zxid.
            return false;
        }
        let id = self.history.sessions[session].id;
        let (request, last_seen) = match &action.kind {
            UncertainAction::SessionEnded => {
                let owned = self.tree.owned(id);
                let last_seen = owned.iter().map(|path| self.last_seen.existence_known_until(path)).max();
                (&Request::Close, last_seen.unwrap_or_default())
            }
            UncertainAction::Write(id) => {
                let request = &self.history.op(*id).request;
                (request, self.last_seen.not_executed_until(request))
            }
        };
        let (after, until) = (last_seen.max(action.after), until.min(action.until));
        let savepoint = self.tree.savepoint();
        let zxid = self.unknown_zxids.add_range(after, until);
        let outcome = self.tree.execute(request, id, zxid, &mut self.unknown_zxids);
        if after >= until && self.tree.savepoint() != savepoint {
            return false;
        }
        self.pending[session][index].is_undecided = false;
        self.pending[session][index].was_executed = !matches!(outcome, Err(_) | Ok(Answer::MultiFailed(_)));
        if action.kind == UncertainAction::SessionEnded {
            self.ended.insert(id, until);
            for other in &mut self.pending[session] {
                other.until = other.until.min(until);
                other.is_undecided &= !other.is_ephemeral;
            }
        }
        // A sequential znode that no client saw can have any name under which no other data was
        // read.
        self.evidence.agrees_with(request, &outcome, zxid)
    }

    /// Deletes an empty container.
    fn delete_container(&mut self, path: &str, until: i64) -> bool {
        let after = self.last_seen.existence_known_until(path);
        if after < until {
            let zxid = self.unknown_zxids.add_range(after, until);
            self.tree.remove(path, zxid, &mut self.unknown_zxids);
        }
        after < until
    }
}
