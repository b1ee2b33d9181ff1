//! Injects bugs into a recorded history, to show that the checks find each of them.
//!
//! No server is changed. Each [`InjectedBug`] edits the replies of a correct history, so that they
//! look as if a server had that bug. The function of a bug tries this at one operation, `id`, and
//! returns `false` without a change if that operation is not suitable.

use std::collections::HashMap;

use fastrand::Rng;
use harness::codes::NO_NODE;
use proto::Stat;

use super::history::{Answer, History, Lifetime, OperationId, OperationResult, Request, SessionEnd};
use super::real_time::ZxidBounds;
use super::violations::ViolationKind;

/// A bug that a server might have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// The last write of a znode is lost, and no client can read it.
    LoseWrite,
    /// A sync is answered by a member that lags behind.
    SyncBehind,
    /// Two replies of a session are swapped.
    Reorder,
    /// A session sees a lower zxid than before, after it connected to another member.
    DecreaseZxid,
    /// A sequence number is assigned twice.
    RepeatSequenceNumber,
    /// Only one of two writes of a multi is visible.
    SplitMulti,
    /// An ephemeral znode exists after its session was closed.
    KeepEphemeral,
    /// An ephemeral znode is missing while its session is alive.
    DropEphemeral,
    /// A session expires too early.
    ExpireEarly,
    /// A write is executed twice.
    DuplicateWrite,
    /// A Stat has a version that never existed.
    WrongVersion,
    /// A read shows a write with a higher zxid than its own.
    FutureRead,
    /// A write that was sent on a broken connection is executed after a write of the next
    /// connection.
    ExecuteLate,
    /// A write gets a lower zxid than one that completed before it was sent.
    ReorderWrites,
}

impl InjectedBug {
    /// All bugs, each with the violation that must be reported.
    pub const ALL: [(Self, ViolationKind); 14] = [
        (Self::LoseWrite, ViolationKind::LostWrite),
        (Self::SyncBehind, ViolationKind::StaleSync),
        (Self::Reorder, ViolationKind::ReplyOrder),
        (Self::DecreaseZxid, ViolationKind::ZxidDecreased),
        (Self::RepeatSequenceNumber, ViolationKind::SequenceNumber),
        (Self::SplitMulti, ViolationKind::PartialMulti),
        (Self::KeepEphemeral, ViolationKind::OutlivedSession),
        (Self::DropEphemeral, ViolationKind::EndedEarly),
        (Self::ExpireEarly, ViolationKind::EndedEarly),
        (Self::DuplicateWrite, ViolationKind::DuplicateWrite),
        (Self::WrongVersion, ViolationKind::WrongStat),
        (Self::FutureRead, ViolationKind::FutureRead),
        (Self::ExecuteLate, ViolationKind::ExecutedLate),
        (Self::ReorderWrites, ViolationKind::RealTime),
    ];

    /// Injects the bug at a random place. Returns `false` if the history has no suitable place.
    pub fn inject(self, history: &mut History, rng: &mut Rng) -> bool {
        let mut ids: Vec<OperationId> =
            history.ops().filter(|(_, op)| op.reply.is_some()).map(|(id, _)| id).collect();
        rng.shuffle(&mut ids);

        if self == Self::ExpireEarly {
            return expire_early(history, rng);
        }

        let states = RecordedStates::of(history);
        ids.into_iter().any(|id| self.inject_at(history, &states, id))
    }

    fn inject_at(self, history: &mut History, states: &RecordedStates, id: OperationId) -> bool {
        match self {
            Self::LoseWrite => lose_write(history, states, id),
            Self::SyncBehind => sync_behind(history, states, id),
            Self::Reorder => reorder(history, id),
            Self::DecreaseZxid => decrease_zxid(history, id),
            Self::RepeatSequenceNumber => repeat_sequence_number(history, id),
            Self::SplitMulti => split_multi(history, states, id),
            Self::KeepEphemeral => keep_ephemeral(history, id),
            Self::DropEphemeral => drop_ephemeral(history, id),
            Self::ExpireEarly => false,
            Self::DuplicateWrite => duplicate_write(history, id),
            Self::WrongVersion => wrong_version(history, id),
            Self::FutureRead => future_read(history, states, id),
            Self::ExecuteLate => execute_late(history, id),
            Self::ReorderWrites => reorder_writes(history, states, id),
        }
    }
}

/// The states of the znodes, collected from all replies.
struct RecordedStates {
    bounds: ZxidBounds,
    /// By path and czxid: the data and Stat of each version.
    states: HashMap<(String, i64), HashMap<i32, (String, Stat)>>,
    /// The reads that were sent after all writes.
    final_reads: Vec<OperationId>,
}

