//! Finds the last event of each watched znode, for transactions that the history no longer has.
//!
//! The *gap* is the range between the last zxid that a client has seen and the start of the
//! history. The zxids in a znode's stat prove a creation or a write in that range, and the
//! [deletion logs](crate::watch::Deletions) have the rest. Events carry no data, so these last
//! events are enough to make a cache right. `docs/internals/watches.md` has the background.

use std::collections::VecDeque;

use proto::path::ancestors;
use proto::{EventKind, SessionId, ZnodePath, Zxid};

use super::logged_deletions::{DeletionForgotten, LoggedDeletions};
use super::noted_deletion::{NotedDeletion, noted_deletion};
use super::recipient::FoundEvent;
use super::watched_paths::WatchedPaths;
use crate::Machine;
use crate::tree::Tree;
use crate::znode::Znode;

/// The search in one gap. It has three phases, and each [step](Self::step) does little work:
///
/// 1. The logged deletions. They come first, because a znode may have been created again.
/// 2. The watched znodes themselves, which [`Self::new`] has examined all at once.
/// 3. A walk through the subtrees of recursive watches.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Gap {
    /// The gap begins after this transaction.
    pub(super) since: Zxid,
    /// The last transaction in the gap.
    pub(super) until: Zxid,
    /// The client has received the events of the history from `until` up to this zxid.
    sent_until: Zxid,
    /// Whether a watched znode may have changed in the gap, so that earlier events may be hidden.
    pub(super) may_hide_events: bool,
    deletions: LoggedDeletions,
    /// The events that are ready to be sent, each with the zxid that proves it.
    events: VecDeque<(Zxid, FoundEvent)>,
    /// The roots of the subtrees that are still to be walked. The first one is being walked.
    roots: VecDeque<ZnodePath>,
    /// The position of the walk in the first subtree; `None` before its root.
    last_compared: Option<ZnodePath>,
}

/// The result of one step.
pub(super) enum GapStep {
    /// An event, with the zxid that proves it.
    Event(Zxid, FoundEvent),
    /// No event yet.
    Searching,
    /// No further event.
    Finished,
}

impl Gap {
    /// Begins the search. The client has received the events of the history up to `sent_until`.
    pub(super) fn new(
        machine: &Machine,
        session: SessionId,
        watches: &WatchedPaths,
        (since, until): (Zxid, Zxid),
        sent_until: Zxid,
    ) -> Self {
        let mut gap = Self {
            since,
            until,
            sent_until,
            may_hide_events: false,
            deletions: LoggedDeletions::new(machine, session, watches, (since, until)),
            events: VecDeque::new(),
            roots: VecDeque::new(),
            last_compared: None,
        };

        // Of two watches at one path, the older zxid counts.
        let mut paths: Vec<_> = watches.iter().filter(|(_, since)| *since < until).collect();
        paths.sort_unstable();
        paths.dedup_by_key(|(path, _)| *path);

        for (path, watched_since) in paths {
            let surviving = gap.find_watched(machine, session, path, watched_since.max(since));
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

    /// Whether the logs have forgotten deletions that the client was sent, but has not confirmed.
    pub(super) const fn has_skipped_unconfirmed(&self) -> bool {
        self.deletions.has_skipped_unconfirmed
    }

    /// Looks at one more deletion or znode.
    ///
    /// # Errors
    /// If the client has missed a deletion that no log has any more.
    pub(super) fn step(
        &mut self,
        machine: &Machine,
        watches: &WatchedPaths,
    ) -> Result<GapStep, DeletionForgotten> {
        if !self.deletions.is_finished() {
            let Some((zxid, deletion)) = self.deletions.step(machine, watches)? else {
                return Ok(GapStep::Searching);
            };
            self.may_hide_events = true;
            let is_outdated = self.is_deletion_outdated(&machine.tree, &deletion.path);
            return Ok(if is_outdated { GapStep::Searching } else { GapStep::Event(zxid, deletion) });
        }

        Ok(match self.events.pop_front() {
            Some((zxid, event)) => GapStep::Event(zxid, event),
            None if self.roots.is_empty() => GapStep::Finished,
            None => {
                self.compare_next(&machine.tree, watches);
                GapStep::Searching
            }
        })
    }

    /// Whether the client has already heard that this znode was created again. The last event of a
    /// znode that exists must not be "deleted".
    fn is_deletion_outdated(&self, tree: &Tree, path: &str) -> bool {
        tree.get(path).is_some_and(|znode| self.until < znode.czxid && znode.czxid <= self.sent_until)
    }

    /// Compares one more znode of the first subtree.
    fn compare_next(&mut self, tree: &Tree, watches: &WatchedPaths) {
        let Some(root) = self.roots.front() else { return };
        let next = match &self.last_compared {
            None => tree.get(root),
            Some(last) => successor(tree, root, last),
        };
        let is_root_deleted = next.is_none() && self.last_compared.is_none();
        self.may_hide_events |= is_root_deleted;
        self.last_compared = next.map(|znode| znode.path.clone());

        match next {
            None => drop(self.roots.pop_front()),
            Some(znode) => self.compare(watches, znode),
        }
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

    /// Returns a watched znode, if it has existed ever since the end of the gap. Below the level of
    /// the deletion logs, it also finds the deletion of that znode.
    fn find_watched<'a>(
        &mut self,
        machine: &'a Machine,
        session: SessionId,
        path: &ZnodePath,
        since: Zxid,
    ) -> Option<&'a Znode> {
        let Machine { tree, history, .. } = machine;
        let was_missing = history.was_missing_at(tree, path, self.until);
        let was_never_deleted = if machine.feature_level().logs_deletions() {
            // A log leaves out a deletion if the history has a later change.
            history.znode_changes(tree, path, since).next().is_none()
        } else {
            let noted = noted_deletion(machine, session, path, (since, self.until));
            if let NotedDeletion::At(zxid) = noted
                && zxid <= self.until
                && !self.is_deletion_outdated(tree, path)
            {
                let event = FoundEvent { id: None, kind: EventKind::Deleted, path: path.clone(), acl: None };
                self.events.push_back((zxid, event));
            }
            noted == NotedDeletion::None
        };

        let surviving = tree.get(path).filter(|znode| znode.czxid <= self.until);
        self.may_hide_events |= surviving.is_none() && !(was_missing && was_never_deleted);
        surviving
    }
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
