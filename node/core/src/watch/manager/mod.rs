//! Registers watches, and sends events to the connections that watch a changed path.
mod in_apply;
mod memory_limit;
mod replays;

use std::sync::{Arc, Weak};

use bytes::BytesMut;
use machine::{
    AclCheckCache, Change, ChangeKind, EventId, Identities, ImportedDeletions, ReplayScope, WatchKind,
    is_readable,
};
use parking_lot::Mutex;
use proto::limits::{CLIENT_WATCHES_DIVISOR, SENT_EVENTS_DIVISOR};
use proto::request::{SetWatches, WatcherType};
use proto::{Acl, ArcSlice, EventKind, Id, Permissions, SessionId, Text, Zxid, jute};

use super::kinds::kinds_of;
use super::sent_events::{SentEvents, SentEventsMemory};
use super::table::{Side, Table};
use crate::budget::Pool;
use crate::metrics::Metrics;
use crate::recorder::Recorder;
use crate::recorder::connections::{NoticeKind, path_hash};
use crate::session::event_block::EventBlocks;
use crate::session::mailbox::{Mailbox, WatcherId};

/// Watches that are removed under one lock when a connection closes. A client with a million
/// watches must not delay the apply of writes.
const PATHS_REMOVED_PER_LOCK: usize = 1_024;

/// All watches of this member's clients.
#[derive(Debug, Default)]
pub struct WatchManager {
    state: Mutex<State>,
    /// The memory limit for them, in bytes.
    bytes_max: Option<u64>,
    metrics: Arc<Metrics>,
    imported: Arc<ImportedDeletions>,
}

#[derive(Debug, Default)]
struct State {
    table: Table,
    blocks: EventBlocks,
    watchers: Vec<Option<WatcherState>>,
    free_ids: Vec<WatcherId>,
    sent_memory: SentEventsMemory,
    /// The sum of [`Watcher::list_bytes`].
    list_bytes: u64,
    /// When the memory limit last rejected a watch.
    rejected_at: Option<tokio::time::Instant>,
    /// The number of the present trigger. A watcher that carries it has received the event.
    trigger_number: u64,
    recorder: Arc<Recorder>,
}

/// The number of events that one change has caused.
#[derive(Clone, Copy)]
struct EventCounts {
    /// For the watchers of the znode itself.
    own: u64,
    /// For the watchers of its parent's children.
    children: u64,
}

/// Cached permission checks of one transaction: for each watcher, or for all of them.
type PermissionCache = AclCheckCache<Option<WatcherId>>;

/// A connection that watches: its mailbox, and the identities that decide which events it may
/// receive.
#[derive(Debug)]
struct WatcherState {
    session: SessionId,
    mailbox: Arc<Mailbox>,
    address: Text,
    identities: Arc<[Id]>,
    last_trigger: u64,
    sent: SentEvents,
    /// The watches whose missed events are on their way. They are all in the table, and the
    /// identities are still those of the replay.
    replaying: Weak<ReplayScope>,
}

/// A connection's place in the watch table. Its watches are removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Watcher {
    manager: Arc<WatchManager>,
    id: WatcherId,
    /// What a catch-up keeps of the client's lists, beyond the size of its watches.
    list_bytes: u64,
}