impl RecordedStates {
    fn of(history: &History) -> Self {
        let mut states: HashMap<(String, i64), HashMap<i32, (String, Stat)>> = HashMap::new();
        let mut final_reads = Vec::new();
        for (id, op) in history.ops() {
            let (Some(path), Some(Ok(answer))) = (op.request.path(), result_of(history, id)) else {
                continue;
            };
            let state = match (&op.request, answer) {
                (_, Answer::Data(data, stat)) => (data.clone(), *stat),
                (Request::SetData { data, .. }, Answer::Stat(stat)) => (data.clone(), *stat),
                _ => continue,
            };

            states.entry((path.to_owned(), state.1.czxid)).or_default().insert(state.1.version, state);
            if op.is_final_read {
                final_reads.push(id);
            }
        }

        Self { bounds: ZxidBounds::of(history), states, final_reads }
    }

    /// The state of a znode `versions` versions later, or earlier if that is negative.
    fn version_at_offset(&self, path: &str, stat: &Stat, versions: i32) -> Option<(String, Stat)> {
        self.states.get(&(path.to_owned(), stat.czxid))?.get(&(stat.version + versions)).cloned()
    }
}

fn result_of(history: &History, id: OperationId) -> Option<&OperationResult> {
    history.op(id).reply.as_ref().map(|reply| &reply.result)
}

fn zxid(history: &History, id: OperationId) -> i64 {
    history.op(id).zxid().unwrap_or_default()
}

fn replace_result(history: &mut History, id: OperationId, result: OperationResult) -> bool {
    let reply = history.op_mut(id).reply.as_mut();
    reply.map(|reply| reply.result = result).is_some()
}

fn replace_zxid(history: &mut History, id: OperationId, zxid: i64) -> bool {
    let reply = history.op_mut(id).reply.as_mut();
    reply.map(|reply| reply.zxid = zxid).is_some()
}

/// The Stat with the data fields of another version.
fn with_data_of(stat: &Stat, other: &Stat) -> Stat {
    Stat { version: other.version, mzxid: other.mzxid, data_length: other.data_length, ..*stat }
}

/// Path, data and Stat of a successful getData.
fn successful_read(history: &History, id: OperationId) -> Option<(String, String, Stat)> {
    match (&history.op(id).request, result_of(history, id)) {
        (Request::GetData(path), Some(Ok(Answer::Data(data, stat)))) => {
            Some((path.clone(), data.clone(), *stat))
        }
        _ => None,
    }
}

/// All operations on this path that returned a Stat.
fn stats_of(history: &History, path: &str) -> Vec<(OperationId, Stat)> {
    let on_path = history.ops().filter(|(_, op)| op.request.path() == Some(path));
    on_path
        .filter_map(|(id, _)| match result_of(history, id) {
            Some(Ok(Answer::Data(_, stat) | Answer::Stat(stat) | Answer::Children(_, stat))) => {
                Some((id, *stat))
            }
            _ => None,
        })
        .collect()
}

fn replace_stat(history: &mut History, id: OperationId, data: Option<&str>, stat: Stat) {
    let Some(reply) = history.op_mut(id).reply.as_mut() else { return };
    match &mut reply.result {
        Ok(Answer::Data(other_data, other)) => {
            if let Some(data) = data {
                data.clone_into(other_data);
            }
            *other = stat;
        }
        Ok(Answer::Stat(other) | Answer::Children(_, other)) => *other = stat,
        _ => {}
    }
}

/// If `id` is the last write of a znode, makes all its reads show the version before.
fn lose_write(history: &mut History, states: &RecordedStates, id: OperationId) -> bool {
    let (Request::SetData { path, .. }, Some(Ok(Answer::Stat(stat)))) =
        (history.op(id).request.clone(), result_of(history, id).cloned())
    else {
        return false;
    };

    let is_last = states.final_reads.iter().any(|read| {
        successful_read(history, *read)
            .is_some_and(|(other_path, _, seen)| other_path == path && seen.mzxid == stat.mzxid)
    });
    if !is_last {
        return false;
    }
    let Some((data, before)) = states.version_at_offset(&path, &stat, -1) else { return false };

    for (read, seen) in stats_of(history, &path) {
        if seen.mzxid == stat.mzxid && read != id {
            replace_stat(history, read, Some(&data), with_data_of(&seen, &before));
        }
    }
    true
}

