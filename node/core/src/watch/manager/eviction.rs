//! Keeps the watches and their queued events within their [memory](crate::watch::WatchMemory).
//!
//! A read is never refused because it sets a watch. Curator's `TreeCache` and kazoo's
//! `DataWatch` ignore such an error, and stay incomplete without a sign. So if the memory runs out:
//!
//! 1. The event queues get less, down to a minimum.
//! 2. The connection with the most watches is closed. It keeps its session, and every library
//!    reports the disconnect and reloads. A connection with less than
//!    [`CONNECTION_WATCH_BYTES_MIN`] is never closed, so the client of a lock can always wait.

use std::sync::Arc;

use machine::WatchKind;
use proto::limits::{CONNECTION_WATCH_BYTES_MIN, WATCH_EVICTION_REPORTED};
use tokio::time::Instant;

use super::{State, WatchManager, Watcher};
use crate::session::mailbox::CloseReason;

/// Keeps the memory for a second state free, until it is dropped.
struct SnapshotReservation(Arc<WatchManager>);

impl WatchManager {
    /// Returns whether a watcher was recently disconnected for lack of memory.
    pub fn has_evicted_recently(&self) -> bool {
        self.state.lock().evicted_at.is_some_and(|at| at.elapsed() < WATCH_EVICTION_REPORTED)
    }

    /// Makes room for a snapshot that begins to arrive, until the result is dropped.
    pub(crate) fn reserve_for_snapshot(self: &Arc<Self>) -> impl Send + use<> {
        self.memory.set_snapshot_arriving(true);
        self.make_room(&mut self.state.lock());
        SnapshotReservation(self.clone())
    }

    /// Divides the memory anew, after the watches or the data have changed.
    pub(super) fn make_room(&self, state: &mut State) {
        let bytes = self.used_bytes(state);
        self.queues.set_limit(self.memory.for_events(bytes));

        // A search that has found no connection to close is repeated only if one may have grown.
        let bytes_max = self.memory.for_watches();
        state.searched_at_bytes = state.searched_at_bytes.min(bytes + CONNECTION_WATCH_BYTES_MIN);
        while bytes.saturating_sub(state.evicted_bytes) > bytes_max.max(state.searched_at_bytes) {
            if !self.evict_largest(state) {
                state.searched_at_bytes = bytes + CONNECTION_WATCH_BYTES_MIN;
            }
        }
    }

    fn used_bytes(&self, state: &State) -> u64 {
        state.table.estimated_bytes() + state.list_bytes + self.sent_memory.bytes()
    }

    /// Closes the connection with the most watches. Returns `false` if all have very few.
    fn evict_largest(&self, state: &mut State) -> bool {
        let State { table, watchers, .. } = state;
        let candidates = (0..).zip(watchers).filter_map(|(id, watcher)| {
            let watcher = watcher.as_mut().filter(|watcher| watcher.evicted_bytes == 0)?;
            Some((table.bytes_of(id) + watcher.list_bytes, watcher))
        });
        let largest = candidates.max_by_key(|(bytes, _)| *bytes);
        let Some((bytes, watcher)) = largest.filter(|(bytes, _)| *bytes > CONNECTION_WATCH_BYTES_MIN) else {
            return false;
        };

        watcher.mailbox.close(CloseReason::WatchLimit);
        watcher.evicted_bytes = bytes;
        state.evicted_bytes += bytes;
        state.evicted_at = Some(Instant::now());
        self.metrics.watches.refused.inc();
        true
    }
}

impl Watcher {
    /// Counts the `bytes` that the connection keeps of a reconnected client's lists of watches.
    pub(crate) fn set_list_bytes(&self, bytes: u64) {
        let state = &mut *self.manager.state.lock();
        let before = std::mem::replace(&mut state.watcher(self.id).list_bytes, bytes);
        state.list_bytes = state.list_bytes + bytes - before;
        self.manager.make_room(state);
    }

    /// Returns whether the watches of this member can take these further bytes.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.manager.used_bytes(&self.manager.state.lock()) + bytes as u64
            <= self.manager.memory.for_watches()
    }

    /// Returns whether the replicated table has room for more one-shot watches of this connection.
    pub(crate) fn may_replicate(&self) -> bool {
        self.manager.memory.may_replicate(self.manager.state.lock().table.bytes_of(self.id))
    }

    /// Returns whether it has room for this persistent watch. One that the connection has needs
    /// none, and Curator's caches add theirs again after each reconnect.
    pub(crate) fn may_add_persistent(&self, path: &str, kind: WatchKind) -> bool {
        let table = &self.manager.state.lock().table;
        self.manager.memory.may_add_persistent(table.bytes_of(self.id))
            || table.has(self.id, path, kind.into())
    }
}

impl Drop for SnapshotReservation {
    fn drop(&mut self) {
        self.0.memory.set_snapshot_arriving(false);
    }
}
