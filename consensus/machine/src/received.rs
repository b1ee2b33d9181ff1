//! Tracks up to which zxid each session has received its events.
//!
//! A client that reconnects receives the events after its session's `received` zxid. They come from
//! the history of recent changes, which drops its oldest ones. An *idle watcher* is a client whose
//! watches have had no events. Its member regularly confirms that it has missed nothing, so that
//! `received` does not fall behind the start of the history.

use proto::limits::IDLE_WATCHER_HISTORY_DIVISOR;
use proto::{SessionId, Zxid};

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
}