/// If `id` is a sync, gives it the zxid that its session already knew, although another session had
/// seen a higher one.
fn sync_behind(history: &mut History, states: &RecordedStates, id: OperationId) -> bool {
    let op = history.op(id);
    let session = &history.sessions[id.session];
    let before = session.ops[..id.op].iter().filter_map(super::history::Operation::zxid).max();
    let floor = before.unwrap_or(session.open_zxid);
    let is_sync = matches!(op.request, Request::Sync(_));

    is_sync && states.bounds.shown_before(op.invoked) > floor && replace_zxid(history, id, floor)
}

/// Swaps the reply to `id` with the next one on its connection.
fn reorder(history: &mut History, id: OperationId) -> bool {
    let Some(next) = history.sessions[id.session].ops.get(id.op + 1) else { return false };
    let op = history.op(id);
    let other = OperationId { op: id.op + 1, ..id };
    let (Some(first), Some(second)) = (&op.reply, &next.reply) else { return false };

    let first = first.place;
    let second = second.place;
    let is_same_connection = op.connection == next.connection;

    if is_same_connection {
        for (id, place) in [(id, second), (other, first)] {
            if let Some(reply) = &mut history.op_mut(id).reply {
                reply.place = place;
            }
        }
    }
    is_same_connection
}

/// If `id` is the first read on another member, gives it a lower zxid than the previous reply had.
fn decrease_zxid(history: &mut History, id: OperationId) -> bool {
    let Some(before) = id.op.checked_sub(1).map(|op| OperationId { op, ..id }) else { return false };
    let op = history.op(id);
    let earlier = history.op(before);
    let has_moved = op.member != earlier.member;
    match earlier.zxid() {
        Some(zxid) if has_moved && !op.request.is_write() => replace_zxid(history, id, zxid - 1),
        _ => false,
    }
}

/// If `id` is a sequential create, gives it the name that an earlier one received.
fn repeat_sequence_number(history: &mut History, id: OperationId) -> bool {
    let Request::Create { path, sequential: true, .. } = history.op(id).request.clone() else { return false };
    let Some(Ok(Answer::Created(_, stat))) = result_of(history, id).cloned() else { return false };

    let other = history.ops().find_map(|(other, op)| match (&op.request, result_of(history, other)) {
        (Request::Create { path: other_path, sequential: true, .. }, Some(Ok(Answer::Created(name, _))))
            if *other_path == path && zxid(history, other) < zxid(history, id) =>
        {
            Some(name.clone())
        }
        _ => None,
    });

    other.is_some_and(|name| replace_result(history, id, Ok(Answer::Created(name, stat))))
}

/// If `id` reads what a multi with several writes has written, makes it show the version before.
fn split_multi(history: &mut History, states: &RecordedStates, id: OperationId) -> bool {
    let Some((path, _, stat)) = successful_read(history, id) else { return false };

    let is_written_by_multi = history.ops().any(|(_, op)| {
        let is_pair =
            op.request.parts().iter().filter(|part| matches!(part, Request::SetData { .. })).count() > 1;
        op.zxid() == Some(stat.mzxid) && op.request.is_write() && is_pair
    });
    if !is_written_by_multi {
        return false;
    }
    let Some((data, before)) = states.version_at_offset(&path, &stat, -1) else { return false };

    replace_stat(history, id, Some(&data), with_data_of(&stat, &before));
    true
}

/// If `id` finds an ephemeral znode gone after its session was closed, makes it find the znode.
fn keep_ephemeral(history: &mut History, id: OperationId) -> bool {
    let (Request::Exists(path), Some(Err(NO_NODE))) =
        (history.op(id).request.clone(), result_of(history, id))
    else {
        return false;
    };

    let now = zxid(history, id);
    let closed: HashMap<i64, i64> = history
        .ops()
        .filter(|(_, op)| op.request == Request::Close)
        .filter_map(|(close, op)| Some((history.sessions[close.session].id, op.zxid()?)))
        .collect();

    let seen = stats_of(history, &path).into_iter().find(|(_, stat)| {
        closed.get(&stat.ephemeral_owner).is_some_and(|closed| stat.czxid < *closed && *closed <= now)
    });
    seen.is_some_and(|(_, stat)| replace_result(history, id, Ok(Answer::Stat(stat))))
}

/// If `id` reads an ephemeral znode, makes it find none.
fn drop_ephemeral(history: &mut History, id: OperationId) -> bool {
    let (Request::Exists(_) | Request::GetData(_), Some(Ok(Answer::Stat(stat) | Answer::Data(_, stat)))) =
        (&history.op(id).request, result_of(history, id))
    else {
        return false;
    };
    stat.ephemeral_owner != 0 && replace_result(history, id, Err(NO_NODE))
}

