//! Decides which watches a member rejects for lack of memory.
//!
//! A rejection does lasting harm: kazoo's `DataWatch` and Curator's `LeaderLatch` never try again.
//! So the limit stops only the growth of the clients that have the most. A connection may set a
//! watch if one of these holds:
//!
//! 1. Its watches take less than [`CONNECTION_WATCH_BYTES_MIN`].
//! 2. All watches are within the limit, and its own are within their part of it.
//! 3. They are within the *overdraft*, a multiple of both limits, and the watch replaces one that
//!    has fired, or the connection has less than an *equal share*: the limit divided by the number
//!    of connections.
//!
//! A client that has moved here may use the overdraft too, for the watches that it *lists* in its
//! `setWatches` requests.

use machine::WatchKind;
use proto::limits::{
    CONNECTION_WATCH_BYTES_MIN, CONNECTION_WATCHES_DIVISOR, WATCH_OVERDRAFT_FACTOR, WATCH_REJECTION_REPORTED,
};
use tokio::time::Instant;

use super::{State, WatchManager, Watcher, WatcherId};

impl WatchManager {
    /// Returns whether the limit has rejected a watch recently.
    pub fn rejects_watches(&self) -> bool {
        self.state.lock().rejected_at.is_some_and(|at| at.elapsed() < WATCH_REJECTION_REPORTED)
    }

    /// Returns whether a connection may set this watch, and records a rejection.
    pub(super) fn admit(&self, state: &mut State, id: WatcherId, path: &str, kind: WatchKind) -> bool {
        let is_admitted = self.has_room(state, id) || state.table.has(id, path, kind.into());
        if !is_admitted {
            state.rejected_at = Some(Instant::now());
        }
        is_admitted
    }

    /// Returns whether a connection may set a further watch.
    pub(super) fn has_room(&self, state: &State, id: WatcherId) -> bool {
        let own = state.table.bytes_of(id);
        let without_overdraft = 1;
        if own < CONNECTION_WATCH_BYTES_MIN || self.is_within_limit(state, id, without_overdraft) {
            return true;
        }

        // Beyond the limit, only these two kinds of connection may use the overdraft.
        let replaces_watch = own < state.table.peak_bytes(id);
        let is_within_share = own < self.equal_share(state);
        (replaces_watch || is_within_share) && self.is_within_limit(state, id, WATCH_OVERDRAFT_FACTOR)
    }

    fn equal_share(&self, state: &State) -> u64 {
        let connections = (state.watchers.len() - state.free_ids.len()) as u64;
        self.bytes_max.unwrap_or(0) / connections.max(CONNECTION_WATCHES_DIVISOR)
    }

    /// Whether all watches, and those of this connection, are below `factor` times their limits.
    fn is_within_limit(&self, state: &State, id: WatcherId, factor: u64) -> bool {
        let Some(max) = self.bytes_max.map(|max| max * factor) else { return true };
        let all = state.table.estimated_bytes() + self.sent_memory.bytes();
        let own = state.table.bytes_of(id);
        all < max && own < max / CONNECTION_WATCHES_DIVISOR
    }
}

impl Watcher {
    /// Returns whether this connection may set this watch, and records a rejection.
    pub(crate) fn admit(&self, path: &str, kind: WatchKind) -> bool {
        self.manager.admit(&mut self.manager.state.lock(), self.id, path, kind)
    }

    /// Returns whether a reconnected client may list more watches.
    pub(crate) fn may_restore(&self) -> bool {
        let state = self.manager.state.lock();
        // Lists have as much room as the table, but do not count against the watches of others.
        let lists_fit =
            self.manager.bytes_max.is_none_or(|max| state.list_bytes < max * WATCH_OVERDRAFT_FACTOR)
                || self.list_bytes <= self.manager.equal_share(&state);
        lists_fit && self.manager.is_within_limit(&state, self.id, WATCH_OVERDRAFT_FACTOR)
    }

    /// Counts the `bytes` that a reconnected client's connection keeps of its lists, as far as they
    /// exceed those of the watches.
    pub(crate) fn set_list_bytes(&mut self, bytes: u64) {
        let mut state = self.manager.state.lock();
        let watch_bytes = state.table.bytes_of(self.id);

        state.list_bytes -= self.list_bytes;
        self.list_bytes = bytes.saturating_sub(watch_bytes);
        state.list_bytes += self.list_bytes;
    }

    /// Makes room for watches of these bytes, which fired while the client was away.
    pub(crate) fn expect_replacements(&self, bytes: u64) {
        self.manager.state.lock().table.add_fired(self.id, bytes);
    }
}
