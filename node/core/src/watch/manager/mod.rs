//! Registers the watches of all connections, within their memory.
//!
//! The [`WatchManager`] owns this member's watch table, behind one lock. Each connection has a
//! [`Watcher`], its handle for that table. A change to a persistent watch also goes through the
//! connection's *mailbox*, its queue of replies, to its *reader* of the
//! [event queues](crate::events). So the change takes effect at the right place among the events.
//!
//! A *late watch* was set over an earlier connection, and is replicated only after the client has
//! reconnected. [`crate::watch`] has the overview.

mod eviction;
mod in_apply;
mod replays;
mod trigger;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use machine::{EventId, Machine, WatchKind};
use parking_lot::Mutex;
use proto::limits::SENT_EVENTS_DIVISOR;
use proto::request::{SetWatches, WatcherType};
use proto::{Id, SessionId, Text, Zxid};

use super::kinds::kinds_of;
use super::memory::WatchMemory;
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
    /// The memory of the [`SentEvents`] of all connections, which counts as that of watches.
    sent_memory: SentEventsMemory,
    memory: WatchMemory,
    metrics: Arc<Metrics>,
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
    /// The sum of [`WatcherState::list_bytes`].
    list_bytes: u64,
    /// The memory of the connections that were closed for it, until their watches are removed.
    evicted_bytes: u64,
    /// When the last one was closed.
    evicted_at: Option<tokio::time::Instant>,
    /// Up to this memory of all watches, no connection is large enough to be closed.
    searched_at_bytes: u64,
}

impl State {
    fn watcher(&mut self, id: WatcherId) -> &mut WatcherState {
        self.watchers[id as usize].as_mut().expect("it stays until its `Watcher` is dropped")
    }
}

/// A connection that watches: its mailbox, and the identities that decide which missed events it
/// may receive.
#[derive(Debug)]
struct WatcherState {
    session: SessionId,
    mailbox: Arc<Mailbox>,
    address: Text,
    identities: Arc<[Id]>,
    /// The memory that the connection keeps of the client's `setWatches` requests after a
    /// reconnect.
    list_bytes: u64,
    /// Its part of [`State::evicted_bytes`]; 0 unless it was closed for lack of memory.
    evicted_bytes: u64,
}

/// A connection's place in the watch table. Its watches are removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Watcher {
    manager: Arc<WatchManager>,
    /// The connection's index in the table.
    id: WatcherId,
    /// The first events that the connection has sent, while late watches may arrive.
    sent: SentEvents,
}

impl WatchManager {
    /// Creates an empty table.
    pub(crate) fn new(memory: WatchMemory, metrics: Arc<Metrics>) -> Self {
        let sent_memory = SentEventsMemory::new(memory.for_watches() / SENT_EVENTS_DIVISOR);
        Self { sent_memory, memory, metrics, ..Self::default() }
    }

    /// Adds a connection to the table.
    pub(crate) fn add_watcher(
        self: &Arc<Self>,
        session: SessionId,
        mailbox: Arc<Mailbox>,
        address: Text,
        identities: Arc<[Id]>,
    ) -> Watcher {
        let watcher =
            Some(WatcherState { session, mailbox, address, identities, list_bytes: 0, evicted_bytes: 0 });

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
        Watcher { manager: self.clone(), id, sent: SentEvents::default() }
    }

    /// The last transaction whose events are all in their queues and mailboxes. While the replica
    /// is locked for reading, that is its last one.
    pub(crate) fn last_zxid(&self) -> Zxid {
        Zxid::new(self.last_zxid.load(Ordering::Acquire))
    }

    /// Notes the zxid and the size of the state, whose events must all be in their queues and
    /// mailboxes. The caller holds a lock on the replica.
    pub(crate) fn follow(&self, machine: &Machine) {
        self.last_zxid.store(machine.last_zxid().get(), Ordering::Release);
        self.memory.measure(machine);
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
        self.make_room(state);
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

    /// Registers watches, and leaves only the new ones in `watches`. The caller has held the read
    /// lock on the replica since it read the watched znodes.
    pub(crate) fn register(&self, watches: &mut Vec<(Text, WatchKind)>) {
        for kind in WatchKind::ALL {
            let count = watches.iter().filter(|(_, watch_kind)| *watch_kind == kind).count();
            if count > 0 {
                self.manager.metrics.watches.armed_of(kind).inc_by(count as u64);
            }
        }

        self.edit(|edit| watches.retain(|(path, kind)| edit.add(path, *kind)));
    }

    /// Registers the watches that a reconnected client still has, and returns the new ones.
    pub(crate) fn register_all(&self, waiting: &SetWatches) -> Vec<(Text, WatchKind)> {
        let lists = WatchKind::lists(waiting).into_iter();
        let watches = lists.flat_map(|(kind, paths)| paths.iter().map(move |path| (path.clone(), kind)));
        self.edit(|edit| watches.filter(|(path, kind)| edit.add(path, *kind)).collect())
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
        self.manager.state.lock().watcher(self.id).identities = identities;
    }

    /// Begins to remember the events of this connection, or forgets them: see [`SentEvents`].
    pub(crate) fn expect_late_watches(&mut self, are_expected: bool) {
        self.sent.reset(are_expected, &self.manager.sent_memory);
    }

    /// Records an event that the connection has sent.
    pub(crate) fn record_sent(&mut self, event: EventId) {
        self.sent.record(event, &self.manager.sent_memory);
    }

    /// Returns whether the connection has sent this event, so that a late watch need not.
    pub(crate) fn has_sent(&self, event: EventId) -> bool {
        self.sent.contains(event)
    }

    fn edit<T>(&self, edit: impl FnOnce(&mut WatchEdit<'_>) -> T) -> T {
        self.manager.edit(&mut self.manager.state.lock(), self.id, edit)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.expect_late_watches(false);

        let mut state = self.manager.state.lock();
        let WatcherState { list_bytes, evicted_bytes, .. } = *state.watcher(self.id);
        state.watchers[self.id as usize] = None;
        state.list_bytes -= list_bytes;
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
                state.evicted_bytes -= evicted_bytes;
                return self.manager.make_room(&mut state);
            }
        }
    }
}

#[cfg(test)]
mod tests;
