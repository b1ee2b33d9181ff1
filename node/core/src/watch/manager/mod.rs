//! Registers the watches of all connections, within their memory limit.
//!
//! The [`WatchManager`] owns this member's watch table, behind one lock. Each connection has a
//! [`Watcher`], its handle for that table. A change to a persistent watch also goes through the
//! connection's *mailbox*, its queue of replies, to its *reader* of the
//! [event queues](crate::events). So the change takes effect at the right place among the events.
//!
//! A *late watch* was set over an earlier connection, and is replicated only after the client has
//! reconnected. [`crate::watch`] has the overview.

mod in_apply;
mod memory_limit;
mod replays;
mod trigger;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use machine::{EventId, ImportedDeletions, WatchKind};
use parking_lot::Mutex;
use proto::limits::{CLIENT_WATCHES_DIVISOR, SENT_EVENTS_DIVISOR};
use proto::request::{SetWatches, WatcherType};
use proto::{Id, SessionId, Text, Zxid};

use super::kinds::kinds_of;
use super::sent_events::{SentEvents, SentEventsMemory};
use super::table::Table;
use crate::events::{EventQueues, ReaderUpdate, WatchedPath};
use crate::session::mailbox::{Delivery, Mailbox, WatcherId};
use node_telemetry::metrics::Metrics;

/// Watches that are removed under one lock when a connection closes. A client with a million
/// watches must not delay the apply of writes.
const PATHS_REMOVED_PER_LOCK: usize = 1_024;

/// All watches of this member's clients.
#[derive(Debug, Default)]
pub struct WatchManager {
    /// The watch table and its connections.
    state: Mutex<State>,
    /// The events of the persistent watches.
    pub(crate) queues: Arc<EventQueues>,
    /// See [`Self::last_zxid`].
    last_zxid: AtomicU64,
    /// The memory of the [`SentEvents`] of all connections, which counts against `bytes_max`.
    sent_memory: SentEventsMemory,
    /// The memory limit for all watches, in bytes.
    bytes_max: Option<u64>,
    metrics: Arc<Metrics>,
    /// ZooKeeper's last deletions, for the watchers that reconnect after a migration.
    imported: Arc<ImportedDeletions>,
}

/// The part of the [`WatchManager`] that its lock protects.
#[derive(Debug, Default)]
struct State {
    /// The watches, by path and by connection.
    table: Table,
    /// The connections, indexed by [`WatcherId`]; `None` for one that has closed.
    watchers: Vec<Option<WatcherState>>,
    /// The ids of closed connections whose watches are all removed, for reuse.
    free_ids: Vec<WatcherId>,
    /// The sum of [`Watcher::list_bytes`].
    list_bytes: u64,
    /// When the memory limit last rejected a watch.
    rejected_at: Option<tokio::time::Instant>,
}

/// A connection that watches: its mailbox, and the identities that decide which missed events it
/// may receive.
#[derive(Debug)]
struct WatcherState {
    session: SessionId,
    mailbox: Arc<Mailbox>,
    address: Text,
    identities: Arc<[Id]>,
}

/// A connection's place in the watch table. Its watches are removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Watcher {
    manager: Arc<WatchManager>,
    /// The connection's index in the table.
    id: WatcherId,
    /// The memory that the connection keeps of the client's `setWatches` requests after a
    /// reconnect, beyond the size of its watches.
    list_bytes: u64,
    /// The first events that the connection has sent, while late watches may arrive.
    sent: SentEvents,
}

impl WatchManager {
    /// Creates an empty table. Its memory limit is a fixed share of the limit for the replicated
    /// state.
    pub fn new(
        state_bytes_max: Option<u64>,
        queue_bytes_max: usize,
        metrics: Arc<Metrics>,
        imported: ImportedDeletions,
    ) -> Self {
        let bytes_max = state_bytes_max.map(|max| max / CLIENT_WATCHES_DIVISOR);
        Self {
            state: Mutex::default(),
            queues: Arc::new(EventQueues::new(queue_bytes_max)),
            last_zxid: AtomicU64::new(0),
            sent_memory: SentEventsMemory::new(bytes_max.unwrap_or(u64::MAX) / SENT_EVENTS_DIVISOR),
            bytes_max,
            metrics,
            imported: Arc::new(imported),
        }
    }

    /// Adds a connection to the table.
    pub(crate) fn add_watcher(
        self: &Arc<Self>,
        session: SessionId,
        mailbox: Arc<Mailbox>,
        address: Text,
        identities: Arc<[Id]>,
    ) -> Watcher {
        let watcher = Some(WatcherState { session, mailbox, address, identities });

        let mut state = self.state.lock();
        let id = match state.free_ids.pop() {
            Some(id) => {
                state.watchers[id as usize] = watcher;
                id
            }
            None => {
                state.watchers.push(watcher);
                // A process cannot have as many connections as a `u32` can count.
                u32::try_from(state.watchers.len() - 1).unwrap_or(u32::MAX)
            }
        };
        Watcher { manager: self.clone(), id, list_bytes: 0, sent: SentEvents::default() }
    }

    /// The last transaction whose events are all in their queues and mailboxes. While the replica
    /// is locked for reading, that is its last one.
    pub(crate) fn last_zxid(&self) -> Zxid {
        Zxid::new(self.last_zxid.load(Ordering::Acquire))
    }

    /// Sets [`Self::last_zxid`]. The caller holds a lock on the replica.
    pub(crate) fn set_last_zxid(&self, zxid: Zxid) {
        self.last_zxid.store(zxid.get(), Ordering::Release);
    }

    /// Returns the number of watches, which is ZooKeeper's `zk_watch_count`.
    pub fn len(&self) -> usize {
        self.state.lock().table.len()
    }
}

