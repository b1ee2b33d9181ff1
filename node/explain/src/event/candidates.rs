//! Finds the sessions that watch a path, or have recently done so.
//!
//! The replicated table has the present watches. Those that have fired, were removed or have ended
//! with their session are only in the members' records, as are the reads that failed to set one.
use std::collections::BTreeSet;

use machine::ArmedWatch;
use node_telemetry::recorder::sessions::KnownWatch;
use node_telemetry::recorder::watchers::Candidates;
use proto::limits::{ITEMS_PER_LOCK_MAX, ITEMS_PER_SEARCH_MAX, JUDGED_WATCHERS_MAX, PAGE_ROWS};
use proto::path::ancestors;
use proto::{SessionId, ZnodePath};

use crate::access::may_see_watchers;
use crate::inquiry::Inquiry;
use crate::question::Question;

/// The most watches of the replicated table that are compared with the path.
const COMPARED_WATCHES_MAX: usize = ITEMS_PER_SEARCH_MAX / 4;

/// Searches the replicated table, and the records of all members.
pub(super) fn gather(inquiry: &mut Inquiry<'_>, path: &ZnodePath) -> Candidates {
    let present =
        current_watches(inquiry, path, SessionId::from_wire(i64::MIN), JUDGED_WATCHERS_MAX, |_| true);
    inquiry.is_partial |= present.len() == JUDGED_WATCHERS_MAX;
    let mut all =
        Candidates { watchers: present.into_iter().map(|(id, _)| id).collect(), ..Candidates::default() };

    // A session's first watches are enough, because a wrong chroot shifts all of them.
    let live = inquiry.read(|machine| BTreeSet::from_iter(machine.sessions().map(|session| session.id)));
    let per_session = (COMPARED_WATCHES_MAX / live.len().max(1)).clamp(1, ITEMS_PER_LOCK_MAX);
    for &id in live.difference(&all.watchers.clone()) {
        inquiry.read(|machine| {
            let watches = machine.watches_of(id, None).take(per_session);
            watches.for_each(|(watched, watch)| all.add(path, id, watched, watch.kind));
        });
    }

    for recorded in inquiry.gather::<Candidates>(&Question::Watchers(path.clone())).into_values() {
        let room = JUDGED_WATCHERS_MAX.saturating_sub(all.watchers.len());
        let new = Vec::from_iter(recorded.watchers.difference(&all.watchers).copied());
        inquiry.is_partial |= new.len() > room || recorded.watchers.len() == JUDGED_WATCHERS_MAX;
        all.watchers.extend(new.into_iter().take(room));
        all.elsewhere.extend(recorded.elsewhere);
    }

    all.elsewhere.retain(|id, watched| {
        let is_visible = || inquiry.read(|machine| may_see_watchers(machine, inquiry.viewer, watched));
        live.contains(id) && !all.watchers.contains(id) && is_visible()
    });
    inquiry.is_partial |= all.elsewhere.len() >= PAGE_ROWS;
    all
}

/// The wanted watches of the replicated table that cover a path, ordered by session. Returns at
/// most
/// `count`, starting at the session `first`.
pub(crate) fn current_watches(
    inquiry: &Inquiry<'_>,
    path: &ZnodePath,
    first: SessionId,
    count: usize,
    is_wanted: impl Fn(&ArmedWatch) -> bool,
) -> Vec<(SessionId, KnownWatch)> {
    let mut found = Vec::new();
    for watched in [path.as_str()].into_iter().chain(ancestors(path)).flat_map(ZnodePath::parse) {
        let count_max = found.len() + count;
        let mut next = Some(first);
        while let Some(from) = next.take().filter(|_| found.len() < count_max) {
            inquiry.read(|machine| {
                let mut previous = from;
                for (place, (id, watch)) in machine.watchers_at(&watched, from).enumerate() {
                    // Release the lock between two sessions.
                    if id != previous && (place >= ITEMS_PER_LOCK_MAX || found.len() >= count_max) {
                        next = Some(id);
                        return;
                    }
                    previous = id;
                    if watch.kind.covers(&watched, path) && is_wanted(&watch) {
                        found.push((id, KnownWatch::new(&watched, watch)));
                    }
                }
            });
        }
    }

    found.sort_by_key(|(id, _)| *id);
    found.truncate(count);
    found
}