impl WatchManager {
    /// Creates an empty table. Its memory limit is a fixed share of the limit for the replicated
    /// state.
    pub fn new(
        state_bytes_max: Option<u64>,
        events: Arc<Pool>,
        metrics: Arc<Metrics>,
        recorder: Arc<Recorder>,
        imported: ImportedDeletions,
    ) -> Self {
        let bytes_max = state_bytes_max.map(|max| max / CLIENT_WATCHES_DIVISOR);
        let sent_memory =
            SentEventsMemory { bytes: 0, bytes_max: bytes_max.unwrap_or(u64::MAX) / SENT_EVENTS_DIVISOR };
        let blocks = EventBlocks::new(events);
        Self {
            state: Mutex::new(State { blocks, sent_memory, recorder, ..State::default() }),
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
        let watcher = Some(WatcherState {
            session,
            mailbox,
            address,
            identities,
            last_trigger: 0,
            sent: SentEvents::default(),
            replaying: Weak::new(),
        });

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
        Watcher { manager: self.clone(), id, list_bytes: 0 }
    }

    /// Sends the events of these changes to all watchers, in order. The caller holds the write lock
    /// on the replica, and has not delivered the reply to the write yet.
    pub fn trigger(&self, zxid: Zxid, changes: &[Change]) {
        if changes.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        if state.table.len() == 0 {
            return;
        }

        let mut all = 0;
        let mut acl_checks = AclCheckCache::default();
        for (ordinal, change) in (0..).zip(changes) {
            let fired = state.trigger_change(zxid, ordinal, change, &mut acl_checks);
            all += fired.own + fired.children;
            self.count_fired(change.kind, fired);
        }
        self.metrics.watches.events_fired.inc_by(all);
    }

    /// Records the number of events of one change. As in ZooKeeper, a change without events is not
    /// recorded.
    fn count_fired(&self, kind: ChangeKind, fired: EventCounts) {
        let EventCounts { own, children } = fired;
        let summaries = &self.metrics.summaries;
        if own > 0 {
            match kind {
                ChangeKind::Created => summaries.node_created_watch_count.record(own),
                ChangeKind::Deleted => summaries.node_deleted_watch_count.record(own),
                ChangeKind::DataChanged => summaries.node_changed_watch_count.record(own),
            }
        }
        if children > 0 {
            summaries.node_children_watch_count.record(children);
        }
    }

    /// Returns the number of entries in both tables, which is ZooKeeper's `zk_watch_count`.
    pub fn len(&self) -> usize {
        self.state.lock().table.len()
    }
}

impl State {
    /// Removes a watch. Returns whether the connection had it.
    fn remove(&mut self, id: WatcherId, path: &str, kind: WatchKind) -> bool {
        let is_removed = self.table.remove(id, path, kind.into());

        // The running replay may cover this watch, so no more live events are left to that replay.
        if is_removed
            && !kind.is_one_shot()
            && let Some(watcher) = &mut self.watchers[id as usize]
        {
            watcher.replaying = Weak::new();
        }
        is_removed
    }

    /// Triggers the watches of one change, as `docs/protocol.md`, "Transactions and events" defines
    /// it.
    fn trigger_change(
        &mut self,
        zxid: Zxid,
        ordinal: u32,
        change: &Change,
        acl_checks: &mut PermissionCache,
    ) -> EventCounts {
        let path = &change.path;
        let event = EventId { zxid, ordinal, kind: change.kind.event() };
        self.trigger_number += 1;
        let mut own = self.notify(event, Side::Data, path, &change.acl, acl_checks);
        if change.kind == ChangeKind::Deleted {
            // The trigger number stays the same: a watcher receives the deletion only once. Its
            // one-shot child watch is removed all the same.
            own += self.notify(event, Side::Child, path, &change.acl, acl_checks);
        }

        let mut children = 0;
        if change.kind != ChangeKind::DataChanged
            && let Some(parent) = path.parent()
        {
            self.trigger_number += 1;
            let event = EventId { kind: EventKind::ChildrenChanged, ..event };
            children = self.notify(event, Side::Child, parent, &change.parent_acl, acl_checks);
        }
        EventCounts { own, children }
    }

