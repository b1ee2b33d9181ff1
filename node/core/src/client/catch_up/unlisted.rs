//! Remembers the watches that a reconnected client has not listed, for `corral explain`.
//!
//! A client that sends no `setWatches` keeps its watches on the server. But some libraries, such as
//! kazoo, send no list because they have dropped their callbacks, and then discard the events. The
//! member cannot tell which is the case, so it sends each event, and marks it in its record.

use hashbrown::HashSet;
use machine::WatchKind;
use node_telemetry::recorder::connections::path_hash;
use proto::EventKind;
use proto::path::ancestors;
use runtime::random::Hashing;

use super::watch_list::normalized_kind;

/// The watches of earlier connections that the client has neither listed nor set again, each by
/// the hash of its path.
#[derive(Debug, Default)]
pub(in crate::client) struct UnlistedWatches(HashSet<(u32, WatchKind), Hashing>);

impl UnlistedWatches {
    pub(super) fn add(&mut self, path: &str, kind: WatchKind) {
        self.0.insert((path_hash(path), normalized_kind(kind)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that the client has set a watch again.
    pub(in crate::client) fn renew(&mut self, path: &str, kind: WatchKind) {
        if !self.0.is_empty() {
            self.0.remove(&(path_hash(path), normalized_kind(kind)));
        }
    }

    /// Fires the watches that report an event, and returns whether there are any. `path` is needed
    /// only for recursive watches.
    pub(in crate::client) fn fire(&mut self, event: EventKind, hash: u32, path: Option<&str>) -> bool {
        if self.0.is_empty() {
            return false;
        }

        let own = WatchKind::ALL.map(|kind| (hash, kind));
        let above = path.into_iter().flat_map(ancestors).map(|up| (path_hash(up), WatchKind::Recursive));
        let reporting = own.into_iter().chain(above).filter(|(_, kind)| kind.reports(event));
        reporting.fold(false, |has_fired, watch| {
            has_fired | if watch.1.is_one_shot() { self.0.remove(&watch) } else { self.0.contains(&watch) }
        })
    }
}

#[test]
fn one_shot_watch_marks_only_its_own_event() {
    let mut watches = UnlistedWatches::default();
    watches.add("/a", WatchKind::Exist);
    watches.add("/b", WatchKind::Recursive);

    let mut fire = |event, path| watches.fire(event, path_hash(path), Some(path));
    assert!(!fire(EventKind::ChildrenChanged, "/a"));
    assert!(fire(EventKind::Created, "/a") && !fire(EventKind::Deleted, "/a"));
    assert!(fire(EventKind::Created, "/b/c") && fire(EventKind::Deleted, "/b/c"));
}
