//! Determines from the log what became of unanswered writes, and when sessions ended.
//!
//! The log is the only source for these facts, but it is checked as well. Every acknowledged write
//! must be in the log, and every transaction must match a request that can have been sent at that
//! time. The [replay](super::replay) then compares the replies with the log.
//!
//! An *unanswered* write is one whose connection broke before the reply, so it may or may not have
//! been executed. The *round* is the run of clients that recorded the history. The log can also
//! contain the transactions of other sessions, which must not touch the round's znodes.

use std::collections::{BTreeSet, HashMap, HashSet};

use harness::op::flags::{EPHEMERAL, PERSISTENT, SEQUENTIAL};

use super::history::{History, Lifetime, Operation, OperationId, Request, Session, SessionEnd};
use super::log_transaction::{Action, CONTAINER, Transaction, WriteRequest};
use super::real_time::ZxidBounds;
use super::violations::{Verdict, ViolationKind};

/// Facts that follow from the log.
#[derive(Debug, Default)]
pub(super) struct LogOutcomes {
    /// Unanswered writes in the log, with their zxid. They may have failed.
    pub(super) unanswered_writes: Vec<(OperationId, i64)>,
    /// Unacknowledged ends of sessions: session id and zxid.
    pub(super) session_ends: Vec<(i64, i64)>,
    /// Deleted containers: path and zxid.
    pub(super) deleted_containers: Vec<(String, i64)>,
}

/// Compares a history with its log.
pub(super) fn resolve_by_log(
    history: &History,
    log: &[Transaction],
    bounds: &ZxidBounds,
    verdict: &mut Verdict,
) -> LogOutcomes {
    let mut outcomes = LogOutcomes::default();
    let mut of_session: HashMap<i64, Vec<&Transaction>> = HashMap::new();
    let mut by_zxid: HashMap<i64, &Transaction> = HashMap::new();
    for transaction in log {
        of_session.entry(transaction.session).or_default().push(transaction);
        by_zxid.insert(transaction.zxid, transaction);
    }

    check_acknowledged_writes(history, &by_zxid, verdict);

    for (number, session) in history.sessions.iter().enumerate() {
        let transactions = of_session.remove(&session.id).unwrap_or_default();
        let mut matcher = SessionMatcher { history, bounds, session_index: number, session, verdict };
        matcher.match_transactions(&transactions, &mut outcomes);
    }

    let round_paths = RoundPaths::from_history(history);
    for transaction in log {
        match &transaction.action {
            Action::Reap(path) if round_paths.containers.contains(path.as_str()) => {
                outcomes.deleted_containers.push((path.clone(), transaction.zxid));
            }
            // The round's own sessions were removed from the map above, so any session that is
            // still there is a foreign one.
            Action::Write(written)
                if of_session.contains_key(&transaction.session)
                    && paths(written).any(|path| round_paths.all.contains(path)) =>
            {
                verdict.report(
                    ViolationKind::Unexplained,
                    None,
                    format!("no client sent this write: {transaction:?}"),
                );
            }
            _ => {}
        }
    }

    verdict.counts.unanswered_executed = outcomes.unanswered_writes.len() as u64;
    verdict.counts.session_ends = outcomes.session_ends.len() as u64;
    outcomes
}

/// The znode paths of the history.
struct RoundPaths<'a> {
    all: HashSet<&'a str>,
    containers: BTreeSet<&'a str>,
}

impl<'a> RoundPaths<'a> {
    fn from_history(history: &'a History) -> Self {
        let parts = || history.ops().flat_map(|(_, op)| op.request.parts());
        let containers = parts().filter_map(|part| match part {
            Request::Create { path, lifetime: Lifetime::Container, .. } => Some(path.as_str()),
            _ => None,
        });
        Self { all: parts().filter_map(Request::path).collect(), containers: containers.collect() }
    }
}

fn paths(written: &WriteRequest) -> Box<dyn Iterator<Item = &str> + '_> {
    match written {
        WriteRequest::Create(path, ..)
        | WriteRequest::SetData(path, ..)
        | WriteRequest::Delete(path, _)
        | WriteRequest::Check(path, _) => Box::new(std::iter::once(path.as_str())),
        WriteRequest::Multi(parts) => Box::new(parts.iter().flat_map(paths)),
        WriteRequest::Other => Box::new(std::iter::empty()),
    }
}

/// Checks that every acknowledged write is in the log as the client sent it.
fn check_acknowledged_writes(history: &History, by_zxid: &HashMap<i64, &Transaction>, verdict: &mut Verdict) {
    for (id, op) in history.ops().filter(|(_, op)| op.request.is_write()) {
        let Some(zxid) = op.zxid() else { continue };
        let found = by_zxid.get(&zxid);
        let is_logged = found.is_some_and(|transaction| {
            transaction.session == history.sessions[id.session].id
                && transaction_matches(&transaction.action, &op.request)
        });
        if !is_logged {
            let text = format!("acknowledged, but the log contains {found:?}: {}", history.describe(id));
            verdict.report(ViolationKind::LostWrite, Some(id), text);
        }
    }
}

