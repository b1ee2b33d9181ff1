//! Finds the sessions that a question about an address can mean. Several clients may share it.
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

/// Sessions of an address that get a verdict. Each costs a question to all members.
const SESSIONS_MAX: usize = 10;

/// The live and ended sessions of an address: those that are known to have watched the path first,
/// and then the newest.
pub(super) fn sessions_of(ask: &mut Inquiry<'_>, address: &str, path: &ZnodePath) -> Vec<SessionId> {
    let paths: Vec<&str> = [path.as_str()].into_iter().chain(ancestors(path)).collect();
    let mut ids = Vec::new();
    let mut watching = BTreeSet::new();
    ask.read(|machine| ids.extend(machine.sessions().filter(|it| *it.address == *address).map(|it| it.id)));
    for &id in &ids {
        let watches_at =
            |machine: &Machine, path| machine.watchers_at(path, id).next().is_some_and(|(it, _)| it == id);
        watching.extend(ask.read(|machine| paths.iter().any(|path| watches_at(machine, path))).then_some(id));
    }
    // Expiries get a search of their own, because short sessions would push them out.
    for only_expiries in [true, false] {
        let filter = EndFilter {
            address: Some(address.to_owned()),
            only_expiries,
            count: PAGE_ROWS,
            ..EndFilter::default()
        };
        for event in filter.gather(ask) {
            let mut watches = event.end().into_iter().flat_map(|end| &end.first_watches);
            watching.extend(watches.any(|it| paths.contains(&it.path.as_str())).then_some(event.session));
            ids.push(event.session);
        }
    }
    watching.extend(ask.gather::<Vec<SessionId>>(&Question::Watchers(path.clone())).into_values().flatten());
    ids.sort_by_key(|id| Reverse((watching.contains(id), id.opening_order(), *id)));
    ids.dedup();
    ask.is_partial |= ids.get(SESSIONS_MAX).is_some_and(|id| watching.contains(id));
    ids.truncate(SESSIONS_MAX);
    ids
}

/// The sessions that this member has last seen set a watch at a path or above it.
pub(crate) fn recent_watchers(recorder: &Recorder, path: &ZnodePath) -> Vec<SessionId> {
    let records = recorder.applied_records();
    let requests = records.sessions.watch_requests.iter();
    let concerned =
        requests.filter(|it| it.path == *path || ancestors(path).any(|up| up == it.path.as_str()));
    BTreeSet::from_iter(concerned.rev().take(LOCK_CHILDREN_MAX).map(|it| it.session)).into_iter().collect()
}

/// The place of the session whose verdict is the answer: the worst off among those that had a watch
/// there, or else the first. So "sent" means that no client of the address is known to have missed
/// the event.
pub(super) fn choose(judged: &[(&Facts<'_>, EventVerdict<'_>)]) -> usize {
    let watchers = || judged.iter().enumerate().filter(|(_, (facts, _))| !facts.spans.is_empty());
    let change = judged.first().and_then(|(facts, _)| facts.history.changes.first());
    let came_late = |facts: &Facts<'_>, verdict: &EventVerdict<'_>| {
        matches!(verdict, EventVerdict::OpenedLater(_) | EventVerdict::WatchTooLate(_))
            || change.is_some_and(|it| {
                it.time.is_some_and(|time| facts.timeline.id.is_opened_after(it.zxid, time))
            })
    };
    // An expired session stands for its client until a new session watches again.
    let is_over = |facts: &Facts<'_>| {
        facts.timeline.end().is_some_and(|(at, end)| {
            let mut successors =
                watchers().filter(|(_, (other, _))| other.timeline.id.is_opened_after(at.zxid, at.time));
            let was_replaced = change.is_none_or(|it| at.zxid <= it.zxid)
                && successors.any(|(_, (other, verdict))| !came_late(other, verdict));
            !end.is_expiry || was_replaced
        })
    };
    let concern = |facts: &Facts<'_>, verdict: &EventVerdict<'_>| match verdict {
        EventVerdict::OpenedLater(_) | EventVerdict::NothingChanged => 0,
        EventVerdict::Unknown(_) if came_late(facts, verdict) => 0,
        EventVerdict::Sent(..) | EventVerdict::SentByInference(_) => 1,
        EventVerdict::Unknown(_) => 2,
        EventVerdict::WatchTooLate(_) => 3,
        EventVerdict::SessionEnded(Some(_)) | EventVerdict::Unheard(_) => 5,
        _ => 4,
    };
    let worst = watchers()
        .max_by_key(|(place, (facts, verdict))| (!is_over(facts), concern(facts, verdict), Reverse(*place)));
    worst.map_or(0, |(place, _)| place)
}
