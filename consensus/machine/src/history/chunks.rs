//! Stores the changes of the history in chunks that are allocated and freed as a whole.
//!
//! Changes are numbered consecutively, and that number is their *position*. A *chunk* holds 64
//! consecutive changes and a Bloom filter of their paths, so that a search can skip it. Each change
//! also links back to the previous change of the same path, and to the previous creation or
//! deletion among its siblings. These linked lists are the *chains* of [`super::History`].

use std::collections::VecDeque;
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use proto::path::ancestors;
use proto::{ZnodePath, Zxid, limits};
use smallvec::SmallVec;

use super::path_filter::{PathFilter, PathHash};
use super::{ChangeAcls, HistoryChange, HistoryRecord};
use crate::outcome::ChangeKind;

/// Changes in a chunk. They share a path filter and an allocation. A search for a subtree reads
/// every chunk whose filter matches, so chunks are small.
const CHUNK_CHANGES: u64 = 64;

/// The position of a change among all that this member has recorded.
pub(crate) type ChangePosition = u64;

/// One change. The history holds up to a million, and few have ACLs, so those are stored separately
/// ([`Chunks::acls`]).
#[derive(Debug)]
pub(crate) struct StoredChange {
    /// The transaction.
    pub(crate) zxid: Zxid,
    /// The path of the znode.
    pub(crate) path: ZnodePath,
    /// The kind of change.
    pub(crate) kind: ChangeKind,
    /// Whether ACLs restrict who may receive the event.
    has_acls: bool,
    /// How far back the previous change is in each of the two chains, indexed by [`super::Chain`].
    /// If the change at that position belongs to another path, the chain ends here.
    pub(super) previous: [Distance; 2],
}

/// A difference of positions, or 0 for no link. Three bytes suffice to reach the oldest change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Distance([u8; 3]);

/// A distance may be larger than the limit: a transaction's changes are added before the oldest are
/// dropped.
const _: () = assert!(
    limits::HISTORY_CHANGES_MAX <= 1 << 23,
    "a distance to the oldest change must fit in three bytes"
);

impl Distance {
    pub(super) fn new(positions: u32) -> Self {
        let [low, middle, high, beyond] = positions.to_le_bytes();
        debug_assert_eq!(beyond, 0, "a distance of {positions} does not fit in three bytes");
        Self([low, middle, high])
    }

    pub(super) fn get(self) -> u32 {
        let [low, middle, high] = self.0;
        u32::from_le_bytes([low, middle, high, 0])
    }
}

/// The changes from position `first` up to `next`.
#[derive(Debug)]
pub(super) struct Chunks {
    /// The chunks, oldest first. Each begins at a multiple of [`CHUNK_CHANGES`].
    chunks: VecDeque<Chunk>,
    /// The position of the oldest change. Its chunk may still hold dropped changes before it.
    first: ChangePosition,
    /// The position of the next change to be added.
    next: ChangePosition,
    /// Hashes paths for the filters. It is seeded randomly in each process, so that clients cannot
    /// choose paths that collide.
    hasher: RandomState,
}

/// Up to [`CHUNK_CHANGES`] consecutive changes.
#[derive(Debug)]
struct Chunk {
    /// The changes, oldest first.
    changes: Vec<StoredChange>,
    /// The ACLs of restricted changes, ordered by the position of the change.
    acls: Vec<(ChangePosition, Box<ChangeAcls>)>,
    /// The changed paths and their ancestors, so that a search can skip the chunk.
    filter: PathFilter,
}

impl Default for Chunks {
    fn default() -> Self {
        // Links hold the low 32 bits of a position. Starting here makes them wrap around in nearly
        // every test, instead of only after four billion changes.
        let start = (1 << u32::BITS) - CHUNK_CHANGES;
        Self { chunks: VecDeque::new(), first: start, next: start, hasher: RandomState::default() }
    }
}

impl Chunks {
    /// The position of the oldest change.
    pub(super) fn first(&self) -> ChangePosition {
        self.first
    }

    /// The position of the next change to be added.
    pub(super) fn next(&self) -> ChangePosition {
        self.next
    }

    /// The change at a position from `first` up to `next`.
    pub(super) fn at(&self, position: ChangePosition) -> &StoredChange {
        &self.chunk(position).changes[(position % CHUNK_CHANGES) as usize]
    }

    /// The ACLs that restrict who may receive the event of a change; `None` if everyone may.
    pub(super) fn acls(&self, position: ChangePosition) -> Option<&ChangeAcls> {
        if !self.at(position).has_acls {
            return None;
        }
        let acls = &self.chunk(position).acls;
        let index = acls.partition_point(|(changed_at, _)| *changed_at < position);
        let (_, of_change) = &acls[index];
        Some(of_change)
    }

    fn chunk(&self, position: ChangePosition) -> &Chunk {
        &self.chunks[(position / CHUNK_CHANGES - self.first / CHUNK_CHANGES) as usize]
    }