/// Whether a transaction matches a request.
fn transaction_matches(action: &Action, request: &Request) -> bool {
    match (action, request) {
        (Action::End { is_asked }, Request::Close) => *is_asked,
        (Action::Write(written), request) => write_matches(written, request),
        _ => false,
    }
}

fn write_matches(written: &WriteRequest, request: &Request) -> bool {
    match (written, request) {
        (
            WriteRequest::Create(path, data, flags),
            Request::Create { path: requested, data: requested_data, lifetime, sequential, .. },
        ) => {
            let kind = match lifetime {
                Lifetime::Persistent => PERSISTENT,
                Lifetime::Ephemeral => EPHEMERAL,
                Lifetime::Container => CONTAINER,
            };
            let requested_flags = kind + if *sequential { SEQUENTIAL } else { 0 };
            path == requested && data == requested_data && *flags == requested_flags
        }
        (
            WriteRequest::SetData(path, data, version),
            Request::SetData { path: requested, data: requested_data, version: expected },
        ) => path == requested && data == requested_data && version == expected,
        (WriteRequest::Delete(path, version), Request::Delete { path: requested, version: expected })
        | (WriteRequest::Check(path, version), Request::Check { path: requested, version: expected }) => {
            path == requested && version == expected
        }
        (WriteRequest::Multi(parts), Request::Multi(requested)) => {
            parts.len() == requested.len()
                && parts.iter().zip(requested).all(|(part, requested)| write_matches(part, requested))
        }
        _ => false,
    }
}

/// Matches the transactions of one session with its requests.
struct SessionMatcher<'a> {
    history: &'a History,
    bounds: &'a ZxidBounds,
    session_index: usize,
    session: &'a Session,
    verdict: &'a mut Verdict,
}

