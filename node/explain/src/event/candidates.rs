//! Finds the sessions that watch a path, or have recently done so.
//!
//! The replicated table has the present watches. Those that have fired, were removed or have ended
//! with their session are only in the members' records, as are the reads that failed to set one.
//!
//! A client adds its chroot to each path, so the server never learns of it. But a wrong chroot
//! shows as a watch at a path that [`resembles`] the right one.
use std::collections::BTreeSet;

use machine::{ArmedWatch, WatchKind};
use node_telemetry::recorder::Recorder;
use node_telemetry::recorder::archive::Record;
use node_telemetry::recorder::sessions::{KnownWatch, SessionEvent};
use proto::limits::{ITEMS_PER_LOCK_MAX, ITEMS_PER_SEARCH_MAX, JUDGED_WATCHERS_MAX, PAGE_ROWS};
use proto::path::{ancestors, is_within};
use proto::{SessionId, ZnodePath};
use serde::{Deserialize, Serialize};

use crate::access::may_see_watchers;
use crate::inquiry::Inquiry;
use crate::question::Question;

/// The most watches of the replicated table that are compared with the path.
const COMPARED_WATCHES_MAX: usize = ITEMS_PER_SEARCH_MAX / 4;

/// The sessions that a change of a path may concern.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Candidates {
    /// Those that have had a watch which covers the path, or have asked for one.
    pub(super) watchers: BTreeSet<SessionId>,
    /// Some that have watched a similar path instead.
    pub(super) elsewhere: Vec<(SessionId, ZnodePath)>,
}

impl Candidates {
    /// Searches this member's records.
    pub(crate) fn recorded(recorder: &Recorder, path: &ZnodePath) -> Self {
        let mut found = Self::default();
        recorder.scan(
            |records| &records.sessions.watch_requests,
            |request| found.add(path, request.session, &request.path, request.kind),
        );
        recorder.scan(|records| &records.sessions.events, |event| found.add_last_watches(path, event));
        recorder.archive.search(usize::MAX, |record| match record {
            Record::Expiry(expiry) => Some(found.add_last_watches(path, &expiry.end)),
            _ => None,
        });

        for read in recorder.connections().failed_watches.iter().rev() {
            let kind = if read.is_denied { read.kind } else { WatchKind::Exist };
            found.add(path, read.session, &read.path, kind);
        }
        found
    }

    /// Searches the replicated table, and the records of all members.
    pub(super) fn gather(inquiry: &mut Inquiry<'_>, path: &ZnodePath) -> Self {
        let present =
            current_watches(inquiry, path, SessionId::from_wire(i64::MIN), JUDGED_WATCHERS_MAX, |_| true);
        inquiry.is_partial |= present.len() == JUDGED_WATCHERS_MAX;
        let mut all =
            Self { watchers: present.into_iter().map(|(id, _)| id).collect(), elsewhere: Vec::new() };

        // A session's first watches are enough, because a wrong chroot shifts all of them.
        let live = inquiry.read(|machine| BTreeSet::from_iter(machine.sessions().map(|session| session.id)));
        let per_session = (COMPARED_WATCHES_MAX / live.len().max(1)).clamp(1, ITEMS_PER_LOCK_MAX);
        for &id in live.difference(&all.watchers.clone()) {
            inquiry.read(|machine| {
                let watches = machine.watches_of(id, None).take(per_session);
                watches.for_each(|(watched, watch)| all.add(path, id, watched, watch.kind));
            });
        }

        for recorded in inquiry.gather::<Self>(&Question::Watchers(path.clone())).into_values() {
            let room = JUDGED_WATCHERS_MAX.saturating_sub(all.watchers.len());
            let new = Vec::from_iter(recorded.watchers.difference(&all.watchers).copied());
            inquiry.is_partial |= new.len() > room || recorded.watchers.len() == JUDGED_WATCHERS_MAX;
            all.watchers.extend(new.into_iter().take(room));
            all.elsewhere.extend(recorded.elsewhere);
        }

        all.elsewhere.retain(|(id, watched)| {
            let is_visible = || inquiry.read(|machine| may_see_watchers(machine, inquiry.viewer, watched));
            live.contains(id) && !all.watchers.contains(id) && is_visible()
        });
        all.elsewhere.sort();
        all.elsewhere.dedup_by_key(|(id, _)| *id);
        inquiry.is_partial |= all.elsewhere.len() >= PAGE_ROWS;
        all
    }

    fn add(&mut self, path: &ZnodePath, session: SessionId, watched: &ZnodePath, kind: WatchKind) {
        if kind.covers(watched, path) {
            self.watchers.extend((self.watchers.len() < JUDGED_WATCHERS_MAX).then_some(session));
        } else if self.elsewhere.len() < PAGE_ROWS
            && resembles(watched, kind, path)
            && self.elsewhere.iter().all(|(id, _)| *id != session)
        {
            self.elsewhere.push((session, watched.clone()));
        }
    }

    /// Adds the watches with which a session has ended.
    fn add_last_watches(&mut self, path: &ZnodePath, event: &SessionEvent) {
        let watches = event.end().into_iter().flat_map(|end| &end.first_watches);
        for watch in watches.filter(|watch| watch.kind.covers(&watch.path, path)) {
            self.add(path, event.session, &watch.path, watch.kind);
        }
    }
}

/// Whether a watch would cover `path` if its client had another chroot.
///
/// Many paths end in the same name. So the two must differ only in a missing or additional prefix,
/// or in their first name, unless the watch waits for a znode that does not exist.
fn resembles(watched: &str, kind: WatchKind, path: &str) -> bool {
    let is_shifted = |meant: &str| {
        let shared =
            watched.rsplit('/').zip(meant.rsplit('/')).take_while(|(a, b)| a == b && !a.is_empty()).count();
        let prefixes = || [watched, meant].map(|path| path.matches('/').count() - shared);
        shared > 0 && (kind == WatchKind::Exist || matches!(prefixes(), [0, _] | [_, 0] | [1, 1]))
    };

    // Curator watches the member list in every session.
    let is_built_in = is_within(watched, "/zookeeper");
    !is_built_in && (is_shifted(path) || (kind == WatchKind::Recursive && ancestors(path).any(is_shifted)))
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

#[test]
fn only_paths_that_another_chroot_explains_resemble_each_other() {
    use WatchKind::{Data, Exist, Recursive};
    for (watched, kind, expected) in [
        ("/db/config", Data, true),
        ("/prod/prod/db/config", Data, true),
        ("/test/db/config", Data, true),
        ("/prod/mail/config", Data, false),
        ("/prod/mail/config", Exist, true),
        ("/test/db", Recursive, true),
        ("/test/db", Data, false),
        ("/zookeeper/config", Exist, false),
        ("/", Data, false),
    ] {
        assert_eq!(resembles(watched, kind, "/prod/db/config"), expected, "{kind:?} at {watched}");
    }
}
