//! Lists the actions with an unknown outcome and the zxids between which they can have happened.

use std::collections::HashMap;

use super::history::{History, Lifetime, OperationId, Request, Session, SessionEnd};
use super::real_time::ZxidBounds;

/// An action with an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UncertainAction {
    /// A write without an answer.
    Write(OperationId),
    /// The end of a session without an acknowledgement.
    SessionEnded,
}

/// An action with an unknown outcome, and its possible time.
#[derive(Clone, Debug)]
pub(super) struct UncertainOperation {
    pub(super) kind: UncertainAction,
    /// The connection on which it was sent.
    pub(super) connection: u32,
    /// It happened after this zxid.
    pub(super) after: i64,
    /// It happened at this zxid or before.
    pub(super) until: i64,
    /// Its zxid, if a read returned data that it wrote.
    pub(super) known_zxid: Option<i64>,
    /// Whether its outcome is still undecided.
    pub(super) is_undecided: bool,
    /// Whether it was found to have been executed.
    pub(super) was_executed: bool,
    /// Whether it creates an ephemeral znode.
    pub(super) is_ephemeral: bool,
}

/// All such actions of each session, in the order in which they were sent.
pub(super) fn uncertain_operations(
    history: &History,
    bounds: &ZxidBounds,
    known_zxids: &HashMap<OperationId, i64>,
) -> Vec<Vec<UncertainOperation>> {
    let sessions = history.sessions.iter().enumerate();
    sessions.map(|(number, session)| in_session(number, session, bounds, known_zxids)).collect()
}

fn in_session(
    number: usize,
    session: &Session,
    bounds: &ZxidBounds,
    known_zxids: &HashMap<OperationId, i64>,
) -> Vec<UncertainOperation> {
    let mut found = Vec::new();
    // A later answer bounds all earlier requests of the session, because a request cannot take
    // effect after a later one.
    let mut until = match session.end {
        SessionEnd::Expired(expired_at) => bounds.happened_by(expired_at),
        SessionEnd::Open | SessionEnd::Abandoned => i64::MAX,
    };
    let close = session.ops.iter().find(|op| op.request == Request::Close);
    if close.is_none_or(|op| op.reply.is_none()) {
        let possible_from = match close {
            Some(op) => op.invoked,
            None => session.last_active() + session.timeout,
        };
        found.push(UncertainOperation {
            kind: UncertainAction::SessionEnded,
            connection: 0,
            after: bounds.shown_before(possible_from),
            until,
            known_zxid: None,
            is_undecided: true,
            was_executed: false,
            is_ephemeral: false,
        });
    }
    for (position, op) in session.ops.iter().enumerate().rev() {
        let id = OperationId { session: number, op: position };
        match op.zxid() {
            Some(zxid) => until = until.min(if op.request.is_write() { zxid - 1 } else { zxid }),
            None if op.request.is_write() && op.request != Request::Close => {
                let before = session.ops[..position].iter().rev().find_map(super::history::Operation::zxid);
                let is_ephemeral = op
                    .request
                    .parts()
                    .iter()
                    .any(|part| matches!(part, Request::Create { lifetime: Lifetime::Ephemeral, .. }));
                found.push(UncertainOperation {
                    kind: UncertainAction::Write(id),
                    connection: op.connection,
                    after: bounds.shown_before(op.invoked).max(before.unwrap_or_else(|| session.open_zxid())),
                    until,
                    known_zxid: known_zxids.get(&id).copied(),
                    is_undecided: true,
                    was_executed: false,
                    is_ephemeral,
                });
            }
            None => {}
        }
    }
    found.reverse();
    found
}