/// Replaces the close of a random session with an expiry after half of its timeout.
fn expire_early(history: &mut History, rng: &mut Rng) -> bool {
    let mut numbers: Vec<usize> = (0..history.sessions.len()).collect();
    rng.shuffle(&mut numbers);

    let closed = numbers.into_iter().find(|number| {
        let ops = &history.sessions[*number].ops;
        ops.len() > 1 && ops.last().is_some_and(|op| op.request == Request::Close && op.reply.is_some())
    });

    let Some(session) = closed.map(|number| &mut history.sessions[number]) else { return false };
    session.ops.pop();
    session.end = SessionEnd::Expired(session.last_active() + session.timeout / 2);
    true
}

/// Applies the write that `id` reads a second time, at the zxid of `id`: from there on, the
/// versions of the znode are one higher.
fn duplicate_write(history: &mut History, id: OperationId) -> bool {
    let Some((path, _, stat)) = successful_read(history, id) else { return false };
    let now = zxid(history, id);

    let is_acknowledged = history
        .ops()
        .any(|(_, op)| op.zxid() == Some(stat.mzxid) && matches!(op.request, Request::SetData { .. }));
    if !is_acknowledged || now == stat.mzxid {
        return false;
    }

    for (read, seen) in stats_of(history, &path) {
        if seen.czxid == stat.czxid && zxid(history, read) >= now {
            let mzxid = if seen.mzxid == stat.mzxid { now } else { seen.mzxid };
            replace_stat(history, read, None, Stat { version: seen.version + 1, mzxid, ..seen });
        }
    }
    true
}

fn wrong_version(history: &mut History, id: OperationId) -> bool {
    let Some((_, _, stat)) = successful_read(history, id) else { return false };
    replace_stat(history, id, None, Stat { version: stat.version + 1, ..stat });
    true
}

fn future_read(history: &mut History, states: &RecordedStates, id: OperationId) -> bool {
    let Some((path, _, stat)) = successful_read(history, id) else { return false };
    let next = states.version_at_offset(&path, &stat, 1).filter(|(_, next)| next.mzxid > zxid(history, id));
    let Some((data, next)) = next else { return false };
    replace_stat(history, id, Some(&data), with_data_of(&stat, &next));
    true
}

/// If `id` is a write that a read has seen, makes it look as if it had been sent before the
/// previous write of its session.
fn execute_late(history: &mut History, id: OperationId) -> bool {
    let Some(before) = id.op.checked_sub(1).map(|op| OperationId { op, ..id }) else { return false };
    let (Request::SetData { data, .. }, Some(Ok(_))) =
        (history.op(id).request.clone(), result_of(history, id))
    else {
        return false;
    };

    let is_seen = history
        .ops()
        .any(|(read, _)| successful_read(history, read).is_some_and(|(_, other_data, _)| other_data == data));
    let earlier = history.op(before);
    if !is_seen || earlier.reply.is_none() || !earlier.request.is_write() {
        return false;
    }

    // The write is sent first and gets no reply. The write before it moves to the next connection.
    let session = &mut history.sessions[id.session];
    session.ops.swap(before.op, id.op);
    let invoked = session.ops[id.op].invoked;
    session.ops[before.op].invoked = invoked.saturating_sub(1);
    session.ops[before.op].reply = None;
    for op in &mut session.ops[id.op..] {
        op.connection += 1;
    }
    true
}

/// If `id` is a plain write, swaps its zxid with that of a recent write that had completed before.
fn reorder_writes(history: &mut History, states: &RecordedStates, id: OperationId) -> bool {
    let is_plain = matches!(
        history.op(id).request,
        Request::Create { lifetime: Lifetime::Persistent, .. } | Request::SetData { .. }
    );
    if !is_plain {
        return false;
    }

    let own_zxid = zxid(history, id);
    let shown = states.bounds.shown_before(history.op(id).invoked);
    let earlier = history.ops().find(|(_, op)| {
        op.request.is_write()
            && op.zxid().is_some_and(|zxid| zxid <= shown && zxid < own_zxid && zxid + 20 > own_zxid)
    });
    let Some((other, other_zxid)) = earlier.map(|(id, op)| (id, op.zxid().unwrap_or_default())) else {
        return false;
    };

    replace_zxid(history, id, other_zxid) && replace_zxid(history, other, own_zxid)
}
