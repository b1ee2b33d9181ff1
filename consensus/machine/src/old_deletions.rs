//! Decides what becomes of the deletions that leave the history.
//!
//! They enter the [logs](crate::watch::Deletions) of the persistent watches that cover them. Most
//! of them have long reached all those watchers. To find that out for each deletion would take time
//! for each watcher, so the logs are searched for such deletions only when they are full.
//!
//! Level 3 has no such logs. It notes only the deletion of a watched znode itself, at each of its
//! watches, and a released level keeps its rules.

use std::collections::{BTreeMap, BTreeSet};

use proto::limits::DELETIONS_FREED_DIVISOR;
use proto::path::ancestors;
use proto::{EventKind, SessionId, ZnodePath, Zxid};
use smallvec::SmallVec;

use crate::Machine;
use crate::command::WatchKind;
use crate::deletion_log::DeletionScope;
use crate::event_id::EventId;
use crate::history::{DroppedDeletion, DroppedDeletions};
use crate::level::OldDeletions;
use crate::packed_events::WatchEvent;

impl Machine {
    /// Whether deletions after `since` may have been dropped before the logs began. No log proves
    /// such a loss, so it expires no session.
    pub fn predates_deletion_logs(&self, since: Zxid) -> bool {
        let imported = self.watches.deletions.log(&DeletionScope::Imported);
        !self.feature_level().logs_deletions() || imported.is_some_and(|log| since < log.forgotten_to().zxid)
    }

    /// Must be called after each change of the history.
    pub(crate) fn history_changed(&mut self, dropped: DroppedDeletions) {
        self.globals.pruned_to = self.history.pruned_to();
        match self.features().old_deletions {
            OldDeletions::Forgotten => {}
            OldDeletions::NotedAtWatches => self.note_at_watches(dropped),
            OldDeletions::Logged => self.log_deletions(&dropped),
        }
    }

    /// Converts what is known of old deletions, after the feature level has changed that rule.
    pub(crate) fn convert_old_deletions(&mut self) {
        match self.features().old_deletions {
            OldDeletions::Forgotten => {}
            OldDeletions::NotedAtWatches => self.presume_missed_deletions(),
            OldDeletions::Logged => self.move_notes_to_logs(),
        }
    }

    fn log_deletions(&mut self, dropped: &[DroppedDeletion]) {
        for deletion in dropped {
            let scopes: SmallVec<[_; 2]> = self.watches.deletions.scopes_of(&deletion.path).collect();
            if scopes.is_empty() || self.is_superseded(deletion) {
                continue;
            }
            let event = WatchEvent { id: deletion.id, path: &deletion.path, acl: deletion.acl.as_ref() };
            scopes.iter().for_each(|scope| self.watches.deletions.push(scope, event));
            self.limit_deletions();
        }

        // The history may have grown.
        self.limit_deletions();
    }

    /// Frees memory if the logs are full, beginning with the deletions that no watcher needs.
    fn limit_deletions(&mut self) {
        let bytes_max = self.history.room_for_deletions();
        if self.watches.deletions.bytes() <= bytes_max {
            return;
        }

        let confirmed =
            Vec::from_iter(self.watches.deletions.watches_with_deletions().map(|(path, kind)| {
                (DeletionScope::Watched(path.clone(), kind), self.confirmed_by_all(path, kind))
            }));
        confirmed.iter().for_each(|(scope, zxid)| self.watches.deletions.forget_until(scope, *zxid));

        // The search visits each watcher of each log, so the next one must not follow soon.
        self.watches.deletions.shrink_to(bytes_max - bytes_max / DELETIONS_FREED_DIVISOR);
    }

    /// The zxid up to which no watch of this path and kind lacks an event.
    fn confirmed_by_all(&self, path: &str, kind: WatchKind) -> Zxid {
        let watches = self.watches.at(path, SessionId::from_wire(i64::MIN));
        let confirmed = watches
            .filter(|(_, watch)| watch.kind == kind)
            .filter_map(|(session, watch)| Some(self.sessions.get(session)?.confirmed().max(watch.set_at)));
        confirmed.fold(self.globals.last_zxid, Zxid::min)
    }

    /// Whether the same clients will hear of a later change at this path. A job that creates and
    /// deletes the same znodes again and again then takes no memory.
    fn is_superseded(&self, deletion: &DroppedDeletion) -> bool {
        let newest = self.history.znode_changes(&self.tree, &deletion.path, Zxid::ZERO).next();
        newest.is_some_and(|(position, _)| {
            self.history.acl_of_event(position, EventKind::Deleted) == deletion.acl.as_ref()
        })
    }

    fn move_notes_to_logs(&mut self) {
        self.watches.deletions.begin_after(self.history.pruned_to());

        let mut newest = BTreeMap::new();
        for (path, kind, zxid) in self.watches.take_noted_deletions() {
            let known = newest.entry((path, kind)).or_insert(zxid);
            *known = zxid.max(*known);
        }

        for ((path, kind), zxid) in newest {
            let id = EventId { zxid, ordinal: 0, kind: EventKind::Deleted };
            let scope = DeletionScope::Watched(path.clone(), kind);
            self.watches.deletions.push(&scope, WatchEvent { id, path: &path, acl: None });
        }
    }

    fn note_at_watches(&mut self, mut dropped: DroppedDeletions) {
        // One multi can delete a path a thousand times, and only the last time counts.
        dropped.retain(|deletion| self.watches.count_at(&deletion.path) > 0);
        dropped.sort_unstable_by(|one, other| (&other.path, other.id).cmp(&(&one.path, one.id)));
        dropped.dedup_by(|one, other| one.path == other.path);
        for deletion in dropped {
            self.note_deletion(&deletion.path, deletion.id.zxid);
        }
    }

    /// No deletion was noted below level 3, so the lack of a note proves nothing for a client that
    /// is already behind the history. Presumes that such a client has missed the deletion of each
    /// watched znode that is missing, as the lower levels do.
    fn presume_missed_deletions(&mut self) {
        let pruned_to = self.history.pruned_to();
        let behind = self.sessions().filter(|session| session.received < pruned_to);
        let watches = behind.flat_map(|session| self.watches.of_session(session.id));
        let persistent = watches.filter(|(_, watch)| !watch.kind.is_one_shot());

        for path in persistent.map(|(path, _)| path.clone()).collect::<BTreeSet<_>>() {
            if !self.history.was_missing_at(&self.tree, &path, pruned_to) {
                continue;
            }
            // The znode was not deleted after the last change of its nearest ancestor's children.
            if let Some(ancestor) = ancestors(&path).find_map(|ancestor| self.tree.get(ancestor)) {
                let latest = ancestor.pzxid().min(pruned_to);
                self.note_deletion(&path, latest);
            }
        }
    }

    fn note_deletion(&mut self, path: &ZnodePath, zxid: Zxid) {
        let has_missed = |id| self.sessions.get(id).is_some_and(|session| session.received < zxid);
        self.watches.note_deletion(path, zxid, has_missed);
    }
}
