//! Tracks which events each session has received, and remembers the deletions that it has missed.
//!
//! A client that reconnects receives the events after its session's `received` zxid. They come from
//! the history of recent changes, which drops its oldest ones. This file has two defences:
//!
//! * An *idle watcher* is a client whose watches have had no events. Its member regularly confirms
//!   that it has missed nothing, so that `received` does not fall behind the start of the history.
//! * When the history drops a deletion that a watcher has not received, the deletion is recorded on
//!   its persistent watch, because the tree cannot show it.

use std::collections::BTreeSet;

use proto::limits::IDLE_WATCHER_HISTORY_DIVISOR;
use proto::path::ancestors;
use proto::{SessionId, ZnodePath, Zxid};

use crate::history::DroppedDeletions;
use crate::{Machine, Outcome};

impl Machine {
    /// The zxid up to which an idle watcher should be known to have received all events.
    pub fn confirmation_due_at(&self) -> Zxid {
        self.history.zxid_before_last(IDLE_WATCHER_HISTORY_DIVISOR)
    }

    /// Applies [`Action::ConfirmEvents`](crate::Action::ConfirmEvents).
    pub(crate) fn confirm_events(&mut self, received: &[(SessionId, Zxid)]) -> Outcome {
        if !self.features().has_event_confirmations {
            return Outcome::Obsolete;
        }
        for &(session, zxid) in received {
            self.sessions.raise_received(session, zxid.min(self.globals.last_zxid));
        }
        Outcome::EventsConfirmed
    }

    /// Must be called after each change of the history. Deletions are recorded only when the
    /// history drops them, because nearly all clients have received them by then.
    pub(crate) fn history_changed(&mut self, mut dropped: DroppedDeletions) {
        self.globals.pruned_to = self.history.pruned_to();
        if dropped.is_empty() || !self.features().remembers_deletions {
            return;
        }

        // One multi can delete a path a thousand times, and only the last time counts.
        dropped.retain(|(path, _)| self.watches.count_at(path) > 0);
        dropped.sort_unstable_by(|one, other| other.cmp(one));
        dropped.dedup_by(|(path, _), (other_path, _)| path == other_path);
        for (path, zxid) in dropped {
            self.note_deletion(&path, zxid);
        }
    }

    /// Runs once, when the feature level starts to remember deletions. Until then none was
    /// recorded, so the lack of a record proves nothing for a client that is already behind the
    /// history. Presumes that such a client has missed the deletion of each watched znode that is
    /// missing, as the lower levels do.
    pub(crate) fn presume_missed_deletions(&mut self) {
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
