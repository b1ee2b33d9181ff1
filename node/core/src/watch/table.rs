//! Indexes watches by path and by connection (`proto/protocol.md`, "Watches").
//!
//! A change fires the one-shot watches here. Persistent watches are only listed: their events pass
//! through the [queues](crate::events).
use std::sync::Arc;

use machine::{IncrementalMap, WatchKind};
use runtime::random::Hashing;

use crate::events::WatcherSet;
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
}

/// The connections that watch one path.
#[derive(Debug, Default)]
struct PathEntry {
    /// Those with a data watch or an exist watch.
    data: WatcherSet,
    /// Those with a child watch.
    child: WatcherSet,
    /// Those with a persistent watch, and those with a recursive one. Few paths have any.
    persistent: Option<Box<[WatcherSet; 2]>>,
}

impl PathEntry {
    fn watchers(&self, kind: Kind) -> Option<&WatcherSet> {
        match kind {
            Kind::Data => Some(&self.data),
            Kind::Child => Some(&self.child),
            Kind::Persistent => Some(&self.persistent.as_ref()?[0]),
            Kind::Recursive => Some(&self.persistent.as_ref()?[1]),
        }
    }

    fn watchers_mut(&mut self, kind: Kind) -> &mut WatcherSet {
        match kind {
            Kind::Data => &mut self.data,
            Kind::Child => &mut self.child,
            Kind::Persistent => &mut self.persistent.get_or_insert_default()[0],
            Kind::Recursive => &mut self.persistent.get_or_insert_default()[1],
        }
    }

    fn has(&self, id: WatcherId, kind: Kind) -> bool {
        self.watchers(kind).is_some_and(|watchers| watchers.contains(id))
    }

    /// In how many of ZooKeeper's two tables, for data and for children, the connection would be.
    fn entries_of(&self, id: WatcherId) -> usize {
        if self.has(id, Kind::Persistent) {
            return 2;
        }
        usize::from(self.has(id, Kind::Data) || self.has(id, Kind::Recursive))
            + usize::from(self.has(id, Kind::Child))
    }

    /// The estimated memory that its persistent watches take outside the table.
    fn queue_bytes(&self) -> u64 {
        let queues = self.persistent.iter().flat_map(|sets| sets.iter()).filter(|set| !set.is_empty());
        queues.map(|set| QUEUE_BYTES + set.len() as u64 * SUBSCRIPTION_BYTES).sum()
    }

    fn is_empty(&self) -> bool {
        Kind::ALL.into_iter().filter_map(|kind| self.watchers(kind)).all(WatcherSet::is_empty)
    }
}

/// Estimated bytes that a connection takes for a path that it watches: a slot among its paths, and
/// one among the watchers of the path.
const WATCH_BYTES: u64 = 44;

/// Estimated bytes of an empty event queue.
const QUEUE_BYTES: u64 = 160;

/// Estimated further bytes of a persistent watch, in the reader of its connection.
const SUBSCRIPTION_BYTES: u64 = 72;

/// Estimated bytes of a watched path, however many connections watch it.
fn path_bytes(path: &str) -> u64 {
    84 + path.len() as u64
}

/// Estimates the bytes of a watch whose path no other connection watches.
fn unshared_bytes(path: &str) -> u64 {
    WATCH_BYTES + path_bytes(path)
}

/// The paths that one connection watches.
#[derive(Debug, Default)]
struct WatchedPaths {
    /// The paths, as a set.
    all: IncrementalMap<Arc<str>, (), Hashing>,
    /// Their [`unshared_bytes`].
    bytes: u64,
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

/// The watches of all connections.
///
/// Invariants:
/// * every path in `nodes` has a watcher;
/// * a path is in `paths` of a connection exactly if the connection watches it;
/// * `entries` and `bytes` are the totals over both indexes.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// The index by path: the connections that watch each path.
    nodes: IncrementalMap<Arc<str>, PathEntry, Hashing>,
    /// The index by connection: the paths that each [`WatcherId`] watches.
    paths: Vec<WatchedPaths>,
    /// The number of watches, as ZooKeeper counts them.
    entries: usize,
    /// The estimated memory of all watches.
    bytes: u64,
}