/// Changes the watches of one connection, and tells its reader about the persistent ones. The
/// caller holds a lock on the replica.
struct WatchEdit<'a> {
    manager: &'a WatchManager,
    state: &'a mut State,
    /// The connection whose watches change.
    id: WatcherId,
    /// The changes to persistent watches. They enter the mailbox together, after the edit.
    updates: Vec<ReaderUpdate>,
}

impl WatchManager {
    fn edit<T>(&self, state: &mut State, id: WatcherId, edit: impl FnOnce(&mut WatchEdit<'_>) -> T) -> T {
        let mut watches = WatchEdit { manager: self, state, id, updates: Vec::new() };
        let result = edit(&mut watches);

        let WatchEdit { state, updates, .. } = watches;
        if !updates.is_empty()
            && let Some(watcher) = &state.watchers[id as usize]
        {
            watcher.mailbox.push(Delivery::ReaderUpdates(self.last_zxid(), updates));
        }
        result
    }
}

impl WatchEdit<'_> {
    /// Adds a watch. Returns whether it is new.
    fn add(&mut self, path: &str, kind: WatchKind) -> bool {
        let Some(path) = self.state.table.add(self.id, path, kind.into()) else { return false };
        if !kind.is_one_shot() {
            let watched = WatchedPath { path, is_recursive: kind == WatchKind::Recursive };
            self.updates.push(ReaderUpdate::Subscribe(self.manager.queues.subscribe(watched)));
        }
        true
    }

    /// Removes a watch. Returns whether the connection had it.
    fn remove(&mut self, path: &str, kind: WatchKind) -> bool {
        let is_removed = self.state.table.remove(self.id, path, kind.into());
        if is_removed && !kind.is_one_shot() {
            let watched = WatchedPath { path: path.into(), is_recursive: kind == WatchKind::Recursive };
            self.updates.push(ReaderUpdate::Unsubscribe(watched));
        }
        is_removed
    }
}

impl Watcher {
    /// Returns the id for [`WatchManager::in_apply`].
    pub(crate) const fn id(&self) -> WatcherId {
        self.id
    }

    /// Registers watches, and leaves only the new ones in `watches`. Returns whether the memory
    /// limit allows more. The caller has held the read lock on the replica since it read the
    /// watched znodes.
    pub(crate) fn register(&self, watches: &mut Vec<(Text, WatchKind)>) -> bool {
        for kind in WatchKind::ALL {
            let count = watches.iter().filter(|(_, watch_kind)| *watch_kind == kind).count();
            if count > 0 {
                self.manager.metrics.watches.armed_of(kind).inc_by(count as u64);
            }
        }

        let mut state = self.manager.state.lock();
        self.manager.edit(&mut state, self.id, |edit| watches.retain(|(path, kind)| edit.add(path, *kind)));
        self.manager.has_room(&state, self.id)
    }

    /// Registers the watches that a reconnected client still has. Calls `new` for each one that was
    /// not registered.
    pub(crate) fn register_all(&self, waiting: &SetWatches, mut new: impl FnMut(&str, WatchKind)) {
        self.edit(|watches| {
            for (kind, paths) in WatchKind::lists(waiting) {
                for path in paths {
                    let is_new = watches.add(path, kind);
                    if is_new {
                        new(path, kind);
                    }
                }
            }
        });
    }

    /// Returns which of the requested kinds of watch this connection has on exactly this path.
    /// Removes them if `remove` is set.
    pub(crate) fn find(&self, path: &str, watcher_type: WatcherType, remove: bool) -> Vec<WatchKind> {
        let mut found = kinds_of(watcher_type).to_vec();
        if remove {
            self.edit(|watches| found.retain(|&kind| watches.remove(path, kind)));
        } else {
            let state = self.manager.state.lock();
            found.retain(|&kind| state.table.has(self.id, path, kind.into()));
        }
        found
    }

    /// Removes a watch. Returns whether this connection had it.
    pub(crate) fn remove(&self, path: &str, kind: WatchKind) -> bool {
        self.edit(|watches| watches.remove(path, kind))
    }

    /// Updates the identities that a search for missed events uses.
    pub(crate) fn set_identities(&self, identities: Arc<[Id]>) {
        self.with_state(|watcher| watcher.identities = identities);
    }

    /// Begins to remember the events of this connection, or forgets them: see [`SentEvents`].
    pub(crate) fn expect_late_watches(&mut self, are_expected: bool) {
        self.sent.reset(are_expected, &self.manager.sent_memory);
    }

    /// Records an event that the connection has sent.
    pub(crate) fn record_sent(&mut self, event: EventId) {
        self.sent.record(event, &self.manager.sent_memory);
    }

    /// Returns the events that a late watch need not send again.
    pub(crate) fn sent_events(&self) -> Vec<EventId> {
        self.sent.to_vec()
    }

    fn edit<T>(&self, edit: impl FnOnce(&mut WatchEdit<'_>) -> T) -> T {
        self.manager.edit(&mut self.manager.state.lock(), self.id, edit)
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut WatcherState) -> T) -> T {
        let mut state = self.manager.state.lock();
        access(state.watchers[self.id as usize].as_mut().expect("it stays until the drop"))
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.expect_late_watches(false);

        let mut state = self.manager.state.lock();
        state.watchers[self.id as usize] = None;
        state.list_bytes -= self.list_bytes;
        let mut paths = state.table.take_paths(self.id);
        drop(state);

        loop {
            let mut state = self.manager.state.lock();
            let mut removed = 0;
            for path in paths.by_ref().take(PATHS_REMOVED_PER_LOCK) {
                state.table.remove_all(self.id, &path);
                removed += 1;
            }

            // The id is reused only after all of its entries are gone.
            if removed < PATHS_REMOVED_PER_LOCK {
                state.free_ids.push(self.id);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
