//! Turns the changes of a transaction into events (`proto/protocol.md`, "Transactions and events").

use std::cell::LazyCell;
use std::sync::Arc;

use machine::{AclCheckCache, Change, ChangeKind, EventId, WatchEvent, WatchKind, is_readable};
use proto::{Acl, ArcSlice, EventKind, Zxid};

use super::{State, WatchManager};
use crate::events::Event;

impl WatchManager {
    /// Fires the watches of these changes, in order. The caller holds the write lock on the
    /// replica, and has not delivered the reply to the write yet.
    pub fn trigger(&self, zxid: Zxid, changes: &[Change]) {
        if changes.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        if state.table.len() == 0 {
            return;
        }

        // The data may have grown.
        self.make_room(&mut state);

        let mut trigger = Trigger { manager: self, state: &mut state, acl_checks: AclCheckCache::default() };
        for (ordinal, change) in (0..).zip(changes) {
            trigger.change(EventId { zxid, ordinal, kind: change.kind.event() }, change);
        }
    }
}

/// Fires the watches of one transaction.
struct Trigger<'a> {
    manager: &'a WatchManager,
    /// The watch table, which stays locked for the whole transaction.
    state: &'a mut State,
    /// Remembers whether everybody may read an ACL, because many changes share one.
    acl_checks: AclCheckCache<()>,
}

impl Trigger<'_> {
    /// Fires the watches of the znode, and then those of its parent's children. As in ZooKeeper, a
    /// change without watches is not counted.
    fn change(&mut self, id: EventId, change: &Change) {
        let summaries = &self.manager.metrics.summaries;
        let summary = match change.kind {
            ChangeKind::Created => &summaries.node_created_watch_count,
            ChangeKind::DataChanged => &summaries.node_changed_watch_count,
            ChangeKind::Deleted => &summaries.node_deleted_watch_count,
        };
        if let watches @ 1.. = self.fire(id, &change.path, &change.acl) {
            summary.record(watches);
        }

        if change.kind != ChangeKind::DataChanged
            && let Some(parent) = change.path.parent()
        {
            let id = EventId { kind: EventKind::ChildrenChanged, ..id };
            if let watches @ 1.. = self.fire(id, parent, &change.parent_acl) {
                summaries.node_children_watch_count.record(watches);
            }
        }
    }

    /// Delivers one event, and returns the number of watches that it concerns. A connection may
    /// have several of them. It checks the ACL, and sends the event once.
    fn fire(&mut self, id: EventId, path: &str, acl: &ArcSlice<Acl>) -> u64 {
        // Most znodes are readable by all clients, and then no identity is checked.
        let is_public = self.acl_checks.get_or_check(acl, (), || is_readable(acl));
        let acl = (!is_public).then_some(acl);
        let event = LazyCell::new(|| Arc::new(Event::new(id, path, acl.cloned())));

        let mut watches = 0;
        for kind in [WatchKind::Data, WatchKind::Child].into_iter().filter(|kind| kind.reports(id.kind)) {
            let fired = self.state.table.fire(path, kind.into());
            for watcher in fired.iter().filter_map(|id| self.state.watchers[id as usize].as_ref()) {
                watcher.mailbox.push_event(Arc::clone(&event));
                watches += 1;
            }
        }

        // The queues come last, because a reader may send from them before it sees its mailbox.
        watches + self.manager.queues.append(WatchEvent { id, path, acl }) as u64
    }
}
