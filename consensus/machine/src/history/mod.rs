//! Keeps the latest changes of all znodes, ordered by zxid and linked by path, up to a limit.
//!
//! Sessions that reconnect need this history: the tree shows the current state, but not that a
//! znode was deleted and created again, or created and deleted again. Every member drops the same
//! changes at the same time, because replicated results depend on the content.
//!
//! The changes form one sequence, in which each has a *position*. New ones are appended, and the
//! oldest are *pruned*. [`chunks`] stores the sequence, [`forward`] reads it in order, and
//! [`History`] describes the *chains* that find the changes of one path without a scan.

mod acl_references;
mod chunks;
mod forward;
mod path_filter;

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use proto::{Acl, ArcSlice, EventKind, ZnodePath, Zxid, limits};
use smallvec::SmallVec;

use crate::acl::{AclCheckCache, is_readable};
use crate::event_id::EventId;
use crate::outcome::{Change, ChangeKind};
use crate::tree::Tree;
use acl_references::AclReferences;
use chunks::{Chunks, Distance};

pub(crate) use chunks::{ChangePosition, StoredChange};
pub(crate) use forward::FILTERED_ROOTS_MAX;

/// Estimated memory of a change besides its path: its slot in the history, and one in the table of
/// deleted paths.
const CHANGE_BYTES: usize = 96;

/// Limits for the history. All members must have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Number of changes.
    pub changes: usize,
    /// Estimated memory of the changes, in bytes.
    pub bytes: u64,
    /// Estimated memory of the deletions that are kept for longer, in bytes.
    pub deletions_bytes: u64,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self {
            changes: limits::HISTORY_CHANGES_MAX,
            bytes: limits::HISTORY_BYTES_MAX,
            deletions_bytes: limits::DELETIONS_BYTES_MAX,
        }
    }
}

/// The changes of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryRecord {
    /// The transaction.
    pub zxid: Zxid,
    /// Its changes, in order; at least one.
    pub changes: SmallVec<[HistoryChange; 1]>,
}

/// One changed znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryChange {
    /// The path of the znode.
    pub path: ZnodePath,
    /// The kind of change.
    pub kind: ChangeKind,
    /// ACLs that restrict who may receive the event; `None` if everyone may, which is the usual
    /// case.
    pub acls: Option<Box<ChangeAcls>>,
}

/// The ACLs at the time of a change, as in [`Change`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeAcls {
    /// The ACL of the znode.
    pub own: ArcSlice<Acl>,
    /// The ACL of its parent.
    pub parent: ArcSlice<Acl>,
}

/// The latest changes.
///
/// The changes of one path form a chain from the newest to the oldest, and the changes of its
/// children form another. The tree stores the head of each chain with the znode, because a write
/// has just looked up the znode and so updates them for free.
///
/// Invariants:
/// * changes are ordered by zxid, and transactions are complete;
/// * the history contains exactly the changes after `pruned_to`;
/// * the chains of a path contain exactly the changes that concern it;
/// * the deleted paths in the tree are those whose last change is a deletion.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Beyond these limits, the oldest transactions are dropped.
    limits: HistoryLimits,
    /// The changes themselves.
    chunks: Chunks,
    /// Counts the ACLs of the changes, so that `bytes` includes each distinct ACL once.
    acls: AclReferences,
    /// The newest transaction that the history may lack.
    pruned_to: Zxid,
    /// The estimated memory of the changes and their ACLs.
    bytes: u64,
    /// Changes before this position were returned by [`Self::take_changes`], for the disk.
    taken_until: ChangePosition,
    /// Transactions that were returned by [`Self::take_changes`] and have been dropped since.
    dropped: Vec<Zxid>,
}

/// The deletions among the changes that the history has just dropped, oldest first.
pub(crate) type DroppedDeletions = SmallVec<[DroppedDeletion; 1]>;

