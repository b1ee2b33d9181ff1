//! Keeps tombstones of removed watches, so that a late update does not restore one.
//!
//! A *tombstone* records which update removed a watch. A member that is partitioned or suspended
//! may report a watch long after the client has moved to another member and removed the watch
//! there. Without a tombstone it would look like a new watch.

use std::collections::BTreeMap;

use proto::{SessionId, ZnodePath};

use super::record::{UpdateId, WatchTombstone};
use super::{Mode, WatchLimits};
use crate::incremental_map::IncrementalMap;

/// Estimated memory of a tombstone besides its path: an entry of a half-full B-tree node. A
/// constant, because members of all releases must compute the same sum.
const TOMBSTONE_BYTES: u64 = 80;

/// The update that removed each watch of one session.
type SessionTombstones = BTreeMap<(ZnodePath, Mode), UpdateId>;

/// The tombstones of all sessions.
///
/// Invariants:
/// * no session is listed without a tombstone.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    sessions: IncrementalMap<SessionId, SessionTombstones>,
    bytes: u64,
}

impl Tombstones {
    /// Estimated memory in bytes.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a tombstone, which is newer than all others of its session. Drops the oldest ones of
    /// the same session while a limit is exceeded; `bytes_left` is the memory that the watches
    /// leave. Returns the paths of the dropped ones.
    pub(super) fn add(
        &mut self,
        session: SessionId,
        path: &ZnodePath,
        mode: Mode,
        update: UpdateId,
        limits: WatchLimits,
        bytes_left: u64,
    ) -> Vec<ZnodePath> {
        let tombstones = self.sessions.get_or_default(&session);
        if tombstones.insert((path.clone(), mode), update).is_none() {
            self.bytes += memory_bytes(path);
        }

        let mut dropped = Vec::new();
        while tombstones.len() > limits.tombstones_per_session
            || self.bytes > limits.tombstones_bytes.min(bytes_left)
        {
            let oldest = tombstones.iter().min_by_key(|(key, update)| (**update, *key));
            let Some((path, mode)) = oldest.map(|(key, _)| key.clone()) else { break };
            tombstones.remove(&(path.clone(), mode));
            self.bytes -= memory_bytes(&path);
            dropped.push(path);
        }

        if tombstones.is_empty() {
            self.sessions.remove(&session);
        }
        dropped
    }

    /// Whether a watch was removed by a later update than `update`.
    pub(super) fn is_removed_after(
        &self,
        session: SessionId,
        path: &ZnodePath,
        mode: Mode,
        update: UpdateId,
    ) -> bool {
        let Some(tombstones) = self.sessions.get(&session) else { return false };
        tombstones.get(&(path.clone(), mode)).is_some_and(|removed_by| update < *removed_by)
    }

    /// The tombstones of a session at a path, ordered by mode.
    pub(super) fn at(
        &self,
        session: SessionId,
        path: &ZnodePath,
    ) -> impl Iterator<Item = WatchTombstone> + use<'_> {
        let range = (path.clone(), Mode::Data)..=(path.clone(), Mode::Recursive);
        let tombstones = self.sessions.get(&session).into_iter();
        tombstones
            .flat_map(move |tombstones| tombstones.range(range.clone()))
            .map(|((_, mode), update)| WatchTombstone { kind: mode.kind(), by: *update })
    }

    /// The sessions and paths that have tombstones, each once, grouped by session in no particular
    /// order.
    pub(super) fn session_paths(&self) -> impl Iterator<Item = (SessionId, &ZnodePath)> {
        self.sessions.iter().flat_map(|(session, tombstones)| {
            // The keys are sorted, so the tombstones of one path are adjacent.
            let mut last: Option<&ZnodePath> = None;
            let paths = tombstones.keys().map(|(path, _)| path);
            paths.filter(move |path| last.replace(path) != Some(path)).map(|path| (*session, path))
        })
    }

    /// The sessions that have tombstones.
    pub(super) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.sessions.keys().copied()
    }

    /// Removes the tombstones of a session that has ended, and returns their paths.
    pub(super) fn remove_session(&mut self, session: SessionId) -> Vec<ZnodePath> {
        let ended = self.sessions.remove(&session).unwrap_or_default();
        let paths: Vec<_> = ended.into_keys().map(|(path, _)| path).collect();
        self.bytes -= paths.iter().map(memory_bytes).sum::<u64>();
        paths
    }

    /// Adds the content of a record; `false` if the tombstone exists already.
    #[must_use]
    pub(super) fn restore(
        &mut self,
        session: SessionId,
        path: &ZnodePath,
        tombstone: WatchTombstone,
    ) -> bool {
        let key = (path.clone(), Mode::of(tombstone.kind));
        let is_new = self.sessions.get_or_default(&session).insert(key, tombstone.by).is_none();
        self.bytes += if is_new { memory_bytes(path) } else { 0 };
        is_new
    }

    /// Panics if an invariant does not hold.
    pub(super) fn assert_invariants(&self) {
        let mut bytes = 0;
        for (session, tombstones) in self.sessions.iter() {
            assert!(!tombstones.is_empty(), "session {session} is listed without tombstones");
            bytes += tombstones.keys().map(|(path, _)| memory_bytes(path)).sum::<u64>();
        }
        assert_eq!(bytes, self.bytes, "memory of tombstones");
    }
}

fn memory_bytes(path: &ZnodePath) -> u64 {
    TOMBSTONE_BYTES + path.len() as u64
}