    /// Adds a change. `previous` is as in [`StoredChange`].
    pub(super) fn push(&mut self, zxid: Zxid, change: HistoryChange, previous: [Distance; 2]) {
        if self.next.is_multiple_of(CHUNK_CHANGES) {
            let changes = Vec::with_capacity(CHUNK_CHANGES as usize);
            self.chunks.push_back(Chunk { changes, acls: Vec::new(), filter: PathFilter::default() });
        }

        let position = self.next;
        self.next += 1;
        let hash = |path: &str| PathHash(self.hasher.hash_one(path));
        let Some(chunk) = self.chunks.back_mut() else { return };
        let HistoryChange { path, kind, acls } = change;

        chunk.filter.add(hash(&path));
        // Successive changes often concern siblings. If the parent is in the filter, so are all its
        // ancestors.
        let previous_parent = chunk.changes.last().and_then(|last| last.path.parent());
        if previous_parent.is_none() || previous_parent != path.parent() {
            ancestors(&path).for_each(|path| chunk.filter.add(hash(path)));
        }

        chunk.changes.push(StoredChange { zxid, path, kind, has_acls: acls.is_some(), previous });
        chunk.acls.extend(acls.map(|acls| (position, acls)));
    }

    /// Drops the oldest change. Its memory is freed with the rest of its chunk.
    pub(super) fn pop(&mut self) {
        self.first += 1;
        if self.first.is_multiple_of(CHUNK_CHANGES)
            && let Some(chunk) = self.chunks.pop_front()
        {
            chunk.free();
        }
    }

    /// The position of the first change of this transaction, or of the next one that has changes.
    pub(super) fn position_of(&self, zxid: Zxid) -> ChangePosition {
        let mut low = self.first;
        let mut high = self.next;
        while low < high {
            let middle = low.midpoint(high);
            if self.at(middle).zxid < zxid {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The hash of a path for [`Self::skip`].
    pub(super) fn hash(&self, path: &str) -> PathHash {
        PathHash(self.hasher.hash_one(path))
    }

    /// Returns the start of the next chunk, if `position` begins a chunk that has no change at or
    /// below any of `roots`.
    pub(super) fn skip(&self, position: ChangePosition, roots: &[PathHash]) -> Option<ChangePosition> {
        if !position.is_multiple_of(CHUNK_CHANGES) {
            return None;
        }
        let may_match = roots.iter().any(|root| self.chunk(position).filter.may_contain(*root));
        if may_match { None } else { Some(position + CHUNK_CHANGES) }
    }

    /// The changes of `root` and its descendants up to a zxid and before a position, newest first.
    /// It reads about `limit` changes. Also returns the position before which the search continues.
    pub(super) fn search(
        &self,
        root: &str,
        until: Zxid,
        before: ChangePosition,
        limit: usize,
    ) -> (Vec<ChangePosition>, Option<ChangePosition>) {
        let hash = PathHash(self.hasher.hash_one(root));
        let mut found = Vec::new();
        let mut end = before.min(self.next);
        let mut read = 0;

        // Each iteration covers one chunk. A chunk that is skipped counts as one change.
        while end > self.first && read < limit {
            let start = ((end - 1) / CHUNK_CHANGES * CHUNK_CHANGES).max(self.first);
            read += 1;
            if self.at(start).zxid <= until && (root == "/" || self.chunk(start).filter.may_contain(hash)) {
                read += CHUNK_CHANGES as usize;
                found.extend((start..end).rev().filter(|position| {
                    let StoredChange { zxid, path, .. } = self.at(*position);
                    *zxid <= until && (**path == *root || ancestors(path).any(|ancestor| ancestor == root))
                }));
            }
            end = start;
        }
        (found, (end > self.first).then_some(end))
    }

    /// The changes from a position on, grouped by transaction.
    pub(super) fn records(&self, from: ChangePosition) -> impl Iterator<Item = HistoryRecord> {
        let mut position = from;
        std::iter::from_fn(move || {
            if position == self.next {
                return None;
            }
            let zxid = self.at(position).zxid;
            let positions = (position..self.next).take_while(|&position| self.at(position).zxid == zxid);
            let changes: SmallVec<_> = positions.map(|position| self.change(position)).collect();
            position += changes.len() as u64;
            Some(HistoryRecord { zxid, changes })
        })
    }

    fn change(&self, position: ChangePosition) -> HistoryChange {
        let stored = self.at(position);
        HistoryChange {
            path: stored.path.clone(),
            kind: stored.kind,
            acls: self.acls(position).cloned().map(Box::new),
        }
    }
}

impl Chunk {
    /// Frees the chunk. Dropping a path writes to its reference count, which has long left the CPU
    /// caches. The drops would stall on these cache misses one at a time, whereas plain reads
    /// overlap, so read all paths first.
    fn free(self) {
        let paths = self.changes.iter().map(|stored| stored.path.as_bytes());
        std::hint::black_box(paths.map(|path| path.first().copied().map_or(0, usize::from)).sum::<usize>());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_change_stays_small() {
        assert!(size_of::<StoredChange>() <= 24, "{} bytes", size_of::<StoredChange>());
    }
}
