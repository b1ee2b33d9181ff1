//! Finds the sessions that have watched a path in this member's records.
//!
//! A client adds its chroot to each path, so the server never learns of it. But a wrong chroot
//! shows as a watch at a path that [`resembles`] the right one.
use std::collections::{BTreeMap, BTreeSet};

use machine::WatchKind;
use proto::limits::{JUDGED_WATCHERS_MAX, PAGE_ROWS};
use proto::path::{ancestors, is_within};
use proto::{SessionId, ZnodePath};
use serde::{Deserialize, Serialize};

use super::Recorder;
use super::archive::Record;
use super::sessions::SessionEvent;

/// The sessions that a change of a path may concern.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Candidates {
    /// Those that have had a watch which covers the path, or have asked for one.
    pub watchers: BTreeSet<SessionId>,
    /// Some that have watched a similar path instead.
    pub elsewhere: BTreeMap<SessionId, ZnodePath>,
}

impl Candidates {
    /// Searches this member's records.
    pub fn recorded(recorder: &Recorder, path: &ZnodePath) -> Self {
        let mut found = Self::default();
        recorder.scan(
            |records| &records.sessions.watch_requests,
            |request| found.add(path, request.session, &request.path, request.kind),
        );
        recorder.scan(|records| &records.sessions.events, |event| found.add_last_watches(path, event));
        recorder.archive.search(usize::MAX, |record| {
            let Record::Expiry(expiry) = record else { return None };
            found.add_last_watches(path, &expiry.end);
            Some(())
        });

        for read in recorder.connections().failed_watches.iter().rev() {
            let kind = if read.is_denied { read.kind } else { WatchKind::Exist };
            found.add(path, read.session, &read.path, kind);
        }
        found
    }

    /// Adds a session if its watch covers `path`, or resembles it.
    pub fn add(&mut self, path: &ZnodePath, session: SessionId, watched: &ZnodePath, kind: WatchKind) {
        if kind.covers(watched, path) {
            self.watchers.extend((self.watchers.len() < JUDGED_WATCHERS_MAX).then_some(session));
        } else if self.elsewhere.len() < PAGE_ROWS && resembles(watched, kind, path) {
            self.elsewhere.insert(session, watched.clone());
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
