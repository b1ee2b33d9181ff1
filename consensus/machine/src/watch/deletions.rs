//! Keeps the deletions that have left the history, for the persistent watches that cover them.
//!
//! Each path with persistent or recursive watches has one [`DeletionLog`] for each of these kinds,
//! which all its watchers share. So the work of apply does not grow with the watchers, and a
//! deletion that nobody watches costs no memory. At the memory limit, the logs first
//! [forget](crate::old_deletions) what all their watchers have. Only if that frees too little does
//! the largest log forget deletions that a watcher still needs.
//!
//! The logs are stored and travel in snapshots, but they decide no outcome of apply. The digest
//! leaves them out, because each member has seen a different range of ZooKeeper's last deletions.

use std::collections::BinaryHeap;
use std::sync::Arc;

use proto::path::ancestors;
use proto::{EventKind, ZnodePath, Zxid};

use crate::changed_keys::ChangedKeys;
use crate::command::WatchKind;
use crate::deletion_log::{DeletionLog, DeletionScope, DeletionsRecord};
use crate::event_id::EventId;
use crate::incremental_map::IncrementalMap;
use crate::packed_events::WatchEvent;

/// The deletion logs of all watched paths.
///
/// Invariants:
/// * a path is listed exactly while a live session has a watch of that kind there;
/// * only a listed path has a log, and `bytes` is the size of all these logs.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// The number of persistent watches at each path at index 0, and of recursive ones at index 1.
    watchers: [IncrementalMap<ZnodePath, usize>; 2],
    logs: IncrementalMap<DeletionScope, DeletionLog>,
    /// The imported log does not count, because it never grows.
    bytes: usize,
    /// The chunks whose records must be written again.
    changed: ChangedKeys<(DeletionScope, u64)>,
}

impl Deletions {
    /// Estimated memory of the logs of watched paths, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The log of a scope, if it has ever had a deletion.
    pub(crate) fn log(&self, scope: &DeletionScope) -> Option<&DeletionLog> {
        self.logs.get(scope)
    }

    /// The paths and kinds of the watches that receive the deletion of `path`.
    pub(crate) fn scopes_of<'a>(&'a self, path: &'a str) -> impl Iterator<Item = DeletionScope> + 'a {
        let scope = |path, kind| {
            let (path, _) = self.watchers[index_of(kind)].get_key_value(path)?;
            Some(DeletionScope::Watched(path.clone(), kind))
        };
        let has_recursive = !self.watchers[index_of(WatchKind::Recursive)].is_empty();
        let roots = std::iter::once(path).chain(ancestors(path)).take_while(move |_| has_recursive);
        let recursive = roots.filter_map(move |root| scope(root, WatchKind::Recursive));
        scope(path, WatchKind::Persistent).into_iter().chain(recursive)
    }

    /// Appends a deletion to the log of a watched path.
    pub(crate) fn push(&mut self, scope: &DeletionScope, deletion: WatchEvent<'_>) {
        let log = self.logs.get_or_default(scope);
        let before = log.bytes();
        log.push(deletion);

        self.bytes = self.bytes + log.bytes() - before;
        self.changed.insert((scope.clone(), log.numbers().end - 1));
    }

    /// Records that the deletions up to `zxid` were dropped before there were logs.
    pub(crate) fn begin_after(&mut self, zxid: Zxid) {
        let scope = DeletionScope::Imported;
        let follows = EventId { zxid, ordinal: 0, kind: EventKind::Deleted };
        let record = DeletionsRecord { scope: scope.clone(), number: 0, follows, deletions: Arc::default() };
        if zxid > Zxid::ZERO && self.log(&scope).is_none() && self.restore(&record) {
            self.changed.insert((scope, 0));
        }
    }

    /// The paths and kinds of the watches whose logs have deletions.
    pub(crate) fn watches_with_deletions(&self) -> impl Iterator<Item = (&ZnodePath, WatchKind)> {
        self.logs.iter().filter_map(|(scope, log)| match scope {
            DeletionScope::Watched(path, kind) if log.len() > 0 => Some((path, *kind)),
            _ => None,
        })
    }

