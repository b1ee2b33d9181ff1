//! Reads the history from older to newer changes.
//!
//! A change is addressed by its *position*, a consecutive number. Changes are stored in *chunks*,
//! each with a Bloom filter of its paths, which lets a reader skip chunks outside the subtrees that
//! it wants. A *chain* links the changes of one path, or of its children, from newest to oldest.

use proto::{Acl, ArcSlice, EventKind, Zxid};

use super::path_filter::PathHash;
use super::{Chain, ChangePosition, History, StoredChange, parent_with_changed_children};
use crate::event_id::EventId;
use crate::outcome::ChangeKind;
use crate::tree::Tree;

/// With more paths than this, reading a chunk is faster than testing its filter for each.
pub(crate) const FILTERED_ROOTS_MAX: usize = 64;

/// Up to this length, following a path's chain of changes is always the fastest search.
const SHORT_CHAIN: usize = 32;

/// The subtrees that a reader wants; `None` for all.
pub(crate) struct SubtreeFilter(Option<Vec<PathHash>>);

impl History {
    /// The position of the first change of this transaction, or of the next one that has changes.
    pub(crate) fn position_of(&self, zxid: Zxid) -> ChangePosition {
        self.chunks.position_of(zxid)
    }

    /// The change at a position; `None` after the newest one.
    pub(crate) fn get(&self, position: ChangePosition) -> Option<&StoredChange> {
        (position < self.chunks.next()).then(|| self.chunks.at(position))
    }

    /// The number of changes before this one in its transaction. Unlike the position, it is the
    /// same after a snapshot.
    pub(crate) fn ordinal(&self, position: ChangePosition) -> u32 {
        u32::try_from(position - self.position_of(self.chunks.at(position).zxid)).unwrap_or(u32::MAX)
    }

    /// The id of the znode's own event, for the change at `position`. Passing the id of the
    /// preceding change as `previous` saves a binary search.
    pub(crate) fn event_id(
        &self,
        position: ChangePosition,
        change: &StoredChange,
        previous: Option<EventId>,
    ) -> EventId {
        let ordinal = match previous {
            Some(previous) if previous.zxid == change.zxid => previous.ordinal + 1,
            Some(_) => 0,
            None => self.ordinal(position),
        };
        EventId { zxid: change.zxid, ordinal, kind: change.kind.event() }
    }

    /// The ACL that decides who may receive an event of this change; `None` if everybody may.
    pub(crate) fn acl_of_event(&self, position: ChangePosition, kind: EventKind) -> Option<&ArcSlice<Acl>> {
        self.acls(position)
            .map(|acls| if kind == EventKind::ChildrenChanged { &acls.parent } else { &acls.own })
    }

    /// The filter for the subtrees at these paths.
    pub(crate) fn filter<'a>(&self, roots: impl ExactSizeIterator<Item = &'a str>) -> SubtreeFilter {
        if roots.len() > FILTERED_ROOTS_MAX {
            return SubtreeFilter(None);
        }
        SubtreeFilter(Some(roots.map(|root| self.chunks.hash(root)).collect()))
    }

    /// A later position, if the filter rules out all changes from `position` until there.
    pub(crate) fn skip_chunk(
        &self,
        position: ChangePosition,
        filter: &SubtreeFilter,
    ) -> Option<ChangePosition> {
        self.chunks.skip(position, filter.0.as_deref()?)
    }

    /// The oldest change of a chain after `since`.
    ///
    /// The chain leads backwards, and is long for a busy znode. But a forward scan from `since`
    /// soon hits a change of such a znode, so the two searches alternate.
    pub(crate) fn first_change(
        &self,
        tree: &Tree,
        chain: Chain,
        path: &str,
        since: Zxid,
    ) -> Option<(ChangePosition, &StoredChange)> {
        let links = tree.last_changes(path);
        let head = match chain {
            Chain::Own => links.own,
            Chain::Children => links.children,
        };

        // Follow the chain backwards. For most znodes this finds the oldest change.
        let mut backwards = self.chain(head, chain, path, since);
        let (mut oldest, _) = backwards.by_ref().take(SHORT_CHAIN).last()?;

        // Only a long chain has changes left. Each step backwards now comes with a step forwards.
        let mut forwards = None;
        for (older, _) in backwards {
            let (position, hash) =
                forwards.get_or_insert_with(|| (self.position_of(since.next()), self.chunks.hash(path)));
            if self.chunks.at(*position).is_of(chain, path) {
                oldest = *position;
                break;
            }
            *position = self.chunks.skip(*position, &[*hash]).unwrap_or(*position + 1);
            oldest = older;
        }
        Some((oldest, self.chunks.at(oldest)))
    }

    /// Whether a path had no znode at `zxid`, or at the start of the history if that is later.
    pub(crate) fn was_missing_at(&self, tree: &Tree, path: &str, zxid: Zxid) -> bool {
        match self.first_change(tree, Chain::Own, path, zxid) {
            Some((_, next_change)) => next_change.kind == ChangeKind::Created,
            None => tree.get(path).is_none(),
        }
    }

    /// The zxid such that all later changes together fill `1 / divisor` of the history's capacity.
    /// For example, with room for 1,600 changes and a divisor of 16, it is 100 changes back.
    pub(crate) fn zxid_before_last(&self, divisor: u64) -> Zxid {
        let bytes_per_change = (self.bytes / self.len().max(1) as u64).max(1);
        let capacity = (self.limits.bytes / bytes_per_change).min(self.limits.changes as u64);
        let newer_changes = capacity / divisor;

        match self.chunks.next().checked_sub(newer_changes + 1) {
            Some(position) if position >= self.chunks.first() => self.chunks.at(position).zxid,
            _ => self.pruned_to,
        }
    }
}

impl StoredChange {
    /// The event of the znode, and that of its parent if the children have changed.
    pub(crate) fn events(&self) -> impl Iterator<Item = (EventKind, &str)> {
        let parent = parent_with_changed_children(self.kind, &self.path);
        let own = std::iter::once((self.kind.event(), self.path.as_str()));
        own.chain(parent.map(|parent| (EventKind::ChildrenChanged, parent)))
    }
}
