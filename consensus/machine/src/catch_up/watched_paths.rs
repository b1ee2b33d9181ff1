//! Finds the persistent and recursive watches that an event concerns.

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use proto::path::{ancestors, is_within};
use proto::{EventKind, ZnodePath, Zxid};

/// Up to this many recursive watches, comparing each is faster than hashing all ancestors.
const COMPARED_ROOTS_MAX: usize = 4;

/// Watched paths, each with the zxid after which its events count.
pub(super) type PathsSince = HashMap<ZnodePath, Zxid, RandomState>;

/// Persistent and recursive watches.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct WatchedPaths {
    /// Each receives the events of its znode, including changes to the list of children.
    pub(super) persistent: PathsSince,
    /// Each receives the creations, data changes and deletions in its subtree.
    pub(super) recursive: PathsSince,
}

impl WatchedPaths {
    /// All watches, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&ZnodePath, Zxid)> {
        self.persistent.iter().chain(&self.recursive).map(|(path, since)| (path, *since))
    }

    /// Whether one of the watches receives this event.
    pub(super) fn covers(&self, zxid: Zxid, kind: EventKind, path: &str) -> bool {
        self.persistent.get(path).is_some_and(|since| *since < zxid)
            || (kind != EventKind::ChildrenChanged && self.covers_recursively(zxid, path))
    }

    /// Whether a recursive watch receives a change of this znode.
    pub(super) fn covers_recursively(&self, zxid: Zxid, path: &str) -> bool {
        if self.recursive.len() <= COMPARED_ROOTS_MAX {
            return self.recursive.iter().any(|(root, since)| *since < zxid && is_within(path, root));
        }
        let mut roots = std::iter::once(path).chain(ancestors(path));
        roots.any(|root| self.recursive.get(root).is_some_and(|since| *since < zxid))
    }
}

/// Adds a watch. Of two at one path, the older zxid counts.
pub(super) fn add_since(paths: &mut PathsSince, path: ZnodePath, since: Zxid) {
    paths.entry(path).and_modify(|known| *known = since.min(*known)).or_insert(since);
}
