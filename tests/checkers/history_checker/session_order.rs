//! Checks the ordering guarantees that can be verified from zxids and times alone, without the log.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::history::{Answer, History, Lifetime, OperationId, Request, SessionEnd, parent};
use super::real_time::ZxidBounds;
use super::violations::{Verdict, ViolationKind};

/// Checks each session on its own, then all sessions in real time.
pub(super) fn check(history: &History, bounds: &ZxidBounds, verdict: &mut Verdict) {
    sessions(history, verdict);
    same_zxid(history, verdict);
    real_time(history, bounds, verdict);
    synced_reads(history, bounds, verdict);
    sequences(history, verdict);
    early_ends(history, verdict);
}

/// Replies arrive in the order of the requests, and the zxid never decreases, even across members.
fn sessions(history: &History, verdict: &mut Verdict) {
    for (session_index, session) in history.sessions.iter().enumerate() {
        for text in &session.unexpected_messages {
            verdict.report(ViolationKind::ReplyOrder, None, format!("session {:#x}: {text}", session.id));
        }

        // The highest zxid of the session so far, and the operation whose reply had it.
        let mut highest_zxid = session.open_zxid;
        let mut highest_op = None;
        // The connection of the last reply, and the highest position of a reply on it.
        let mut last_connection = 0;
        let mut last_place = 0;
        // The first request without a reply, with its connection.
        let mut unanswered = None;
        for (op, operation) in session.ops.iter().enumerate() {
            let id = OperationId { session: session_index, op };
            let Some(reply) = &operation.reply else {
                unanswered = unanswered.or(Some((operation.connection, id)));
                continue;
            };

            if let Some((_, earlier)) =
                unanswered.take_if(|(connection, _)| *connection == operation.connection)
            {
                let text = format!(
                    "no reply, although a later request on the connection was answered: {}",
                    history.describe(earlier)
                );
                verdict.report(ViolationKind::ReplyOrder, Some(earlier), text);
            }

            let is_same_connection = operation.connection == last_connection;
            if is_same_connection && reply.place <= last_place {
                let text = format!("answered before an earlier request: {}", history.describe(id));
                verdict.report(ViolationKind::ReplyOrder, Some(id), text);
            }
            last_connection = operation.connection;
            last_place = if is_same_connection { last_place.max(reply.place) } else { reply.place };

            // Each write has its own zxid, even if it fails.
            let has_decreased =
                reply.zxid < highest_zxid || (operation.request.is_write() && reply.zxid == highest_zxid);
            if has_decreased {
                let earlier =
                    highest_op.map_or_else(|| "the session was opened".to_owned(), |id| history.describe(id));
                let text = format!("{} after {earlier}", history.describe(id));
                verdict.report(ViolationKind::ZxidDecreased, Some(id), text);
            } else {
                highest_zxid = reply.zxid;
                highest_op = Some(id);
            }
        }
    }
}

/// No two transactions have the same zxid.
fn same_zxid(history: &History, verdict: &mut Verdict) {
    let mut by_zxid = HashMap::new();
    for session in history.sessions.iter().filter(|session| session.open_zxid > 0) {
        let text = format!("session {:#x} was opened", session.id);
        if let Some(other) = by_zxid.insert(session.open_zxid, text.clone()) {
            verdict.report(ViolationKind::DuplicateZxid, None, format!("same zxid: {text}; {other}"));
        }
    }

    for (id, op) in history.ops().filter(|(_, op)| op.request.is_write()) {
        let Some(zxid) = op.zxid() else { continue };
        if let Some(other) = by_zxid.insert(zxid, history.describe(id)) {
            verdict.report(
                ViolationKind::DuplicateZxid,
                Some(id),
                format!("same zxid: {}; {other}", history.describe(id)),
            );
        }
    }
}

/// A write or a sync comes after everything that any client knew when it was sent.
fn real_time(history: &History, bounds: &ZxidBounds, verdict: &mut Verdict) {
    for (id, op) in history.ops() {
        let Some(zxid) = op.zxid() else { continue };
        let shown = bounds.shown_before(op.invoked);
        if op.request.is_write() && zxid <= shown {
            let text = format!("a client already knew zxid {:#x} before: {}", shown, history.describe(id));
            verdict.report(ViolationKind::RealTime, Some(id), text);
        }
        if matches!(op.request, Request::Sync(_)) && zxid < shown {
            let text = format!("a client already knew zxid {:#x} before: {}", shown, history.describe(id));
            verdict.report(ViolationKind::StaleSync, Some(id), text);
        }
    }
}

