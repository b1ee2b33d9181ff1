//! Tracks up to which zxid each session has received its events.
//!
//! A client that reconnects receives the events after its session's `received` zxid. They come from
//! the history of recent changes, which drops its oldest ones. An *idle watcher* is a client whose
//! watches have had no events. Its member regularly confirms that it has missed nothing, so that
//! `received` does not fall behind the start of the history.
//!
//! The events of a busy watcher are confirmed much later than they are sent. So its member also
//! reports how far it has sent deletions, which decides whether a forgotten one expires the
//! session.

use proto::limits::WATCHER_PROGRESS_HISTORY_DIVISOR;
use proto::{SessionId, Zxid};

use crate::{ChangeId, Machine, Outcome};

impl Machine {
    /// The zxid up to which all members should know the progress of a connected watcher.
    pub fn confirmation_due_at(&self) -> Zxid {
        self.history.zxid_before_last(WATCHER_PROGRESS_HISTORY_DIVISOR)
    }

    /// Applies [`Action::ConfirmEvents`](crate::Action::ConfirmEvents).
    pub(crate) fn confirm_events(
        &mut self,
        received: &[(SessionId, Zxid)],
        sent: &[(SessionId, ChangeId)],
    ) -> Outcome {
        if !self.features().has_event_confirmations {
            return Outcome::Obsolete;
        }
        for &(session, zxid) in received {
            self.sessions.raise_received(session, zxid.min(self.globals.last_zxid));
        }
        if self.features().records_sent_deletions {
            sent.iter().for_each(|&(session, change)| self.sessions.raise_sent_until(session, change));
        }
        Outcome::EventsConfirmed
    }
}
