//! Defines the phases of a connection, from serving to closed.
//!
//! ```text
//! Serving ─▶ Leaving ─▶ Closing ─▶ end     the member stops, or an operator drains it
//! Serving ────────────▶ Closing ─▶ end     any other close by the member
//! ```
//!
//! The *mailbox* is the connection's queue of replies and events. Once closed, it takes no more.
//! A member that stops or is drained sends all replies and events so far, and then closes its side
//! of the stream.

use std::time::Duration;

use proto::limits::CLOSE_TIMEOUT;
use tokio::time::Instant;

use crate::session::mailbox::CloseReason;

/// How far a connection is from its end. It never returns to an earlier phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// It reads and answers requests.
    Serving,
    /// The member stops or is drained. The connection answers the requests that it has read.
    Leaving,
    /// The mailbox is closed. The connection sends what is left in it.
    Closing {
        reason: CloseReason,
        /// When the connection drops whatever is still unsent.
        until: Instant,
    },
}

impl Phase {
    pub(super) const fn is_closing(self) -> bool {
        matches!(self, Self::Closing { .. })
    }

    pub(super) const fn close_reason(self) -> Option<CloseReason> {
        if let Self::Closing { reason, .. } = self { Some(reason) } else { None }
    }

    /// Records that the mailbox is closed.
    pub(super) fn close(&mut self, reason: CloseReason, now: Instant) {
        if !self.is_closing() {
            let grace = if reason.drops_backlog() { Duration::ZERO } else { CLOSE_TIMEOUT };
            *self = Self::Closing { reason, until: now + grace };
        }
    }
}