impl SessionMatcher<'_> {
    /// Finds the request of each transaction. An answered write is identified by its zxid, and an
    /// unanswered one by its contents.
    fn match_transactions(&mut self, transactions: &[&Transaction], outcomes: &mut LogOutcomes) {
        let ops = &self.session.ops;
        let answered: HashMap<i64, usize> = ops
            .iter()
            .enumerate()
            .filter(|(_, op)| op.request.is_write())
            .filter_map(|(index, op)| Some((op.zxid()?, index)))
            .collect();

        // The index after the latest request that was found in the log.
        let mut next = 0;
        // The zxid at which the session ended.
        let mut ended = None;
        // For each request, whether it is an unanswered write that was found in the log.
        let mut matched = vec![false; ops.len()];

        for transaction in transactions {
            let Transaction { zxid, action, .. } = *transaction;
            if let Some(end) = ended {
                let text = format!("the session had already ended at {end:#x}: {transaction:?}");
                self.verdict.report(ViolationKind::ExecutedLate, None, text);
            }
            if matches!(action, Action::End { .. }) {
                ended = Some(*zxid);
            }

            if let Some(index) = answered.get(zxid) {
                next = index + 1;
                continue;
            }

            match action {
                Action::Open | Action::Other | Action::Reap(_) => {}
                Action::End { is_asked } => self.session_end_found(*zxid, *is_asked, outcomes),
                Action::Write(written) => {
                    let is_match = |index: &usize| {
                        let op = &ops[*index];
                        op.reply.is_none() && !matched[*index] && write_matches(written, &op.request)
                    };
                    // The request must precede the first write that was answered with a higher
                    // zxid.
                    let end = ops[next..].iter().position(|op| {
                        op.request.is_write() && op.zxid().is_some_and(|answered| answered > *zxid)
                    });
                    let end = end.map_or(ops.len(), |offset| next + offset);
                    // Match a write that was executed too late as well, so that it is reported as
                    // late.
                    if let Some(index) = (next..end).chain((0..next).rev()).find(is_match) {
                        self.unanswered_write_found(index, *zxid, index < next, outcomes);
                        matched[index] = true;
                        next = next.max(index + 1);
                    } else {
                        self.report_unmatched(transaction);
                    }
                }
            }
        }

        self.check_missing_requests(&matched);
        self.check_reported_expiry(ended);
        self.check_abandoned_session(ended);
    }

    /// Handles an unanswered write that is in the log. `is_overtaken` says that the log contains a
    /// later request of the session before it.
    fn unanswered_write_found(
        &mut self,
        index: usize,
        zxid: i64,
        is_overtaken: bool,
        outcomes: &mut LogOutcomes,
    ) {
        let id = OperationId { session: self.session_index, op: index };
        outcomes.unanswered_writes.push((id, zxid));

        let (earlier, later) = self.session.ops.split_at(index);
        // A later reply is a bound, because a request cannot take effect after a later one.
        let is_late = is_overtaken || later.iter().filter_map(Operation::zxid).any(|shown| shown < zxid);
        let previous = earlier.iter().rev().find_map(Operation::zxid).unwrap_or(self.session.open_zxid);
        let known = previous.max(self.bounds.shown_before(self.history.op(id).invoked));

        let (kind, reason) = if is_late {
            (ViolationKind::ExecutedLate, "after a later request of its session".to_owned())
        } else if zxid <= known {
            (ViolationKind::RealTime, format!("although {known:#x} precedes it"))
        } else {
            return;
        };

        let text = format!("executed at {zxid:#x}, {reason}: {}", self.history.describe(id));
        self.verdict.report(kind, Some(id), text);
    }

    /// Reports a transaction without a matching request.
    fn report_unmatched(&mut self, transaction: &Transaction) {
        let same =
            self.session.ops.iter().position(|op| transaction_matches(&transaction.action, &op.request));
        let (kind, operation) = match same {
            Some(op) => {
                (ViolationKind::DuplicateWrite, Some(OperationId { session: self.session_index, op }))
            }
            None => (ViolationKind::Unexplained, None),
        };

        let sender = operation.map_or_else(|| "no client".to_owned(), |id| self.history.describe(id));
        self.verdict.report(
            kind,
            operation,
            format!("the log contains {transaction:?}, requested by {sender}"),
        );
    }

    /// Handles an unacknowledged end of the session. It must not precede the client's close request
    /// or, for an expiry, the end of the timeout.
    fn session_end_found(&mut self, zxid: i64, is_closed_by_client: bool, outcomes: &mut LogOutcomes) {
        outcomes.session_ends.push((self.session.id, zxid));

        let closed_at = self.session.ops.iter().find(|op| op.request == Request::Close).map(|op| op.invoked);
        let last_active = self.session.last_active();
        let possible_from =
            if is_closed_by_client { closed_at } else { Some(last_active + self.session.timeout) };
        let after = possible_from.map_or(i64::MAX, |instant| self.bounds.shown_before(instant));

        if zxid <= after {
            let text = format!(
                "session {:#x} ended at {zxid:#x}{}, earliest possible after {after:#x}; its client \
                 was last active at {last_active} µs and the timeout is {} µs",
                self.session.id,
                if is_closed_by_client { " because its client closed it" } else { "" },
                self.session.timeout,
            );
            self.verdict.report(ViolationKind::EndedEarly, None, text);
        }
    }

    /// Checks that no request is missing in the log before a later one of the same connection.
    fn check_missing_requests(&mut self, matched: &[bool]) {
        let ops = &self.session.ops;
        let mut last_logged = None;
        for (index, op) in ops.iter().enumerate().rev() {
            if !op.request.is_write() || op.request == Request::Close || op.reply.is_some() {
                continue;
            }
            if matched[index] {
                last_logged = Some(index);
                continue;
            }
            let Some(later) = last_logged.filter(|later| ops[*later].connection == op.connection) else {
                continue;
            };

            // If an identical request is in the log, it is unknown which of the two is missing.
            let has_duplicate =
                ops.iter().zip(matched).any(|(other, matched)| *matched && other.request == op.request);
            if !has_duplicate {
                let id = OperationId { session: self.session_index, op: index };
                let later = OperationId { session: self.session_index, op: later };
                let text = format!(
                    "missing in the log, although a later request was executed: {} and {}",
                    self.history.describe(id),
                    self.history.describe(later)
                );
                self.verdict.report(ViolationKind::ReplyOrder, Some(id), text);
            }
        }
    }

    /// A session that was reported as expired must have ended in the log by then. A later end does
    /// not count, because a client that believes the report abandons its session.
    fn check_reported_expiry(&mut self, ended: Option<i64>) {
        let SessionEnd::Expired(expired_at) = self.session.end else { return };
        if ended.is_some_and(|zxid| zxid <= self.bounds.happened_by(expired_at)) {
            return;
        }

        self.verdict.counts.false_expiries += 1;
        let text = format!(
            "session {:#x} was reported as expired at {expired_at} µs, but the log had not ended it",
            self.session.id
        );
        self.verdict.report(ViolationKind::EndedEarly, None, text);
    }

    /// An abandoned session must have ended in the log by the time the round finished waiting for
    /// it.
    fn check_abandoned_session(&mut self, ended: Option<i64>) {
        let (SessionEnd::Abandoned, Some(expired_by)) = (self.session.end, self.history.abandoned_expired_by)
        else {
            return;
        };

        let deadline = self.bounds.happened_by(expired_by);
        if ended.unwrap_or(i64::MAX) > deadline {
            let text = format!(
                "session {:#x} must have ended by {deadline:#x}, but the log had not ended it",
                self.session.id
            );
            self.verdict.report(ViolationKind::OutlivedSession, None, text);
        }
    }
}
