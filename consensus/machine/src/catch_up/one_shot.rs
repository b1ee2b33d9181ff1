//! Finds the first event that a one-shot watch has missed.

use proto::{Event, EventKind, Text, ZnodePath};

use super::delivered::{DeliveredEvents, RecordedEvent};
use super::distinct;
use super::event_search::EventSearch;
use crate::command::WatchKind;
use crate::history::{ChangePosition, StoredChange};
use crate::outcome::ChangeKind;
use crate::watch::ArmedWatch;
use crate::znode::Znode;

/// The first event of a one-shot watch.
#[derive(Clone, Copy, Debug)]
pub(super) enum FirstEvent<'a> {
    /// Nothing has happened.
    Waiting,
    /// The state of the tree implies this event.
    Inferred(EventKind),
    /// The history contains this event.
    Recorded(ChangePosition, EventKind, &'a StoredChange),
}

impl<'a> EventSearch<'a> {
    /// Records the events of those one-shot watches that fired, and returns those that are still
    /// waiting. Skips watches that an earlier list of this connection has left waiting: they
    /// receive their event when it happens, or have received it.
    pub(super) fn one_shot_watches(
        &mut self,
        kind: WatchKind,
        paths: &[Text],
        delivered: &mut DeliveredEvents,
    ) -> Vec<Text> {
        let mut waiting = Vec::new();
        for text in distinct(paths) {
            let Ok(path) = ZnodePath::parse(text) else {
                waiting.push(text.clone());
                continue;
            };
            if delivered.is_waiting(kind, &path) {
                continue;
            }
            let first = self.first_since(&path, kind);
            if self.record_first(path.clone(), first) {
                delivered.set_waiting(kind, &path);
                waiting.push(text.clone());
            }
        }
        waiting
    }

    /// Records the first event of a one-shot watch. Returns whether the watch is still waiting.
    pub(super) fn record_first(&mut self, path: ZnodePath, first: FirstEvent<'_>) -> bool {
        match first {
            FirstEvent::Waiting => return true,
            FirstEvent::Inferred(kind) => self.inferred.push(Event { zxid: None, kind, path }),
            FirstEvent::Recorded(position, kind, change) => {
                let is_readable = self.is_readable(position, kind);
                let event = Event { zxid: Some(change.zxid), kind, path };
                self.recorded.push(RecordedEvent { position, is_one_shot: true, is_readable, event });
            }
        }
        false
    }

    /// Computes the first event of a replicated one-shot watch. The client may have set the watch
    /// several times at this path and may have seen neither the event nor the answer of the last
    /// time. So the first event that the client has not seen counts, not the first one since the
    /// watch was set last.
    pub(super) fn first_of_replicated(&self, path: &'a str, watch: &ArmedWatch) -> FirstEvent<'a> {
        let pruned_to = self.history.pruned_to();
        let since = match watch.fired {
            Some(fired) if fired.zxid <= self.since => return FirstEvent::Waiting,
            _ if self.since >= pruned_to => self.since,
            Some(fired) if fired.zxid <= pruned_to => return FirstEvent::Inferred(fired.kind),
            Some(_) => pruned_to,
            None if watch.set_at > self.since => return self.first_since(path, watch.kind),
            None => return FirstEvent::Waiting,
        };
        let own = self.history.znode_changes(self.tree, path, since);
        let first = match watch.kind {
            WatchKind::Child => {
                let deleted = own.filter(|(_, change)| change.kind == ChangeKind::Deleted).last();
                let deleted = deleted.map(|found| (found, EventKind::Deleted));
                let changed = self.history.children_changes(self.tree, path, since).last();
                let changed = changed.map(|found| (found, EventKind::ChildrenChanged));
                deleted.into_iter().chain(changed).min_by_key(|((position, _), _)| *position)
            }
            _ => own.last().map(|found| (found, found.1.kind.event())),
        };
        first.map_or(FirstEvent::Waiting, |((position, change), kind)| {
            FirstEvent::Recorded(position, kind, change)
        })
    }

    pub(super) fn first_since(&self, path: &'a str, kind: WatchKind) -> FirstEvent<'a> {
        match kind {
            WatchKind::Data => self.first_of_data(path),
            WatchKind::Exist => self.first_of_exist(path),
            WatchKind::Child => self.first_of_child(path),
            WatchKind::Persistent | WatchKind::Recursive => FirstEvent::Waiting,
        }
    }

    /// The first event of a watch on an existing znode.
    fn first_of_data(&self, path: &'a str) -> FirstEvent<'a> {
        let first = self.history.znode_changes(self.tree, path, self.since).last();
        match (first, self.tree.get(path)) {
            (first, znode) if self.was_replaced_in_gap(first, znode) => {
                FirstEvent::Inferred(EventKind::Deleted)
            }
            (Some((position, change)), _) => FirstEvent::Recorded(position, change.kind.event(), change),
            (None, Some(znode)) if self.is_in_gap(znode.mzxid) => {
                FirstEvent::Inferred(EventKind::DataChanged)
            }
            (None, _) => FirstEvent::Waiting,
        }
    }

    /// The first event of a watch on a path without a znode.
    fn first_of_exist(&self, path: &'a str) -> FirstEvent<'a> {
        match self.history.znode_changes(self.tree, path, self.since).last() {
            Some((position, change)) if change.kind == ChangeKind::Created => {
                FirstEvent::Recorded(position, EventKind::Created, change)
            }
            None if self.tree.get(path).is_none() => FirstEvent::Waiting,
            // The znode already existed before its first change in the history.
            _ => FirstEvent::Inferred(EventKind::Created),
        }
    }

    /// The first event of a watch on the children of an existing znode.
    fn first_of_child(&self, path: &'a str) -> FirstEvent<'a> {
        let (mut first, mut deleted) = (None, None);
        for found in self.history.znode_changes(self.tree, path, self.since) {
            first = Some(found);
            if found.1.kind == ChangeKind::Deleted {
                deleted = Some(found);
            }
        }
        let znode = self.tree.get(path);
        if self.was_replaced_in_gap(first, znode) {
            return FirstEvent::Inferred(EventKind::Deleted);
        }
        let changed = self.history.children_changes(self.tree, path, self.since).last();
        match (deleted, changed, znode) {
            (Some((position, change)), None, _) => FirstEvent::Recorded(position, EventKind::Deleted, change),
            (Some((position, change)), Some((later, _)), _) if position < later => {
                FirstEvent::Recorded(position, EventKind::Deleted, change)
            }
            (_, Some((position, change)), _) => {
                FirstEvent::Recorded(position, EventKind::ChildrenChanged, change)
            }
            (None, None, Some(znode)) if self.is_in_gap(znode.pzxid()) => {
                FirstEvent::Inferred(EventKind::ChildrenChanged)
            }
            (None, None, _) => FirstEvent::Waiting,
        }
    }

    /// Whether a znode that existed at `since` was deleted in the gap, even if another one was
    /// created at its path.
    fn was_replaced_in_gap(
        &self,
        first: Option<(ChangePosition, &StoredChange)>,
        znode: Option<&Znode>,
    ) -> bool {
        match (first, znode) {
            (Some((_, change)), _) if change.kind == ChangeKind::Created => true,
            (_, Some(znode)) => self.is_in_gap(znode.czxid),
            (first, None) => first.is_none(),
        }
    }
}
