//! Keeps listeners within the history, and notes the deletions that the others have missed.

use proto::limits::IDLE_LISTENER_HISTORY_DIVISOR;
use proto::{SessionId, Zxid};

use crate::history::DroppedDeletions;
use crate::{Machine, Outcome};

impl Machine {
    /// The zxid up to which an idle listener should be known to have received all events.
    pub fn confirmation_due_at(&self) -> Zxid {
        self.history.zxid_before_last(IDLE_LISTENER_HISTORY_DIVISOR)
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

    /// Follows each change of the history. Deletions are noted only when they leave it, because
    /// nearly all clients have received them by then.
    pub(crate) fn history_changed(&mut self, mut dropped: DroppedDeletions) {
        self.globals.pruned_to = self.history.pruned_to();
        if dropped.is_empty() || !self.features().remembers_deletions {
            return;
        }
        // One multi can delete a path a thousand times, and only the last time counts.
        dropped.retain(|(path, _)| self.watches.count_at(path) > 0);
        dropped.sort_unstable_by(|one, other| other.cmp(one));
        dropped.dedup_by(|one, other| one.0 == other.0);
        for (path, zxid) in dropped {
            let lacks = |id| self.sessions.get(id).is_some_and(|session| session.received < zxid);
            self.watches.note_deletion(&path, zxid, lacks);
        }
    }
}
