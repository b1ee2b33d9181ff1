//! Finds the missed event of a one-shot watch in a `setWatches` list, whose zxid may be wrong.
//!
//! A list normally carries a zxid at which all its watches were waiting. The kind of a watch then
//! tells whether its znode existed at that zxid, and the history has the first event after it.
//!
//! But the Python client aiozk always sends 0, and other clients send a zxid of an earlier session.
//! A data watch may then be on a znode that did not exist yet at that zxid, which would look like a
//! deletion. So the zxid is trusted only if nothing contradicts it. Otherwise the event comes from
//! the replicated watch, or from the stat of the znode as in ZooKeeper.

use proto::{EventKind, SessionId, Zxid};

use crate::Machine;
use crate::command::WatchKind;
use crate::one_shot::{FirstEvent, FirstEventSearch};
use crate::outcome::ChangeKind;
use crate::watch::ArmedWatch;

/// A one-shot watch in a `setWatches` request.
pub(super) struct ListedWatch<'a> {
    pub(super) machine: &'a Machine,
    pub(super) session: SessionId,
    pub(super) path: &'a str,
    pub(super) kind: WatchKind,
    /// The zxid that the list names.
    pub(super) since: Zxid,
}

impl ListedWatch<'_> {
    /// Returns the event that the watch has missed. A zxid below `current_from` is stale.
    pub(super) fn first_event(&self, current_from: Zxid) -> FirstEvent {
        let Self { machine, session, path, kind, since } = *self;
        let search = |since| FirstEventSearch { tree: &machine.tree, history: &machine.history, since };
        let replicated = machine.watches.armed(session, path, kind);

        if since >= current_from && self.may_have_been_waiting(replicated) {
            return search(since).first_of(path, kind);
        }

        // If the client has seen the event of the replicated watch, it lists a later watch.
        let seen = since.max(current_from);
        match replicated.filter(|watch| watch.fired.is_some_and(|event| event.zxid > seen)) {
            Some(watch) => search(watch.set_at).first_of_replicated(path, &watch),
            None => self.shown_by_tree().map_or(FirstEvent::Waiting, FirstEvent::Inferred),
        }
    }

    /// Whether a watch of this kind can have been set by the zxid of the list.
    fn may_have_been_waiting(&self, replicated: Option<ArmedWatch>) -> bool {
        let Machine { tree, history, .. } = self.machine;
        if self.since < history.pruned_to() {
            return replicated.is_none_or(|watch| watch.set_at <= self.since);
        }
        history.was_missing_at(tree, self.path, self.since) == (self.kind == WatchKind::Exist)
    }

    /// Compares the present znode with the list, as ZooKeeper does. The kind of the watch proves
    /// only that the znode existed, or was missing, at some time.
    fn shown_by_tree(&self) -> Option<EventKind> {
        let Some(znode) = self.machine.tree.get(self.path) else {
            return (self.kind != WatchKind::Exist).then_some(EventKind::Deleted);
        };
        let (changed_at, event) = match self.kind {
            WatchKind::Exist => return Some(EventKind::Created),
            WatchKind::Child => (znode.pzxid(), EventKind::ChildrenChanged),
            _ => (znode.mzxid, EventKind::DataChanged),
        };

        // A creation does not fire this watch, unless it was set on an earlier znode at this path.
        let has_changed =
            changed_at > self.since && (changed_at != znode.czxid || self.may_have_been_deleted());
        has_changed.then_some(event)
    }

    /// Whether an earlier znode at this path may have been deleted.
    fn may_have_been_deleted(&self) -> bool {
        let Machine { tree, history, .. } = self.machine;
        let mut changes = history.znode_changes(tree, self.path, Zxid::ZERO);
        self.since < history.pruned_to() || changes.any(|(_, change)| change.kind == ChangeKind::Deleted)
    }
}
