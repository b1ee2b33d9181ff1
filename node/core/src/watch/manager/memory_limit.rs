//! Decides which watches a member rejects for lack of memory.
//!
//! A rejection does lasting harm: kazoo's `DataWatch` and Curator's `LeaderLatch` never try again.
//! So the limit stops only the growth of the clients that have the most. It spares a watch that
//! replaces one which has fired, and the watches of a client that has moved here.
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
        let (_, own) = state.table.estimated_bytes(id);
        let is_spared = || {
            let connections = (state.watchers.len() - state.free_ids.len()) as u64;
            let equal_share = self.bytes_max.unwrap_or(0) / connections.max(CONNECTION_WATCHES_DIVISOR);
            own < state.table.peak_bytes(id).max(equal_share)
        };
        own < CONNECTION_WATCH_BYTES_MIN
            || self.is_within_limit(state, id, 1)
            || is_spared() && self.is_within_limit(state, id, WATCH_OVERDRAFT_FACTOR)
    }

    fn is_within_limit(&self, state: &State, id: WatcherId, factor: u64) -> bool {
        let Some(max) = self.bytes_max.map(|max| max * factor) else { return true };
        let (all, own) = state.table.estimated_bytes(id);
        all + state.sent_memory.bytes < max && own < max / CONNECTION_WATCHES_DIVISOR
    }
}

impl Watcher {
    /// Returns whether this connection may set this watch, and records a rejection.
    pub(crate) fn admit(&self, path: &str, kind: WatchKind) -> bool {
        self.manager.admit(&mut self.manager.state.lock(), self.id, path, kind)
    }

    /// Returns whether a reconnected client may list more watches.
    pub(crate) fn may_restore(&self) -> bool {
        self.manager.is_within_limit(&self.manager.state.lock(), self.id, WATCH_OVERDRAFT_FACTOR)
    }

    /// Returns the estimated memory of this connection's watches.
    pub(crate) fn bytes(&self) -> u64 {
        self.manager.state.lock().table.estimated_bytes(self.id).1
    }

    /// Makes room for watches of these bytes, which fired while the client was away.
    pub(crate) fn expect_replacements(&self, bytes: u64) {
        self.manager.state.lock().table.add_fired(self.id, bytes);
    }
}
