//! Infers the events of persistent watches for transactions that the history no longer has.
//!
//! The *gap* is the range between the last zxid that a client has seen and the start of the
//! history. The zxids in a znode's stat prove a creation or a write in that range. A missing znode,
//! however, may never have existed, so a deletion needs a *witness*: either the replicated watch,
//! which notes a deletion that its client has missed, or the member that followed ZooKeeper during
//! a migration. `docs/internals/watches.md` has the background.

use std::collections::VecDeque;

use proto::limits::CATCH_UP_ZNODES_MAX;
use proto::path::ancestors;
use proto::{EventKind, ZnodePath, Zxid};

use super::recipient::{FoundEvent, Recipient};
use super::watched_paths::WatchedPaths;
use crate::Machine;
use crate::command::WatchKind;
use crate::tree::Tree;
use crate::znode::Znode;

/// The inference for one gap. It has two phases:
///
/// 1. [`Self::new`] examines the watched znodes themselves, all at once.
/// 2. [`Self::compare_next`] walks the subtrees of recursive watches, one znode per call.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Gap {
    /// The gap begins after this transaction.
    pub(super) since: Zxid,
    /// The last transaction in the gap.
    pub(super) until: Zxid,
    /// The events that are ready to be sent, each with the zxid that proves it.
    pub(super) events: VecDeque<(Zxid, FoundEvent)>,
    /// Whether a watched znode may have changed in the gap, so that the events may be incomplete.
    pub(super) may_hide_events: bool,
    /// The roots of the subtrees that are still to be walked. The first one is being walked.
    roots: VecDeque<ZnodePath>,
    /// The position of the walk in the first subtree; `None` before its root.
    last_compared: Option<ZnodePath>,
    /// How many more znodes the walk may compare before it gives up.
    znodes_left: usize,
}

impl Gap {
    /// Infers the events of the watched znodes themselves. The client has received the events of
    /// the history up to `sent_until`.
    pub(super) fn new(
        machine: &Machine,
        recipient: &Recipient,
        watches: &WatchedPaths,
        (since, until): (Zxid, Zxid),
        sent_until: Zxid,
    ) -> Self {
        let mut gap = Self {
            since,
            until,
            events: VecDeque::new(),
            may_hide_events: false,
            roots: VecDeque::new(),
            last_compared: None,
            znodes_left: CATCH_UP_ZNODES_MAX,
        };

        // Of two watches at one path, the older zxid counts.
        let mut paths: Vec<_> = watches.iter().filter(|(_, since)| *since < until).collect();
        paths.sort_unstable();
        paths.dedup_by_key(|(path, _)| *path);

        for (path, watched_since) in paths {
            let surviving =
                gap.infer_deletion(machine, recipient, path, watched_since.max(since), sent_until);
            let Some(znode) = surviving else { continue };

            // `compare_next` walks the subtrees of recursive watches from their outermost roots.
            let is_walked = |path: &str| watches.covers_recursively(until, path);
            if !is_walked(path) {
                gap.compare(watches, znode);
            } else if !path.parent().is_some_and(is_walked) {
                gap.roots.push_back(path.clone());
            }
        }
        gap
    }

    /// Compares one more znode of the watched subtrees. Returns false if none is left.
    pub(super) fn compare_next(&mut self, tree: &Tree, watches: &WatchedPaths) -> bool {
        let Some(root) = self.roots.front() else { return false };
        let next = match &self.last_compared {
            None => tree.get(root),
            Some(last) => successor(tree, root, last),
        };
        let is_root_deleted = next.is_none() && self.last_compared.is_none();
        self.may_hide_events |= is_root_deleted;
        self.last_compared = next.map(|znode| znode.path.clone());

        match next {
            None => drop(self.roots.pop_front()),
            Some(_) if self.znodes_left == 0 => {
                self.may_hide_events = true;
                self.roots.clear();
            }
            Some(znode) => {
                self.znodes_left -= 1;
                self.compare(watches, znode);
            }
        }
        true
    }

