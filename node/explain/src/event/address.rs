//! Selects the session to explain when the question names a client address.
//!
//! Several clients may share an address. [`sessions_of`] finds the candidate sessions, and
//! [`choose`] picks the one whose verdict is the answer.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use machine::Machine;
use node_telemetry::recorder::Recorder;
use proto::limits::{LOCK_CHILDREN_MAX, PAGE_ROWS};
use proto::path::ancestors;
use proto::{SessionId, ZnodePath};

use super::facts::Facts;
use super::rules::EventVerdict;
use crate::Inquiry;
use crate::inspect::Question;
use crate::session::EndFilter;

/// The most sessions of one address that are judged. Each costs a request to all members.
const SESSIONS_MAX: usize = 10;

/// The live and ended sessions of an address. Those known to have watched the path come first, and
/// newer sessions come before older ones.
pub(super) fn sessions_of(inquiry: &mut Inquiry<'_>, address: &str, path: &ZnodePath) -> Vec<SessionId> {
    let paths: Vec<&str> = [path.as_str()].into_iter().chain(ancestors(path)).collect();
    // The sessions that are known to have watched one of these paths.
    let mut watching = BTreeSet::new();

    // The live sessions.
    let mut ids: Vec<SessionId> = inquiry.read(|machine| {
        let of_address = machine.sessions().filter(|session| *session.address == *address);
        of_address.map(|session| session.id).collect()
    });
    for &id in &ids {
        let watches_at = |machine: &Machine, path| {
            machine.watchers_at(path, id).next().is_some_and(|(watcher, _)| watcher == id)
        };
        if inquiry.read(|machine| paths.iter().any(|path| watches_at(machine, path))) {
            watching.insert(id);
        }
    }

    // The ended sessions. Expired ones are also searched separately, because short-lived sessions
    // would fill the result.
    for only_expiries in [true, false] {
        let filter = EndFilter {
            address: Some(address.to_owned()),
            only_expiries,
            count: PAGE_ROWS,
            ..EndFilter::default()
        };
        for event in filter.gather(inquiry) {
            let mut watches = event.end().into_iter().flat_map(|end| &end.first_watches);
            if watches.any(|watch| paths.contains(&watch.path.as_str())) {
                watching.insert(event.session);
            }
            ids.push(event.session);
        }
    }

    // The members' records also have watches that have fired or were removed since.
    let recorded = inquiry.gather::<Vec<SessionId>>(&Question::Watchers(path.clone()));
    watching.extend(recorded.into_values().flatten());

    ids.sort_by_key(|id| Reverse((watching.contains(id), id.opening_order(), *id)));
    ids.dedup();

    let omits_a_watcher = ids.get(SESSIONS_MAX).is_some_and(|id| watching.contains(id));
    inquiry.is_partial |= omits_a_watcher;
    ids.truncate(SESSIONS_MAX);
    ids
}

/// The sessions that most recently set a watch at `path` or an ancestor, according to this member.
pub(crate) fn recent_watchers(recorder: &Recorder, path: &ZnodePath) -> Vec<SessionId> {
    let records = recorder.applied_records();
    let requests = records.sessions.watch_requests.iter();
    let concerned = requests
        .filter(|request| request.path == *path || ancestors(path).any(|up| up == request.path.as_str()));
    BTreeSet::from_iter(concerned.rev().take(LOCK_CHILDREN_MAX).map(|request| request.session))
        .into_iter()
        .collect()
}

/// Returns the index of the session whose verdict is the answer.
///
/// This is the session with the worst outcome among those that watched the path, or else the first
/// session. So "sent" means that no client at the address is known to have missed the event.
pub(super) fn choose(judged: &[(&Facts<'_>, EventVerdict<'_>)]) -> usize {
    let watchers = judged.iter().enumerate().filter(|(_, (facts, _))| has_watched(facts));

    // Prefer a session that still represents its client, then the worst outcome, then the first.
    let worst = watchers.max_by_key(|(index, (facts, verdict))| {
        (represents_its_client(facts, judged), severity(facts, verdict), Reverse(*index))
    });
    worst.map_or(0, |(index, _)| index)
}

/// Whether the session is known to have had a watch at the path or above it.
fn has_watched(facts: &Facts<'_>) -> bool {
    !facts.spans.is_empty()
}

/// A live session represents its client, and a closed one does not. An expired session does, unless
/// it ended before the change, and a new session had set a watch again in time.
fn represents_its_client(facts: &Facts<'_>, judged: &[(&Facts<'_>, EventVerdict<'_>)]) -> bool {
    let Some((ended, end)) = facts.timeline.end() else { return true };

    let ended_before_change = facts.history.changes.first().is_none_or(|change| ended.zxid <= change.zxid);
    let has_successor = judged.iter().any(|(other, verdict)| {
        let is_newer = other.timeline.id.is_opened_after(ended.zxid, ended.time);
        is_newer && has_watched(other) && !came_late(other, verdict)
    });
    let was_replaced = ended_before_change && has_successor;

    end.is_expiry && !was_replaced
}

/// Whether the session was opened, or its watch was set, only after the change.
fn came_late(facts: &Facts<'_>, verdict: &EventVerdict<'_>) -> bool {
    if matches!(verdict, EventVerdict::OpenedLater(_) | EventVerdict::WatchTooLate(_)) {
        return true;
    }

    let Some(change) = facts.history.changes.first() else { return false };
    change.time.is_some_and(|time| facts.timeline.id.is_opened_after(change.zxid, time))
}

/// Ranks a verdict, from 0 if the change does not concern the session, to 5 if the session ended
/// while its event was due.
fn severity(facts: &Facts<'_>, verdict: &EventVerdict<'_>) -> u8 {
    match verdict {
        EventVerdict::OpenedLater(_) | EventVerdict::NothingChanged => 0,
        EventVerdict::Unknown(_) if came_late(facts, verdict) => 0,
        EventVerdict::Sent(..) | EventVerdict::SentByInference(_) => 1,
        EventVerdict::Unknown(_) => 2,
        EventVerdict::WatchTooLate(_) => 3,
        EventVerdict::SessionEnded(Some(_)) | EventVerdict::Unheard(_) => 5,
        _ => 4,
    }
}
