//! Checks the invariants of the replicated watches, for tests.
//!
//! It recounts the watches at all paths, and compares the result with the running totals and with
//! the index by session.

use super::{ArmedWatch, FiredEvent, Watches, memory_bytes};
use crate::command::WatchKind;

impl Watches {
    /// Panics if an invariant does not hold.
    pub(crate) fn assert_invariants(&self) {
        self.tombstones.assert_invariants();

        let mut bytes = 0;
        let mut session_paths = 0;
        let mut watches = 0;
        let mut fired_watches = 0;

        for (path, path_watches) in self.paths.iter() {
            assert!(self.live(path_watches.sessions()).next().is_some(), "no watch at {path}");
            assert!(
                path_watches.sessions().flatten().is_sorted_by(|one, other| one.key() < other.key()),
                "order of the watches at {path}"
            );

            for packed in self.live(path_watches.sessions()).flatten() {
                let paths = self.sessions.get(&packed.session()).map(|listed| &listed.paths);
                assert!(
                    paths.is_some_and(|listed| listed.contains(path)),
                    "session {} does not list {path}",
                    packed.session()
                );
                let ArmedWatch { set_at, fired, .. } = packed.watch();
                if let Some(FiredEvent { zxid, .. }) = fired {
                    let key = (zxid, path.clone(), packed.mode());
                    let is_known = self
                        .sessions
                        .get(&packed.session())
                        .is_some_and(|listed| listed.fired.contains(&key));
                    assert!(
                        is_known,
                        "session {} does not list the watch that fired at {path}",
                        packed.session()
                    );
                    fired_watches += 1;
                }

                assert!(
                    fired.is_none_or(|fired| fired.zxid > set_at),
                    "a watch at {path} fired before it was set"
                );
                bytes += memory_bytes(path);
                watches += 1;
            }
            for kind in [WatchKind::Persistent, WatchKind::Recursive] {
                let of_kind =
                    self.live(path_watches.sessions()).flatten().filter(|packed| packed.watch().kind == kind);
                assert_eq!(
                    of_kind.count(),
                    self.deletions.watchers_at(path, kind),
                    "{kind:?} watches at {path}"
                );
            }
            session_paths += self.live(path_watches.sessions()).count();
        }

        assert_eq!(bytes, self.bytes, "memory of watches");
        assert_eq!(
            bytes,
            self.sessions.values().map(|listed| listed.bytes).sum(),
            "memory of watches by session"
        );
        assert_eq!(watches, self.len, "count of watches");
        assert_eq!(
            watches,
            self.sessions.values().map(|listed| listed.watches).sum(),
            "count of watches by session"
        );
        assert_eq!(
            session_paths,
            self.sessions.values().map(|listed| listed.paths.len()).sum(),
            "count of watched paths by session"
        );

        let persistent: usize = self.sessions.values().map(|listed| listed.persistent).sum();
        assert_eq!(persistent, self.deletions.watcher_count(), "count of persistent watches");

        let known: usize = self.sessions.values().map(|listed| listed.fired.len()).sum();
        assert_eq!(fired_watches, known, "count of watches that have fired, by session");
        for (session, session_watches) in self.sessions.iter() {
            assert!(session_watches.watches > 0, "session {session} is listed without watches");
        }
    }
}