    /// Infers the events that the zxids in the stat of a znode prove.
    fn compare(&mut self, watches: &WatchedPaths, znode: &Znode) {
        let is_new = |zxid, kind| self.since < zxid && watches.covers(zxid, kind, &znode.path);
        let is_missed = |zxid, kind| zxid <= self.until && is_new(zxid, kind);
        let mut add_event = |zxid, kind| {
            let acl = Some(znode.acl.clone());
            self.events.push_back((zxid, FoundEvent { id: None, kind, path: znode.path.clone(), acl }));
        };

        if is_missed(znode.czxid, EventKind::Created) {
            add_event(znode.czxid, EventKind::Created);
        } else if is_missed(znode.mzxid, EventKind::DataChanged) {
            add_event(znode.mzxid, EventKind::DataChanged);
        }
        let have_children_changed = znode.pzxid() != znode.czxid;
        if have_children_changed && is_missed(znode.pzxid(), EventKind::ChildrenChanged) {
            add_event(znode.pzxid(), EventKind::ChildrenChanged);
        }

        // A stat records only the last change of each kind, so earlier ones may be hidden.
        self.may_hide_events |= is_new(znode.newest_zxid(), EventKind::DataChanged);
    }

    /// Infers the deletion of a watched znode. Returns the znode if it has existed ever since the
    /// end of the gap.
    fn infer_deletion<'a>(
        &mut self,
        machine: &'a Machine,
        recipient: &Recipient,
        path: &ZnodePath,
        since: Zxid,
        sent_until: Zxid,
    ) -> Option<&'a Znode> {
        let Machine { tree, history, .. } = machine;
        let znode = tree.get(path);
        let was_missing = history.was_missing_at(tree, path, self.until);
        let evidence = deletion_since(machine, recipient, path, since);

        let deletion = match evidence {
            Deletion::At(zxid) if zxid <= self.until => Some(zxid),
            // At this feature level, watches note no deletions. A spurious event is better than a
            // lost one.
            Deletion::Unknown if !machine.features().remembers_deletions => {
                (was_missing && since >= recipient.imported.until).then_some(self.until)
            }
            Deletion::At(_) | Deletion::Unknown | Deletion::None => None,
        };

        // The last event of a znode that exists must not be "deleted".
        let is_outdated = znode.is_some_and(|znode| self.until < znode.czxid && znode.czxid <= sent_until);
        if !is_outdated && let Some(zxid) = deletion {
            let event = FoundEvent { id: None, kind: EventKind::Deleted, path: path.clone(), acl: None };
            self.events.push_back((zxid, event));
        }

        let surviving = znode.filter(|znode| znode.czxid <= self.until);
        let was_missing_throughout = was_missing && evidence == Deletion::None;
        self.may_hide_events |= surviving.is_none() && !was_missing_throughout;
        surviving
    }
}

/// What is known about the deletions of a znode that the history lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deletion {
    /// The znode was last deleted at this zxid.
    At(Zxid),
    /// The znode was certainly not deleted.
    None,
    /// Nothing proves a deletion, and nothing rules it out.
    Unknown,
}

/// Looks for evidence that `path` was deleted after `since`, or that it was not.
fn deletion_since(machine: &Machine, recipient: &Recipient, path: &ZnodePath, since: Zxid) -> Deletion {
    let imported = &recipient.imported;
    let kinds = [WatchKind::Persistent, WatchKind::Recursive].into_iter();
    let mut watches = kinds.filter_map(|kind| machine.watches.armed(recipient.session, path, kind));

    let noted_at_watches = watches.clone().filter_map(|watch| watch.missed_deletion);
    let noted_at_zookeeper = imported.paths.get(path).copied();
    if let Some(last) = noted_at_watches.chain(noted_at_zookeeper).max()
        && last > since
    {
        return Deletion::At(last);
    }

    // Each of these three witnesses would have shown a deletion.
    let was_watched = machine.features().remembers_deletions && watches.any(|watch| watch.set_at <= since);
    let was_followed = imported.since <= since && machine.history.pruned_to() <= imported.until;
    let ancestor = ancestors(path).find_map(|ancestor| machine.tree.get(ancestor));
    let is_ancestor_unchanged = ancestor.is_some_and(|ancestor| ancestor.pzxid() <= since);
    if was_watched || was_followed || is_ancestor_unchanged { Deletion::None } else { Deletion::Unknown }
}

/// The znode after `last` in a walk through a subtree, parents first. `last` need not exist.
fn successor<'a>(tree: &'a Tree, root: &str, last: &str) -> Option<&'a Znode> {
    if let Some(first_child) = tree.get(last).and_then(|znode| znode.children().next()) {
        return tree.get(first_child);
    }

    // The walk climbs towards the root until a znode has a next sibling.
    let next_sibling = |path: &str| {
        let mut siblings = tree.get(proto::path::parent(path)?)?.children_from(path);
        siblings.find(|sibling| sibling.as_str() != path)
    };
    let mut below_root = std::iter::once(last).chain(ancestors(last)).take_while(|path| *path != root);
    tree.get(below_root.find_map(next_sibling)?)
}
