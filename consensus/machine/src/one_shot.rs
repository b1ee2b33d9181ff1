//! Finds the first event that a one-shot watch has missed.
//!
//! The history of recent changes has the exact event if it reaches back far enough. Otherwise there
//! is a *gap* between the zxid at which the watch was waiting and the start of the history, and the
//! event is inferred from the znode's stat.

use proto::{EventKind, Zxid};

use crate::command::WatchKind;
use crate::history::{Chain, ChangePosition, History, StoredChange};
use crate::outcome::ChangeKind;
use crate::tree::Tree;
use crate::watch::{ArmedWatch, FiredEvent};

/// The first event of a one-shot watch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FirstEvent {
    /// Nothing has happened.
    Waiting,
    /// Only the client's list can tell whether something has happened.
    Unknown,
    /// The state of the tree implies this event.
    Inferred(EventKind),
    /// The history contains this event: the position of its change, its kind, and its transaction.
    Recorded(ChangePosition, EventKind, Zxid),
}

/// Returns the first event of a one-shot watch since it was set. This is part of `apply`.
pub(crate) fn first_event(
    tree: &Tree,
    history: &History,
    path: &str,
    kind: WatchKind,
    set_at: Zxid,
) -> Option<FiredEvent> {
    match (FirstEventSearch { tree, history, since: set_at }).first_of(path, kind) {
        FirstEvent::Waiting | FirstEvent::Unknown => None,
        FirstEvent::Recorded(_, kind, zxid) => Some(FiredEvent { zxid, kind }),
        // The exact zxid is unknown. This is an upper bound.
        FirstEvent::Inferred(kind) => Some(FiredEvent { zxid: history.pruned_to().max(set_at.next()), kind }),
    }
}

/// A search for the first events after `since`.
pub(crate) struct FirstEventSearch<'a> {
    pub(crate) tree: &'a Tree,
    pub(crate) history: &'a History,
    pub(crate) since: Zxid,
}

impl FirstEventSearch<'_> {
    /// The first event of a watch that was waiting at `since`. Its kind proves whether the znode
    /// existed then.
    pub(crate) fn first_of(&self, path: &str, kind: WatchKind) -> FirstEvent {
        if !kind.is_one_shot() {
            return FirstEvent::Waiting;
        }

        // If the znode's existence at the end of the gap contradicts the kind of the watch, the
        // znode was created or deleted within the gap.
        let first = self.first_change(Chain::Own, path).map(|(_, change)| change.kind);
        let znode = self.tree.get(path);
        let was_missing_after_gap = first.map_or(znode.is_none(), |kind| kind == ChangeKind::Created);
        if kind == WatchKind::Exist && !was_missing_after_gap {
            return FirstEvent::Inferred(EventKind::Created);
        }
        let was_deleted = was_missing_after_gap || znode.is_some_and(|znode| self.is_in_gap(znode.czxid));
        if kind != WatchKind::Exist && was_deleted {
            return FirstEvent::Inferred(EventKind::Deleted);
        }

        self.recorded(path, kind).or_else(|| self.shown_by_stat(path, kind)).unwrap_or(FirstEvent::Waiting)
    }

    /// The first event of a replicated watch. The client may have set the watch several times at
    /// this path, and may have seen neither the last event nor the last reply. So this returns the
    /// first event that the client has not seen, not the first one since the watch was last set.
    pub(crate) fn first_of_replicated(&self, path: &str, watch: &ArmedWatch) -> FirstEvent {
        let pruned_to = self.history.pruned_to();
        match watch.fired {
            // It has fired, and the history has dropped that change.
            Some(fired) if fired.zxid <= pruned_to => FirstEvent::Inferred(fired.kind),
            // It was already waiting at `since`, and has not fired.
            None if watch.set_at <= self.since => FirstEvent::Waiting,
            // It was set after `since`, so its kind says nothing about the znode at `since`.
            None if self.since < pruned_to => {
                let first = self.shown_by_stat(path, watch.kind).or_else(|| self.recorded(path, watch.kind));
                first.unwrap_or(FirstEvent::Unknown)
            }
            _ => self.recorded(path, watch.kind).unwrap_or(FirstEvent::Waiting),
        }
    }

    /// The first event in the history.
    fn recorded(&self, path: &str, kind: WatchKind) -> Option<FirstEvent> {
        if kind != WatchKind::Child {
            let (position, change) = self.first_change(Chain::Own, path)?;
            return Some(FirstEvent::Recorded(position, change.kind.event(), change.zxid));
        }

        // A child watch fires when its znode is deleted or its children change, whichever is first.
        let deletion = self.first_deletion(path);
        if let Some((position, change)) = self.first_change(Chain::Children, path)
            && deletion.is_none_or(|(deleted_at, _)| position < deleted_at)
        {
            return Some(FirstEvent::Recorded(position, EventKind::ChildrenChanged, change.zxid));
        }
        let (position, change) = deletion?;
        Some(FirstEvent::Recorded(position, EventKind::Deleted, change.zxid))
    }

    /// The event in the gap that the zxids of the znode prove.
    fn shown_by_stat(&self, path: &str, kind: WatchKind) -> Option<FirstEvent> {
        let znode = self.tree.get(path)?;
        let (zxid, event) = match kind {
            WatchKind::Child if znode.pzxid() == znode.czxid => return None,
            WatchKind::Child => (znode.pzxid(), EventKind::ChildrenChanged),
            _ if self.is_in_gap(znode.czxid) => (znode.czxid, EventKind::Created),
            _ => (znode.mzxid, EventKind::DataChanged),
        };
        self.is_in_gap(zxid).then_some(FirstEvent::Inferred(event))
    }

    fn first_change(&self, chain: Chain, path: &str) -> Option<(ChangePosition, &StoredChange)> {
        self.history.first_change(self.tree, chain, path, self.since)
    }

    fn first_deletion<'a>(&'a self, path: &'a str) -> Option<(ChangePosition, &'a StoredChange)> {
        // This avoids a walk through all writes of a busy znode.
        if self.tree.get(path).is_some_and(|znode| znode.czxid <= self.since) {
            return None;
        }
        let changes = self.history.znode_changes(self.tree, path, self.since);
        changes.filter(|(_, change)| change.kind == ChangeKind::Deleted).last()
    }

    /// Whether a transaction is after `since` and older than the history.
    fn is_in_gap(&self, zxid: Zxid) -> bool {
        self.since < zxid && zxid <= self.history.pruned_to()
    }
}