/// A read after a sync shows everything that any client knew when the sync was sent. The replay
/// checks that the reply is the state at its zxid, so comparing zxids is enough here.
fn synced_reads(history: &History, bounds: &ZxidBounds, verdict: &mut Verdict) {
    for (id, read) in history.ops() {
        let is_read = matches!(read.request, Request::GetData(_) | Request::Exists(_) | Request::Children(_));
        let previous = id.op.checked_sub(1).map(|op| history.op(OperationId { op, ..id }));
        let sync = previous.filter(|sync| {
            matches!(sync.request, Request::Sync(_))
                && sync.reply.as_ref().is_some_and(|reply| reply.result.is_ok())
        });

        // A linearizable read is its own sync.
        let sync = if history.has_linearizable_reads { Some(read) } else { sync };
        let Some(sync) = sync.filter(|_| is_read) else { continue };
        let Some(zxid) = read.zxid() else { continue };

        verdict.counts.synced_reads += 1;
        let shown = bounds.shown_before(sync.invoked);
        if zxid < shown {
            verdict.counts.stale_reads += 1;
            let text = format!("a client knew zxid {shown:#x} before the sync: {}", history.describe(id));
            verdict.report(ViolationKind::StaleRead, Some(id), text);
        }
    }
}

/// Sequence numbers increase with the zxid as long as their parent exists.
fn sequences(history: &History, verdict: &mut Verdict) {
    // Parents that may be deleted and created again, which resets their counter.
    let mut deletable = BTreeSet::new();
    // By parent: the zxid, the position in the multi, the name and the operation of each create.
    let mut assigned: BTreeMap<&str, Vec<(i64, usize, &str, OperationId)>> = BTreeMap::new();
    for (id, op) in history.ops() {
        for (position, part) in op.request.parts().iter().enumerate() {
            match part {
                Request::Create { path, lifetime: Lifetime::Container, .. }
                | Request::Delete { path, .. } => {
                    deletable.insert(path.as_str());
                }
                Request::Create { path, sequential: true, .. } => {
                    let Some(reply) = &op.reply else { continue };
                    let answer = match &reply.result {
                        Ok(Answer::Multi(answers)) => answers.get(position),
                        Ok(answer) => Some(answer),
                        Err(_) => None,
                    };
                    if let Some(Answer::Created(name, _)) = answer {
                        assigned.entry(parent(path)).or_default().push((reply.zxid, position, name, id));
                    }
                }
                _ => {}
            }
        }
    }

    for (parent, mut names) in assigned {
        if deletable.contains(parent) {
            continue;
        }
        names.sort_unstable();
        for pair in names.windows(2) {
            let [(.., before, _), (.., after, id)] = pair else { continue };
            if number(after) <= number(before) {
                let text = format!("sequential name {after} follows {before}: {}", history.describe(*id));
                verdict.report(ViolationKind::SequenceNumber, Some(*id), text);
            }
        }
    }
}

/// The ten digits at the end of a sequential name.
fn number(path: &str) -> Option<i64> {
    path.len().checked_sub(10).and_then(|digits| path.get(digits..)?.parse().ok())
}

/// A session expires only after its client was silent for the timeout, or when the client closed
/// it.
fn early_ends(history: &History, verdict: &mut Verdict) {
    for session in &history.sessions {
        let SessionEnd::Expired(expired_at) = session.end else { continue };
        let is_closed = session.ops.iter().any(|op| op.request == Request::Close);
        let last_active = session.last_active();
        if !is_closed && expired_at < last_active + session.timeout {
            let text = format!(
                "session {:#x} was reported as expired at {expired_at} µs; \
                 its client was last active at {last_active} µs and the timeout is {} µs",
                session.id, session.timeout
            );
            verdict.report(ViolationKind::EndedEarly, None, text);
        }
    }
}
