//! Indexes watches by path and by connection (`docs/protocol.md`, "Watches").
//!
//! As in the protocol, there are two tables, *data* and *child*. A one-shot watch is in one of
//! them, a persistent watch in both, and a recursive watch in the data table only.
use std::sync::Arc;

use consensus::random::Hashing;
use machine::{IncrementalMap, WatchKind};
use proto::path::ancestors;

use super::path_watchers::{Modes, PathWatchers};
use crate::session::mailbox::WatcherId;

/// A kind of watch. ZooKeeper's exist watches are data watches here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// One-shot: the znode is created, changed or deleted.
    Data,
    /// One-shot: the list of children changes, or the znode is deleted.
    Child,
    /// Persistent: both of the above.
    Persistent,
    /// Persistent: the znode or any of its descendants is created, changed or deleted.
    Recursive,
}

impl From<WatchKind> for Kind {
    fn from(kind: WatchKind) -> Self {
        match kind {
            WatchKind::Data | WatchKind::Exist => Self::Data,
            WatchKind::Child => Self::Child,
            WatchKind::Persistent => Self::Persistent,
            WatchKind::Recursive => Self::Recursive,
        }
    }
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Data, Self::Child, Self::Persistent, Self::Recursive];

    /// Returns the tables that contain this kind of watch, with its mode there.
    const fn entries(self) -> &'static [(Side, Modes)] {
        match self {
            Self::Data => &[(Side::Data, Modes::ONCE)],
            Self::Child => &[(Side::Child, Modes::ONCE)],
            Self::Persistent => &[(Side::Data, Modes::PERSISTENT), (Side::Child, Modes::PERSISTENT)],
            Self::Recursive => &[(Side::Data, Modes::RECURSIVE)],
        }
    }
}

/// One of the two tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// Changes of a znode itself.
    Data,
    /// Changes of its children.
    Child,
}

#[derive(Debug, Default)]
struct PathEntry {
    data: PathWatchers,
    child: PathWatchers,
}

impl PathEntry {
    const fn side(&self, side: Side) -> &PathWatchers {
        match side {
            Side::Data => &self.data,
            Side::Child => &self.child,
        }
    }

    const fn side_mut(&mut self, side: Side) -> &mut PathWatchers {
        match side {
            Side::Data => &mut self.data,
            Side::Child => &mut self.child,
        }
    }

    fn has(&self, id: WatcherId, kind: Kind) -> bool {
        kind.entries().iter().all(|&(side, mode)| self.side(side).get(id).has(mode))
    }

    const fn is_empty(&self) -> bool {
        self.data.is_empty() && self.child.is_empty()
    }
}

/// Estimated bytes that a connection takes for a path that it watches: a slot among its paths, and
/// one among the watchers of the path.
const WATCH_BYTES: u64 = 44;

/// Estimated bytes of a watched path, however many connections watch it.
fn path_bytes(path: &str) -> u64 {
    84 + path.len() as u64
}

/// Estimates the bytes of a watch whose path no other connection watches.
pub(crate) fn unshared_bytes(path: &str) -> u64 {
    WATCH_BYTES + path_bytes(path)
}

/// The paths that one connection watches.
#[derive(Debug, Default)]
struct WatchedPaths {
    all: IncrementalMap<Arc<str>, (), Hashing>,
    /// Their [`unshared_bytes`].
    bytes: u64,
    /// The most that `bytes` has been.
    peak_bytes: u64,
    /// Whether it has ever had a persistent or recursive watch.
    is_listener: bool,
}

impl WatchedPaths {
    /// Returns by how much the estimated memory of the table grows.
    fn insert(&mut self, path: Arc<str>) -> u64 {
        let unshared = unshared_bytes(&path);
        let before = self.all.len();
        self.all.insert(path, ());
        if self.all.len() == before {
            return 0;
        }

        self.bytes += unshared;
        self.peak_bytes = self.peak_bytes.max(self.bytes);
        WATCH_BYTES
    }

    /// Returns by how much the estimated memory of the table shrinks.
    fn remove(&mut self, path: &str) -> u64 {
        if self.all.remove(path).is_none() {
            return 0;
        }
        self.bytes -= unshared_bytes(path);
        WATCH_BYTES
    }
}

