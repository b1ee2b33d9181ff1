//! Collects the events that the watches of one request have missed.

use proto::{Event, EventKind, Permissions, ZnodePath, Zxid};

use super::CatchUp;
use super::delivered::{DeliveredEvents, RecordedEvent};
use crate::acl::PermissionCheck;
use crate::command::Identities;
use crate::history::{ChangePosition, History, StoredChange};
use crate::tree::Tree;
use crate::znode::Znode;

/// A search for missed events, and those found so far.
pub(super) struct EventSearch<'a> {
    pub(super) tree: &'a Tree,
    pub(super) history: &'a History,
    /// The last zxid that the client has seen. It is updated for each persistent watch.
    pub(super) since: Zxid,
    permission: PermissionCheck<'a>,
    /// Inferred from the tree, in the order of the watch lists.
    pub(super) inferred: Vec<Event>,
    /// Found in the history.
    pub(super) recorded: Vec<RecordedEvent>,
}

impl<'a> EventSearch<'a> {
    /// Creates a search for the events after `since` that a client with these identities may see.
    pub(super) fn new(tree: &'a Tree, history: &'a History, since: Zxid, identities: Identities<'a>) -> Self {
        let permission = PermissionCheck::new(identities);
        Self { tree, history, since, permission, inferred: Vec::new(), recorded: Vec::new() }
    }

    /// Adds the events of the persistent and recursive watches, each since its zxid. Returns all
    /// events that the connection has not received yet, and whether they are everything that these
    /// watches missed.
    pub(super) fn finish(
        mut self,
        persistent: Vec<(ZnodePath, Zxid)>,
        recursive: Vec<(ZnodePath, Zxid)>,
        delivered: &mut DeliveredEvents,
    ) -> CatchUp {
        self.persistent_watches(&persistent);
        self.recursive_watches(&recursive);
        let Self { inferred, recorded, history, .. } = self;
        let caught_up = delivered.deduplicate(history, inferred, recorded);
        let mut all = persistent.iter().chain(&recursive).peekable();
        let is_complete = all.peek().is_none()
            || caught_up.is_complete && all.all(|(_, since)| *since >= history.pruned_to());
        delivered.delivered_since(persistent, recursive);
        CatchUp { is_complete, ..caught_up }
    }

    /// Whether a transaction is after `since` and older than the history.
    pub(super) fn is_in_gap(&self, zxid: Zxid) -> bool {
        self.since < zxid && zxid <= self.history.pruned_to()
    }

    pub(super) fn infer(&mut self, kind: EventKind, path: &ZnodePath, znode: &Znode) {
        if self.permission.permits(&znode.acl, Permissions::READ) {
            self.inferred.push(Event { zxid: None, kind, path: path.clone() });
        }
    }

    pub(super) fn record(
        &mut self,
        position: ChangePosition,
        change: &StoredChange,
        kind: EventKind,
        path: &ZnodePath,
    ) {
        if self.is_readable(position, kind) {
            let event = Event { zxid: Some(change.zxid), kind, path: path.clone() };
            self.recorded.push(RecordedEvent { position, is_one_shot: false, is_readable: true, event });
        }
    }

    /// Whether the client could read the znode at the time of the change, by the ACL of that time.
    pub(super) fn is_readable(&self, position: ChangePosition, kind: EventKind) -> bool {
        self.history.acls(position).is_none_or(|acls| {
            let acl = if kind == EventKind::ChildrenChanged { &acls.parent } else { &acls.own };
            self.permission.permits(acl, Permissions::READ)
        })
    }
}