    /// Sends an event to the watchers of `path` that the ACL allows to read. Returns their number.
    fn notify(
        &mut self,
        event: EventId,
        side: Side,
        path: &str,
        acl: &ArcSlice<Acl>,
        acl_checks: &mut PermissionCache,
    ) -> u64 {
        let Self { table, blocks, watchers, sent_memory, trigger_number, recorder, .. } = self;
        let EventId { zxid, kind, .. } = event;
        // Encoded when the first watcher is found, and shared by all.
        let mut frame = None;
        // Most znodes are readable by all clients, and then no identity is checked.
        let is_public = acl_checks.get_or_check(acl, None, || is_readable(acl));

        let mut sent = 0;
        table.trigger(side, path, |id| {
            let Some(Some(watcher)) = watchers.get_mut(id as usize) else { return };
            if watcher.last_trigger == *trigger_number {
                return;
            }
            watcher.last_trigger = *trigger_number;

            let identities = Identities { address: &watcher.address, authenticated: &watcher.identities };
            let check_acl = || machine::permits(acl, identities, Permissions::READ);
            let may_read = is_public || acl_checks.get_or_check(acl, Some(id), check_acl);
            if !may_read {
                recorder.notice(watcher.session, NoticeKind::Withheld { zxid, path_hash: path_hash(path) });
                return;
            }

            // A watch that is still catching up may read this event from the history later.
            let is_deferred = match watcher.replaying.upgrade() {
                Some(scope) if scope.covers(event, path) => watcher.mailbox.defer_event(scope, event),
                _ => false,
            };
            if !is_deferred {
                let frame = frame.get_or_insert_with(|| blocks.store(encode_event(zxid, kind, path)));
                watcher.mailbox.push_event(frame);
            }
            watcher.sent.record(&[event], sent_memory);
            sent += 1;
        });
        sent
    }
}

fn encode_event(zxid: Zxid, kind: EventKind, path: &str) -> bytes::Bytes {
    let mut out = BytesMut::with_capacity(jute::reply::EVENT_BYTES + path.len());
    jute::reply::write_event(&mut out, Some(zxid), kind, path);
    out.freeze()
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
        watches.retain(|(path, kind)| state.table.add(self.id, path, (*kind).into()));
        self.manager.has_room(&state, self.id)
    }

    /// Registers the watches that a reconnected client still has. Calls `new` for each one that was
    /// not registered.
    pub(crate) fn register_all(&self, waiting: &SetWatches, mut new: impl FnMut(&str, WatchKind)) {
        let mut state = self.manager.state.lock();
        for (kind, paths) in WatchKind::lists(waiting) {
            for path in paths {
                if state.table.add(self.id, path, kind.into()) {
                    new(path, kind);
                }
            }
        }
    }

    /// Returns which of the requested kinds of watch this connection has on exactly this path.
    /// Removes them if `remove` is set.
    pub(crate) fn find(&self, path: &str, watcher_type: WatcherType, remove: bool) -> Vec<WatchKind> {
        let mut state = self.manager.state.lock();
        let mut found = kinds_of(watcher_type).to_vec();
        found.retain(|&kind| {
            if remove {
                state.remove(self.id, path, kind)
            } else {
                state.table.has(self.id, path, kind.into())
            }
        });
        found
    }

    /// Removes a watch. Returns whether this connection had it.
    pub(crate) fn remove(&self, path: &str, kind: WatchKind) -> bool {
        self.manager.state.lock().remove(self.id, path, kind)
    }

    /// Updates the identities of the connection. Later events are checked against them.
    pub(crate) fn set_identities(&self, identities: Arc<[Id]>) {
        self.with_state(|watcher, _| {
            watcher.identities = identities;
            watcher.replaying = Weak::new();
        });
    }

    /// Begins to remember the events of this connection, or forgets them: see [`SentEvents`].
    pub(crate) fn expect_late_watches(&self, are_expected: bool) {
        self.with_state(|watcher, memory| watcher.sent.reset(are_expected, memory));
    }

    /// Records events that the connection puts into its mailbox itself.
    pub(crate) fn record_sent(&self, events: &[EventId]) {
        self.with_state(|watcher, memory| watcher.sent.record(events, memory));
    }

    /// Returns the events that a late watch need not send again.
    pub(crate) fn sent_events(&self) -> Vec<EventId> {
        self.with_state(|watcher, _| watcher.sent.to_vec()).unwrap_or_default()
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut WatcherState, &mut SentEventsMemory) -> T) -> Option<T> {
        let State { watchers, sent_memory, .. } = &mut *self.manager.state.lock();
        Some(access(watchers.get_mut(self.id as usize)?.as_mut()?, sent_memory))
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let mut state = self.manager.state.lock();
        if let Some(mut watcher) = state.watchers[self.id as usize].take() {
            watcher.sent.reset(false, &mut state.sent_memory);
        }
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