/// A deletion that has left the history.
pub(crate) struct DroppedDeletion {
    pub(crate) id: EventId,
    pub(crate) path: ZnodePath,
    /// The ACL of the znode; `None` if everybody may receive the event.
    pub(crate) acl: Option<ArcSlice<Acl>>,
}

/// One of the two chains of a path.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Chain {
    /// Changes of the znode itself.
    Own,
    /// Created and deleted children.
    Children,
}

impl History {
    /// An empty history. Transactions up to `pruned_to` may have changed something.
    pub(crate) fn new(limits: HistoryLimits, pruned_to: Zxid) -> Self {
        Self { limits, pruned_to, ..Self::default() }
    }

    /// The newest transaction that the history may lack.
    pub(crate) fn pruned_to(&self) -> Zxid {
        self.pruned_to
    }

    /// The number of changes.
    pub(crate) fn len(&self) -> usize {
        (self.chunks.next() - self.chunks.first()) as usize
    }

    /// Estimated memory in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The memory for older deletions. They get less if long paths make the history large.
    pub(crate) fn room_for_deletions(&self) -> usize {
        let unused = self.limits.bytes - self.bytes;
        self.limits.deletions_bytes.min(unused.saturating_add(limits::DELETIONS_BYTES_MIN)) as usize
    }

    /// Sets the limits, and drops the oldest transactions that exceed them.
    pub(crate) fn set_limits(&mut self, tree: &mut Tree, limits: HistoryLimits) -> DroppedDeletions {
        self.limits = limits;
        self.prune(tree)
    }

    /// Adds the changes of a transaction, and drops the oldest transactions that exceed the limits.
    pub(crate) fn record(&mut self, tree: &mut Tree, zxid: Zxid, changes: &[Change]) -> DroppedDeletions {
        let mut cache = AclCheckCache::default();
        for change in changes {
            self.push(tree, zxid, HistoryChange::of(change, &mut cache));
        }
        self.prune(tree)
    }

    /// Adds the content of a record. Records must be ordered by zxid.
    pub(crate) fn restore(&mut self, tree: &mut Tree, record: HistoryRecord) {
        for change in record.changes {
            self.push(tree, record.zxid, change);
        }
        self.taken_until = self.chunks.next();
    }

    /// The newest transaction; `None` if the history is empty.
    pub(crate) fn newest(&self) -> Option<Zxid> {
        (self.len() > 0).then(|| self.chunks.at(self.chunks.next() - 1).zxid)
    }

