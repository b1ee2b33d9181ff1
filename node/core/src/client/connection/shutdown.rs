//! Ends a connection when the member stops or is drained, so that few events are repeated.
//!
//! The member closes the mailbox at a known zxid, sends what is left, and closes its side of the
//! stream. A client that closes its own side in answer has read everything. The member then
//! replicates that zxid, and the client's next member begins after it.
//!
//! But a proxy such as nginx closes both sides at once, whatever its client has read. No member can
//! tell it from a client, so the close counts only with `corral.closeConfirmsDelivery`.
use super::Connection;
use crate::client::close::close_with_confirmation;
use crate::client::stream::ClientStream;
use crate::session::mailbox::CloseReason;

impl Connection<'_> {
    /// Returns whether the socket has accepted the replies to all requests.
    pub(super) fn has_answered_all(&self) -> bool {
        self.pipeline.len() == 0 && self.taken.is_empty() && self.is_all_sent()
    }

    /// Closes the mailbox between two transactions.
    pub(super) fn close_mailbox_for_shutdown(&mut self) {
        let reason =
            if self.mailbox.is_asked_to_leave() { CloseReason::Drained } else { CloseReason::Shutdown };
        let zxid = self.context.consensus.read(|machine| {
            // A mailbox that was closed earlier has dropped events.
            let zxid = self.mailbox.is_open().then(|| machine.last_zxid());
            self.mailbox.close(reason);
            zxid
        });
        if zxid.is_some() && self.client.catch_up.is_complete() {
            self.final_zxid = zxid;
        }
    }

    /// Asks the client to confirm its events, after the socket has accepted all of them.
    pub(super) async fn confirm_delivery(&mut self, stream: &mut impl ClientStream) {
        if self.context.config.close_confirms_delivery
            && let Some(zxid) = self.final_zxid
            && self.delivery_ack.has_unconfirmed_events()
            && close_with_confirmation(stream).await
        {
            self.client.watch_replicator.events_received(zxid);
            self.replicate_all_watches();
        }
    }
}