impl Table {
    /// Registers a watch, and returns the table's copy of its path. A second registration has no
    /// effect, and returns `None`.
    pub(super) fn add(&mut self, id: WatcherId, path: &str, kind: Kind) -> Option<Arc<str>> {
        let path = match self.nodes.get_key_value(path) {
            // The common case: clients read the same znodes with a watch again and again.
            Some((_, node)) if node.has(id, kind) => return None,
            Some((known, _)) => known.clone(),
            None => {
                self.bytes += path_bytes(path);
                path.into()
            }
        };

        let node = self.nodes.get_or_default(&path);
        self.entries -= node.entries_of(id);
        self.bytes -= node.queue_bytes();
        node.watchers_mut(kind).insert(id);
        self.entries += node.entries_of(id);
        self.bytes += node.queue_bytes();

        self.bytes += self.paths_mut(id).insert(path.clone());
        Some(path)
    }

    fn paths_mut(&mut self, id: WatcherId) -> &mut WatchedPaths {
        let index = id as usize;
        if self.paths.len() <= index {
            self.paths.resize_with(index + 1, WatchedPaths::default);
        }
        &mut self.paths[index]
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
        let is_registered = self.has(id, path, kind);
        if is_registered && self.remove_kinds(id, path, &[kind]) == 0 {
            self.bytes -= self.paths[id as usize].remove(path);
        }
        is_registered
    }

    /// Removes watches from `nodes`. Returns the entries that the connection has left at the path.
    fn remove_kinds(&mut self, id: WatcherId, path: &str, kinds: &[Kind]) -> usize {
        let Some(node) = self.nodes.get_mut(path) else { return 0 };
        self.entries -= node.entries_of(id);
        self.bytes -= node.queue_bytes();
        for &kind in kinds {
            if node.has(id, kind) {
                node.watchers_mut(kind).remove(id);
            }
        }
        let left = node.entries_of(id);
        self.entries += left;
        self.bytes += node.queue_bytes();

        if node.is_empty() {
            self.bytes -= path_bytes(path);
            self.nodes.remove(path);
        }
        left
    }

    /// Removes the one-shot watches of this kind at `path`, and returns their connections.
    pub(super) fn fire(&mut self, path: &str, kind: Kind) -> WatcherSet {
        let Some(node) = self.nodes.get_mut(path) else { return WatcherSet::None };
        let fired = std::mem::take(node.watchers_mut(kind));

        for id in fired.iter() {
            // ZooKeeper's count includes a connection once for each of its two tables. A persistent
            // watch keeps it in both, and a recursive one in the table for data.
            let is_still_in_table =
                node.has(id, Kind::Persistent) || (kind == Kind::Data && node.has(id, Kind::Recursive));
            self.entries -= usize::from(!is_still_in_table);
            if node.entries_of(id) == 0 {
                self.bytes -= self.paths[id as usize].remove(path);
            }
        }

        if node.is_empty() {
            self.bytes -= path_bytes(path);
            self.nodes.remove(path);
        }
        fired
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
        self.remove_kinds(id, path, &Kind::ALL);
    }

    /// Returns the number of watches. A persistent watch counts twice, as in ZooKeeper.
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
        let mut pairs = 0;
        let mut node_bytes = 0;
        for (path, node) in self.nodes.iter() {
            assert!(!node.is_empty(), "{path} has no watcher");
            let sets = Kind::ALL.into_iter().filter_map(|kind| node.watchers(kind));
            for id in sets.flat_map(WatcherSet::iter).collect::<std::collections::HashSet<_>>() {
                let is_listed = self.paths[id as usize].all.contains_key(path);
                assert!(is_listed, "{path} is missing from the paths of {id}");
                entries += node.entries_of(id);
                pairs += 1;
            }
            node_bytes += path_bytes(path) + node.queue_bytes();
        }

        assert_eq!(pairs, self.paths.iter().map(|paths| paths.all.len()).sum::<usize>());
        let of_all = |paths: &WatchedPaths| paths.all.keys().map(|path| unshared_bytes(path)).sum::<u64>();
        assert!(self.paths.iter().all(|paths| paths.bytes == of_all(paths)));
        let watches = self.paths.iter().map(|paths| paths.all.len() as u64).sum::<u64>();
        assert_eq!(self.bytes, watches * WATCH_BYTES + node_bytes);
        assert_eq!(entries, self.entries);
    }
}