    /// Changes of the znode at this path after `since`, newest first.
    pub(crate) fn znode_changes<'a>(
        &'a self,
        tree: &Tree,
        path: &'a str,
        since: Zxid,
    ) -> impl Iterator<Item = (ChangePosition, &'a StoredChange)> + use<'a> {
        self.chain(tree.last_changes(path).own, Chain::Own, path, since)
    }

    /// Created and deleted children of this path after `since`, newest first.
    pub(crate) fn children_changes<'a>(
        &'a self,
        tree: &Tree,
        path: &'a str,
        since: Zxid,
    ) -> impl Iterator<Item = (ChangePosition, &'a StoredChange)> + use<'a> {
        self.chain(tree.last_changes(path).children, Chain::Children, path, since)
    }

    /// Returns one batch of a search for the changes of a subtree, newest first, and where it
    /// continues.
    pub(crate) fn search(
        &self,
        root: &str,
        until: Zxid,
        before: ChangePosition,
        limit: usize,
    ) -> (impl Iterator<Item = (ChangePosition, &StoredChange)>, Option<ChangePosition>) {
        let (found, next) = self.chunks.search(root, until, before, limit);
        (found.into_iter().map(|position| (position, self.chunks.at(position))), next)
    }

    /// ACLs that restrict who may receive the event of this change; `None` if everyone may.
    pub(crate) fn acls(&self, position: ChangePosition) -> Option<&ChangeAcls> {
        self.chunks.acls(position)
    }

    /// The history as records, in order.
    pub(crate) fn records(&self) -> impl Iterator<Item = HistoryRecord> {
        self.chunks.records(self.chunks.first())
    }

    /// The records that were added since the last call, and `None` for dropped ones, in order.
    pub(crate) fn take_changes(&mut self) -> Vec<(Zxid, Option<HistoryRecord>)> {
        let dropped = std::mem::take(&mut self.dropped).into_iter().map(|zxid| (zxid, None));
        let new = self.chunks.records(self.taken_until.max(self.chunks.first()));
        let changes = dropped.chain(new.map(|record| (record.zxid, Some(record)))).collect();
        self.taken_until = self.chunks.next();
        changes
    }

    /// Panics if an invariant does not hold.
    pub(crate) fn assert_invariants(&self, tree: &Tree) {
        let mut bytes = 0;
        let mut last = self.pruned_to;
        let mut chains: HashMap<&str, [Vec<ChangePosition>; 2], RandomState> = HashMap::default();
        for position in self.chunks.first()..self.chunks.next() {
            let stored = self.chunks.at(position);
            assert!(
                stored.zxid >= last && stored.zxid > self.pruned_to,
                "a change of transaction {} is out of order",
                stored.zxid
            );
            last = stored.zxid;
            bytes += change_bytes(&stored.path);
            chains.entry(&stored.path).or_default()[Chain::Own as usize].push(position);
            if let Some(parent) = parent_with_changed_children(stored.kind, &stored.path) {
                chains.entry(parent).or_default()[Chain::Children as usize].push(position);
            }
        }

        let paths = tree.iter().map(|(path, _)| path).chain(tree.deleted());
        let mut deleted = 0;
        for path in paths {
            let expected = chains.remove(&**path).unwrap_or_default();
            let own: Vec<ChangePosition> =
                self.znode_changes(tree, path, Zxid::ZERO).map(|(position, _)| position).collect();
            let children =
                self.children_changes(tree, path, Zxid::ZERO).map(|(position, _)| position).collect();
            let last = own.first().map(|&position| self.chunks.at(position).kind);
            let is_deleted = last == Some(ChangeKind::Deleted);
            assert_eq!(is_deleted, tree.get(path).is_none(), "whether {path} is deleted");
            deleted += usize::from(is_deleted);
            let found = [own, children].map(|positions| positions.into_iter().rev().collect::<Vec<_>>());
            assert_eq!(found, expected, "the chains of {path}");
        }

        assert_eq!(deleted, tree.deleted().count(), "count of deleted paths");
        assert!(chains.is_empty(), "the tree has no chain heads for {:?}", chains.keys());
        bytes += self.acls.bytes();
        assert_eq!(bytes, self.bytes, "memory of changes");
        assert!(
            self.len() <= self.limits.changes && bytes <= self.limits.bytes,
            "the history exceeds its limits"
        );
    }

    fn push(&mut self, tree: &mut Tree, zxid: Zxid, change: HistoryChange) {
        // The change becomes the head of its path's chain, and of that of its parent's children.
        let position = self.chunks.next() as u32;
        let previous_own =
            tree.update_last_changes(&change.path, |newest| std::mem::replace(&mut newest.own, position));
        let previous_sibling = parent_with_changed_children(change.kind, &change.path).map(|parent| {
            tree.update_last_changes(parent, |newest| std::mem::replace(&mut newest.children, position))
        });

        // A change that has been dropped needs no link, which might not fit in a `Distance`.
        let distance_to = |previous: u32| {
            let distance = position.wrapping_sub(previous);
            if distance as usize <= self.len() { distance } else { 0 }
        };
        let links = [distance_to(previous_own), previous_sibling.map_or(0, distance_to)].map(Distance::new);

        self.bytes += change_bytes(&change.path);
        if let Some(acls) = &change.acls {
            self.bytes += self.acls.add(&acls.own) + self.acls.add(&acls.parent);
        }
        self.chunks.push(zxid, change, links);
    }

    /// Drops the oldest transactions until the rest is within the limits.
    fn prune(&mut self, tree: &mut Tree) -> DroppedDeletions {
        let mut deletions = DroppedDeletions::new();
        while self.len() > self.limits.changes || self.bytes > self.limits.bytes {
            let oldest = self.chunks.at(self.chunks.first()).zxid;
            if self.chunks.first() < self.taken_until {
                self.dropped.push(oldest);
            }
            self.pruned_to = oldest;

            let mut ordinal = 0;
            while self.len() > 0 && self.chunks.at(self.chunks.first()).zxid == oldest {
                self.drop_oldest(tree, ordinal, &mut deletions);
                ordinal += 1;
            }
        }
        deletions
    }

    fn drop_oldest(&mut self, tree: &mut Tree, ordinal: u32, deletions: &mut DroppedDeletions) {
        let position = self.chunks.first();
        let stored = self.chunks.at(position);
        if stored.kind == ChangeKind::Deleted {
            tree.forget_deleted(&stored.path, position as u32);
            deletions.push(DroppedDeletion {
                id: EventId { zxid: stored.zxid, ordinal, kind: EventKind::Deleted },
                path: stored.path.clone(),
                acl: self.chunks.acls(position).map(|acls| acls.own.clone()),
            });
        }
        self.bytes -= change_bytes(&stored.path);
        if let Some(acls) = self.chunks.acls(position) {
            self.bytes -= self.acls.remove(&acls.own) + self.acls.remove(&acls.parent);
        }
        self.chunks.pop();
    }

    /// The changes of a chain that are newer than `since`, newest first.
    fn chain<'a>(
        &'a self,
        newest: u32,
        chain: Chain,
        path: &'a str,
        since: Zxid,
    ) -> impl Iterator<Item = (ChangePosition, &'a StoredChange)> + use<'a> {
        let chunks = &self.chunks;
        let follow_link = move |from: ChangePosition, distance: u32| {
            let position = from.checked_sub(u64::from(distance))?;
            if distance == 0 || position < chunks.first() {
                return None;
            }
            // A link may be unset or out of date, and point to an unrelated change by coincidence.
            chunks.at(position).is_of(chain, path).then_some(position)
        };

        let distance_to_head = (chunks.next() as u32).wrapping_sub(newest);
        let head = follow_link(chunks.next(), distance_to_head);
        let previous = move |&position: &ChangePosition| {
            follow_link(position, chunks.at(position).previous[chain as usize].get())
        };
        std::iter::successors(head, previous)
            .map(|position| (position, chunks.at(position)))
            .take_while(move |(_, stored)| stored.zxid > since)
    }
}

