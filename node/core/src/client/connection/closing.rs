//! Moves a connection through its [phases](super::phase), from serving to closed.

use node_telemetry::recorder::connections::Disconnect;
use tokio::time::Instant;

use super::Connection;
use super::phase::Phase;
use crate::client::close::ConnectionEnd;
use crate::overload::budget::TimeSlice;
use crate::session::mailbox::{CloseReason, Delivery};

impl Connection<'_> {
    /// The member stops or is drained.
    pub(super) fn leave(&mut self) {
        if self.phase == Phase::Serving {
            self.phase = Phase::Leaving;
        }
    }

    /// Enters the next phase, or ends the connection, if the socket has taken all that is due.
    pub(super) fn advance_phase(&mut self, now: Instant) -> Result<(), ConnectionEnd> {
        if self.phase == Phase::Leaving && self.pipeline.len() == 0 && self.has_sent_all() {
            self.close_after_events(now);
        }

        if self.has_sent_all() { self.end_if_closing() } else { Ok(()) }
    }

    /// Ends the connection at once if its mailbox is closed.
    pub(super) const fn end_if_closing(&self) -> Result<(), ConnectionEnd> {
        match self.phase.close_reason() {
            Some(reason) => Err(ConnectionEnd::ClosedByServer(reason)),
            None => Ok(()),
        }
    }

    /// Whether the kernel should take all that is left, to deliver it after the end.
    pub(super) fn hands_rest_to_kernel(&self, now: Instant) -> bool {
        match self.phase {
            Phase::Serving => false,
            Phase::Leaving => true,
            // The kernel would keep the replies to a stalled client for minutes.
            Phase::Closing { reason, .. } => !reason.drops_backlog() && !self.liveness.is_stalled(now),
        }
    }

    /// Records why the connection has ended, and gives back what other connections may wait for.
    pub(super) fn record_end(&mut self, end: &ConnectionEnd, has_unread_bytes: bool) {
        self.context.consensus.disconnected(self.client.session, self.session.attachment);
        self.traffic.set_end(Disconnect {
            time: runtime::wall(),
            cause: end.cause(),
            reason: end.to_string(),
            has_unread_bytes,
            has_replicated_watches: self.client.watch_replicator.pending_changes() == 0,
        });

        self.time_slice = TimeSlice::new(&self.context.budget.threads);
        self.log_share.clear();
        self.outbox.clear();
    }

    /// Proposes what must outlast the connection.
    pub(super) fn propose_rest(&mut self, end: &ConnectionEnd) {
        if end.is_by_client() || self.pipeline.closes_next() {
            self.propose_final_writes();
        }

        // Every reply that the client received also confirmed its watches, on whichever member it
        // continues.
        self.replicate_all_watches();
        self.publish_pending_changes(0);
        self.context.sent_deletions.report_session(&self.context.consensus, self.client.session);
        self.context.consensus.keep_until_applied(self.inbox.take_charge(&self.context.budget));
    }

    fn has_sent_all(&self) -> bool {
        self.taken.is_empty() && self.outbox.is_all_sent()
    }

    /// Closes the mailbox behind the events of all transactions so far.
    fn close_after_events(&mut self, now: Instant) {
        let reason =
            if self.mailbox.is_asked_to_leave() { CloseReason::Drained } else { CloseReason::Shutdown };
        self.mailbox.extend([Delivery::ReaderUpdates(self.context.watches.last_zxid(), Vec::new())]);
        self.mailbox.close(reason);
        self.take_deliveries(now);
    }
}