/// Both tables.
///
/// Invariants:
/// * every entry has a mode, and every path in `nodes` has a watcher;
/// * a path is in `paths` of a connection exactly if the connection watches it;
/// * `recursive` counts the recursive watches, `entries` the entries of both tables, and
///   `bytes` the estimated memory of `nodes` and `paths`.
#[derive(Debug, Default)]
pub(super) struct Table {
    nodes: IncrementalMap<Arc<str>, PathEntry, Hashing>,
    paths: Vec<WatchedPaths>,
    recursive: usize,
    entries: usize,
    bytes: u64,
}

impl Table {
    /// Registers a watch. Returns whether it is new. A second registration has no effect.
    pub(super) fn add(&mut self, id: WatcherId, path: &str, kind: Kind) -> bool {
        let path = match self.nodes.get_key_value(path) {
            // The common case: clients read the same znodes with a watch again and again.
            Some((_, node)) if node.has(id, kind) => return false,
            Some((known, _)) => known.clone(),
            None => {
                self.bytes += path_bytes(path);
                path.into()
            }
        };

        let node = self.nodes.get_or_default(&path);
        let mut is_new = false;
        for &(side, mode) in kind.entries() {
            let watchers = node.side_mut(side);
            let modes = watchers.get(id);
            is_new |= !modes.has(mode);
            self.entries += usize::from(modes.is_empty());
            self.recursive += usize::from(mode == Modes::RECURSIVE && !modes.has(mode));
            watchers.set(id, modes.with(mode));
        }

        if is_new {
            self.bytes += self.paths_mut(id).insert(path);
            self.paths_mut(id).is_listener |= matches!(kind, Kind::Persistent | Kind::Recursive);
        }
        is_new
    }

    fn paths_mut(&mut self, id: WatcherId) -> &mut WatchedPaths {
        let index = id as usize;
        if self.paths.len() <= index {
            self.paths.resize_with(index + 1, WatchedPaths::default);
        }
        &mut self.paths[index]
    }

    /// Records that watches of these [`unshared_bytes`] have fired before the connection began.
    pub(super) fn add_fired(&mut self, id: WatcherId, bytes: u64) {
        self.paths_mut(id).peak_bytes += bytes;
    }

    /// Returns the most [`unshared_bytes`] that a connection has had.
    pub(super) fn peak_bytes(&self, id: WatcherId) -> u64 {
        self.paths.get(id as usize).map_or(0, |paths| paths.peak_bytes)
    }

    /// Returns whether a connection has ever had a persistent or recursive watch.
    pub(super) fn is_listener(&self, id: WatcherId) -> bool {
        self.paths.get(id as usize).is_some_and(|paths| paths.is_listener)
    }

    /// Returns all watches of a connection, in no particular order.
    pub(super) fn watches_of(&self, id: WatcherId) -> impl Iterator<Item = (&str, Kind)> {
        let paths = self.paths.get(id as usize).into_iter().flat_map(|paths| paths.all.keys());
        paths.flat_map(move |path| {
            let kinds = Kind::ALL.into_iter().filter(move |kind| self.has(id, path, *kind));
            kinds.map(move |kind| (&**path, kind))
        })
    }

    /// Returns whether this watch is registered.
    pub(super) fn has(&self, id: WatcherId, path: &str, kind: Kind) -> bool {
        self.nodes.get(path).is_some_and(|node| node.has(id, kind))
    }

    /// Removes a watch. Returns whether it was registered.
    pub(super) fn remove(&mut self, id: WatcherId, path: &str, kind: Kind) -> bool {
        let Some(node) = self.nodes.get_mut(path) else { return false };
        let mut found = false;
        for &(side, mode) in kind.entries() {
            let watchers = node.side_mut(side);
            let modes = watchers.get(id);
            if modes.has(mode) {
                found = true;
                let left = modes.without(mode);
                self.entries -= usize::from(left.is_empty());
                self.recursive -= usize::from(mode == Modes::RECURSIVE);
                watchers.set(id, left);
            }
        }

        let was_last_on_path = found && node.data.get(id).is_empty() && node.child.get(id).is_empty();
        if was_last_on_path {
            self.bytes -= self.paths[id as usize].remove(path);
            if node.is_empty() {
                self.bytes -= path_bytes(path);
                self.nodes.remove(path);
            }
        }
        found
    }

