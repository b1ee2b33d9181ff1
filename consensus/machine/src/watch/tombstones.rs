//! Keeps tombstones of removed watches, so that a late update does not restore one.
//!
//! A *tombstone* records which update removed a watch. A member that is partitioned or suspended
//! may report a watch long after the client has moved to another member and removed the watch
//! there. Without a tombstone it would look like a new watch.

use std::collections::{BTreeMap, BTreeSet};

use proto::{SessionId, ZnodePath};

use super::record::{UpdateId, WatchTombstone};
use super::{Mode, WatchLimits};
use crate::incremental_map::IncrementalMap;

/// Estimated memory of a tombstone besides its path. A constant, because members of all releases
/// must compute the same sum.
const TOMBSTONE_BYTES: u64 = 80;

/// The tombstones of one session. Both fields have the same ones.
#[derive(Debug, Default)]
struct SessionTombstones {
    /// The update that removed each watch.
    by_watch: BTreeMap<(ZnodePath, Mode), UpdateId>,
    /// The order in which they are dropped at a limit.
    by_age: BTreeSet<(UpdateId, ZnodePath, Mode)>,
}

impl SessionTombstones {
    /// Returns whether the watch had no tombstone.
    fn insert(&mut self, path: &ZnodePath, mode: Mode, update: UpdateId) -> bool {
        let replaced = self.by_watch.insert((path.clone(), mode), update);
        if let Some(replaced) = replaced {
            self.by_age.remove(&(replaced, path.clone(), mode));
        }
        self.by_age.insert((update, path.clone(), mode));
        replaced.is_none()
    }

    /// Removes the oldest tombstone, and returns its path.
    fn pop_oldest(&mut self) -> Option<ZnodePath> {
        let (_, path, mode) = self.by_age.pop_first()?;
        self.by_watch.remove_entry(&(path, mode)).map(|((path, _), _)| path)
    }
}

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
        if tombstones.insert(path, mode, update) {
            self.bytes += memory_bytes(path);
        }

        let mut dropped = Vec::new();
        while tombstones.by_watch.len() > limits.tombstones_per_session
            || self.bytes > limits.tombstones_bytes.min(bytes_left)
        {
            let Some(path) = tombstones.pop_oldest() else { break };
            self.bytes -= memory_bytes(&path);
            dropped.push(path);
        }

        if tombstones.by_watch.is_empty() {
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
        tombstones.by_watch.get(&(path.clone(), mode)).is_some_and(|removed_by| update < *removed_by)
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
            .flat_map(move |tombstones| tombstones.by_watch.range(range.clone()))
            .map(|((_, mode), update)| WatchTombstone { kind: mode.kind(), by: *update })
    }

    /// The sessions and paths that have tombstones, each once, grouped by session in no particular
    /// order.
    pub(super) fn session_paths(&self) -> impl Iterator<Item = (SessionId, &ZnodePath)> {
        self.sessions.iter().flat_map(|(session, tombstones)| {
            // The keys are sorted, so the tombstones of one path are adjacent.
            let mut last: Option<&ZnodePath> = None;
            let paths = tombstones.by_watch.keys().map(|(path, _)| path);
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
        let paths: Vec<_> = ended.by_watch.into_keys().map(|(path, _)| path).collect();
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
        let is_new =
            self.sessions.get_or_default(&session).insert(path, Mode::of(tombstone.kind), tombstone.by);
        self.bytes += if is_new { memory_bytes(path) } else { 0 };
        is_new
    }

    /// Panics if an invariant does not hold.
    pub(super) fn assert_invariants(&self) {
        let mut bytes = 0;
        for (session, SessionTombstones { by_watch, by_age }) in self.sessions.iter() {
            assert!(!by_watch.is_empty(), "session {session} is listed without tombstones");
            let expected = by_watch.iter().map(|((path, mode), update)| (*update, path.clone(), *mode));
            assert_eq!(*by_age, expected.collect(), "order of the tombstones of session {session}");
            bytes += by_watch.keys().map(|(path, _)| memory_bytes(path)).sum::<u64>();
        }
        assert_eq!(bytes, self.bytes, "memory of tombstones");
    }
}

fn memory_bytes(path: &ZnodePath) -> u64 {
    TOMBSTONE_BYTES + path.len() as u64
}

#[cfg(test)]
mod tests {
    use proto::Attachment;

    use super::*;

    /// With a search for the oldest tombstone, this would take twenty billion steps.
    #[test]
    fn oldest_tombstones_are_dropped_without_a_search() {
        const KEPT: u64 = 100_000;
        let limits = WatchLimits { tombstones_per_session: KEPT as usize, ..WatchLimits::default() };
        // The newest path is the first in their order.
        let path = |number: u64| ZnodePath::parse(&format!("/{}", 999_999 - number)).unwrap();

        let mut tombstones = Tombstones::default();
        for number in 0..3 * KEPT {
            let update = UpdateId { attachment: Attachment::new(2), number };
            let dropped =
                tombstones.add(SessionId::from_wire(1), &path(number), Mode::Data, update, limits, u64::MAX);
            assert_eq!(dropped, Vec::from_iter(number.checked_sub(KEPT).map(path)));
        }
        tombstones.assert_invariants();
    }
}