impl StoredChange {
    /// Whether this change belongs to the given chain of `path`.
    fn is_of(&self, chain: Chain, path: &str) -> bool {
        match chain {
            Chain::Own => *self.path == *path,
            Chain::Children => parent_with_changed_children(self.kind, &self.path) == Some(path),
        }
    }
}

/// The path whose list of children this change concerns.
fn parent_with_changed_children(kind: ChangeKind, path: &ZnodePath) -> Option<&str> {
    match kind {
        ChangeKind::DataChanged => None,
        ChangeKind::Created | ChangeKind::Deleted => path.parent(),
    }
}

/// Estimated memory of a change at this path.
fn change_bytes(path: &ZnodePath) -> u64 {
    (CHANGE_BYTES + path.len()) as u64
}

impl HistoryChange {
    fn of(change: &Change, cache: &mut AclCheckCache<()>) -> Self {
        let mut is_readable = |acl| cache.get_or_check(acl, (), || is_readable(acl));
        let is_open = is_readable(&change.acl)
            && (change.acl.ptr_eq(&change.parent_acl) || is_readable(&change.parent_acl));
        let acls = (!is_open)
            .then(|| Box::new(ChangeAcls { own: change.acl.clone(), parent: change.parent_acl.clone() }));
        Self { path: change.path.clone(), kind: change.kind, acls }
    }
}
