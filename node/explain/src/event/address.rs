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
    let mut ids = Vec::new();
    let mut watching = BTreeSet::new();

    inquiry.read(|machine| {
        ids.extend(
            machine.sessions().filter(|session| *session.address == *address).map(|session| session.id),
        )
    });
    for &id in &ids {
        let watches_at = |machine: &Machine, path| {
            machine.watchers_at(path, id).next().is_some_and(|(watcher, _)| watcher == id)
        };
        watching
            .extend(inquiry.read(|machine| paths.iter().any(|path| watches_at(machine, path))).then_some(id));
    }

    // Expired sessions are searched separately, because short-lived sessions would fill the result.
    for only_expiries in [true, false] {
        let filter = EndFilter {
            address: Some(address.to_owned()),
            only_expiries,
            count: PAGE_ROWS,
            ..EndFilter::default()
        };
        for event in filter.gather(inquiry) {
            let mut watches = event.end().into_iter().flat_map(|end| &end.first_watches);
            watching
                .extend(watches.any(|watch| paths.contains(&watch.path.as_str())).then_some(event.session));
            ids.push(event.session);
        }
    }

    watching
        .extend(inquiry.gather::<Vec<SessionId>>(&Question::Watchers(path.clone())).into_values().flatten());
    ids.sort_by_key(|id| Reverse((watching.contains(id), id.opening_order(), *id)));
    ids.dedup();

    inquiry.is_partial |= ids.get(SESSIONS_MAX).is_some_and(|id| watching.contains(id));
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
    let watchers = || judged.iter().enumerate().filter(|(_, (facts, _))| !facts.spans.is_empty());
    let change = judged.first().and_then(|(facts, _)| facts.history.changes.first());
    let came_late = |facts: &Facts<'_>, verdict: &EventVerdict<'_>| {
        matches!(verdict, EventVerdict::OpenedLater(_) | EventVerdict::WatchTooLate(_))
            || change.is_some_and(|change| {
                change.time.is_some_and(|time| facts.timeline.id.is_opened_after(change.zxid, time))
            })
    };

    // An expired session still represents its client, until a new session has set a watch again.
    let is_over = |facts: &Facts<'_>| {
        facts.timeline.end().is_some_and(|(at, end)| {
            let mut successors =
                watchers().filter(|(_, (other, _))| other.timeline.id.is_opened_after(at.zxid, at.time));
            let was_replaced = change.is_none_or(|change| at.zxid <= change.zxid)
                && successors.any(|(_, (other, verdict))| !came_late(other, verdict));
            !end.is_expiry || was_replaced
        })
    };

    let severity = |facts: &Facts<'_>, verdict: &EventVerdict<'_>| match verdict {
        EventVerdict::OpenedLater(_) | EventVerdict::NothingChanged => 0,
        EventVerdict::Unknown(_) if came_late(facts, verdict) => 0,
        EventVerdict::Sent(..) | EventVerdict::SentByInference(_) => 1,
        EventVerdict::Unknown(_) => 2,
        EventVerdict::WatchTooLate(_) => 3,
        EventVerdict::SessionEnded(Some(_)) | EventVerdict::Unheard(_) => 5,
        _ => 4,
    };

    let worst = watchers()
        .max_by_key(|(index, (facts, verdict))| (!is_over(facts), severity(facts, verdict), Reverse(*index)));
    worst.map_or(0, |(index, _)| index)
}