    /// Forgets the deletions of a watched path up to `zxid`.
    pub(crate) fn forget_until(&mut self, scope: &DeletionScope, zxid: Zxid) {
        self.shorten(scope, |log| log.forget_until(zxid));
    }

    /// Forgets the oldest deletions of the largest logs, until all fit into `bytes_max`.
    pub(crate) fn shrink_to(&mut self, bytes_max: usize) {
        if self.bytes <= bytes_max {
            return;
        }

        let size = |log: &DeletionLog| (log.bytes() >> 10, log.len());
        let watched = self.logs.iter().filter(|(scope, _)| **scope != DeletionScope::Imported);
        let mut by_size = BinaryHeap::from_iter(watched.map(|(scope, log)| (size(log), scope.clone())));
        while self.bytes > bytes_max
            && let Some((_, largest)) = by_size.pop()
        {
            let rest = self.shorten(&largest, DeletionLog::forget_oldest);
            by_size.push((size(rest), largest));
        }
    }

    /// Lets `forget` remove the oldest deletions of a log, and returns that log.
    fn shorten(&mut self, scope: &DeletionScope, forget: impl FnOnce(&mut DeletionLog)) -> &DeletionLog {
        let log = self.logs.get_or_default(scope);
        let (first_chunk, len, bytes) = (log.numbers().start, log.len(), log.bytes());
        forget(log);

        self.bytes = self.bytes + log.bytes() - bytes;
        if log.len() < len {
            // The chunk that is now the first may be new, or shorter.
            (first_chunk..=log.numbers().start)
                .for_each(|number| self.changed.insert((scope.clone(), number)));
        }
        log
    }

    /// Counts a new persistent or recursive watch.
    pub(super) fn add_watcher(&mut self, path: &ZnodePath, kind: WatchKind) {
        *self.watchers[index_of(kind)].get_or_default(path) += 1;
    }

    /// Counts one watch less, and drops its log with the last one.
    pub(super) fn remove_watcher(&mut self, path: &ZnodePath, kind: WatchKind) {
        let watchers = &mut self.watchers[index_of(kind)];
        let count = watchers.get_or_default(path);
        *count -= 1;
        if *count > 0 {
            return;
        }

        watchers.remove(path);
        let scope = DeletionScope::Watched(path.clone(), kind);
        if let Some(log) = self.logs.remove(&scope) {
            self.bytes -= log.bytes();
            log.numbers().for_each(|number| self.changed.insert((scope.clone(), number)));
        }
    }

    /// The number of watches of this kind at a path.
    pub(super) fn watchers_at(&self, path: &str, kind: WatchKind) -> usize {
        self.watchers[index_of(kind)].get(path).copied().unwrap_or(0)
    }

    /// The number of persistent and recursive watches.
    pub(super) fn watcher_count(&self) -> usize {
        self.watchers.iter().flat_map(IncrementalMap::values).sum()
    }

    /// Takes all logs out, so that the caller can free their memory.
    pub(crate) fn discard_logs(&mut self) -> impl Sized + Send + use<> {
        self.bytes = 0;
        std::mem::take(&mut self.logs)
    }

    /// The chunks of all logs. Those of each log are in order.
    pub(crate) fn records(&self) -> impl Iterator<Item = DeletionsRecord> {
        self.logs.iter().flat_map(|(scope, log)| log.records(scope.clone()))
    }

    /// The chunks that were added, changed or removed since the last call; not sorted.
    pub(crate) fn take_changed(&mut self) -> Vec<(DeletionScope, u64)> {
        self.changed.take()
    }

    /// Adds the next chunk of a log. Returns `false` if it is out of order, or has no watcher.
    #[must_use]
    pub(crate) fn restore(&mut self, record: &DeletionsRecord) -> bool {
        let DeletionScope::Watched(path, kind) = &record.scope else {
            return self.logs.get_or_default(&record.scope).restore(record);
        };
        if kind.is_one_shot() || self.watchers_at(path, *kind) == 0 {
            return false;
        }

        let log = self.logs.get_or_default(&record.scope);
        let before = log.bytes();
        let is_next = log.restore(record);
        self.bytes += log.bytes() - before;
        is_next
    }
}

fn index_of(kind: WatchKind) -> usize {
    usize::from(kind == WatchKind::Recursive)
}