    /// Calls `fired` for every connection that watches the event at `path`, once for each matching
    /// mode and ancestor: the caller sends each event only once. Removes one-shot watches.
    pub(super) fn trigger(&mut self, side: Side, path: &str, mut fired: impl FnMut(WatcherId)) {
        if let Some(node) = self.nodes.get_mut(path) {
            let (this_side, other_side) = match side {
                Side::Data => (&mut node.data, &node.child),
                Side::Child => (&mut node.child, &node.data),
            };
            this_side.fire(|id, is_removed| {
                fired(id);
                if is_removed {
                    self.entries -= 1;
                    if other_side.get(id).is_empty() {
                        self.bytes -= self.paths[id as usize].remove(path);
                    }
                }
            });
            if node.is_empty() {
                self.bytes -= path_bytes(path);
                self.nodes.remove(path);
            }
        }

        if side == Side::Data && self.recursive > 0 {
            for ancestor in ancestors(path) {
                if let Some(node) = self.nodes.get(ancestor) {
                    node.data.fire_recursive(&mut fired);
                }
            }
        }
    }

    /// Takes the paths of a connection that is gone. The caller must pass each of them to
    /// [`Self::remove_all`].
    pub(super) fn take_paths(&mut self, id: WatcherId) -> impl Iterator<Item = Arc<str>> + use<> {
        let taken = self.paths.get_mut(id as usize).map(std::mem::take).unwrap_or_default();
        self.bytes -= taken.all.len() as u64 * WATCH_BYTES;
        taken.all.into_keys()
    }

    /// Removes all watches of a connection on this path.
    pub(super) fn remove_all(&mut self, id: WatcherId, path: &str) {
        let Some(node) = self.nodes.get_mut(path) else { return };
        for side in [&mut node.data, &mut node.child] {
            let modes = side.set(id, Modes::default());
            self.entries -= usize::from(!modes.is_empty());
            self.recursive -= usize::from(modes.has(Modes::RECURSIVE));
        }
        if node.is_empty() {
            self.bytes -= path_bytes(path);
            self.nodes.remove(path);
        }
    }

    /// Returns the number of entries in both tables. A persistent watch counts twice, as in
    /// ZooKeeper.
    pub(super) const fn len(&self) -> usize {
        self.entries
    }

    /// Returns the estimated memory of all watches.
    pub(super) const fn estimated_bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the [`unshared_bytes`] of the watches of a connection.
    pub(super) fn bytes_of(&self, id: WatcherId) -> u64 {
        self.paths.get(id as usize).map_or(0, |paths| paths.bytes)
    }

    #[cfg(test)]
    pub(super) fn assert_invariants(&self) {
        let mut entries = 0;
        let mut recursive = 0;
        let mut pairs = 0;
        for (path, node) in self.nodes.iter() {
            assert!(!node.is_empty(), "{path} has no watcher");
            let mut ids = std::collections::HashSet::<WatcherId>::new();
            for side in [&node.data, &node.child] {
                for (id, modes) in side.iter() {
                    assert!(!modes.is_empty(), "{id} watches {path} without a mode");
                    assert!(
                        self.paths[id as usize].all.contains_key(path),
                        "{path} is missing from the paths of {id}"
                    );
                    entries += 1;
                    recursive += usize::from(modes.has(Modes::RECURSIVE));
                    ids.insert(id);
                }
            }
            pairs += ids.len();
        }

        assert_eq!(pairs, self.paths.iter().map(|paths| paths.all.len()).sum::<usize>());
        let of_all = |paths: &WatchedPaths| paths.all.keys().map(|path| unshared_bytes(path)).sum::<u64>();
        assert!(self.paths.iter().all(|paths| paths.bytes == of_all(paths)));
        let watches = self.paths.iter().map(|paths| paths.all.len() as u64).sum::<u64>();
        assert_eq!(
            self.bytes,
            watches * WATCH_BYTES + self.nodes.keys().map(|path| path_bytes(path)).sum::<u64>()
        );
        assert_eq!((entries, recursive), (self.entries, self.recursive));
    }
}
