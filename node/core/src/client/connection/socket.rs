//! Handles the events of a connection's socket and timer, which show whether its client is alive.
//!
//! The pings of a client that the server holds back wait behind its other requests. So such a
//! client counts as alive, unless it stops reading.
use bytes::Buf;
use proto::limits::CLIENT_PROGRESS_TIMEOUT;
use tokio::time::Instant;

use super::{Connection, Inbox, Pass};
use crate::client::close::ConnectionEnd;
use crate::client::stream::ClientStream;
use crate::session::mailbox::CloseReason;

/// How often the session of a client that is held back is touched, in each timeout.
pub(super) const TOUCHES_PER_TIMEOUT: u32 = 8;

impl Connection<'_> {
    /// The socket has added `bytes` to `inbox`.
    pub(super) fn on_read(&mut self, bytes: usize, inbox: &mut Inbox) -> Result<(), ConnectionEnd> {
        if bytes == 0 {
            return Err(ConnectionEnd::ClientDisconnected);
        }
        self.progress.add(bytes);
        self.count_transfer(bytes);
        self.touch();
        // A client that fills the buffer has more to send, and that may be of any age.
        let is_filled = inbox.record_read(bytes);
        if !is_filled && let Some(zxid) = self.delivery_ack.request_read(self.touched_at.into_std()) {
            self.client.watch_replicator.events_received(zxid);
        }
        Ok(())
    }

    /// The stream has taken from an outbox of `unsent_bytes`, or was flushed if that was empty.
    pub(super) fn on_written<W: ClientStream>(&mut self, unsent_bytes: usize, pass: Pass) {
        // A stream may buffer what was written last, until a flush succeeds.
        self.needs_flush = W::NEEDS_FLUSH && unsent_bytes > 0;
        let sent_bytes = unsent_bytes - self.outbox.remaining();
        self.progress.add(sent_bytes);
        self.count_transfer(sent_bytes);
        let now = Instant::now();
        self.written_at = now;
        self.delivery_ack.sent(now.into_std(), sent_bytes, self.is_all_sent());
        if self.is_all_sent() {
            self.traffic.all_sent();
        }
        // A client whose socket is read can also show by a ping that it is alive.
        let is_alive = !pass.reads || self.progress.is_steady(now);
        if is_alive && !pass.awaits_request && self.close_deadline.is_none() {
            self.touch();
        }
    }

    /// The timer has fired. Returns its next deadline, which the next pass may shorten.
    pub(super) fn on_timer(&self, pass: Pass, inbox: &Inbox) -> Result<Instant, ConnectionEnd> {
        let now = Instant::now();
        if pass.awaits_request && self.idle_at() <= now {
            return Err(ConnectionEnd::SessionTimeout);
        }
        let exhausts_budget = || {
            inbox.account.exhausts_pool() || self.outbox.exhausts_budget() || self.mailbox.exhausts_budget()
        };
        if self.progress.is_stalled(now) && exhausts_budget() {
            return Err(ConnectionEnd::ClosedByServer(CloseReason::Stalled));
        }
        Ok(now + self.timeout)
    }

    /// The time at which the timer must fire. A client that is held back cannot be idle.
    pub(super) fn wake_at(&self, pass: Pass) -> Instant {
        let idle_at = pass.awaits_request.then(|| self.idle_at());
        // A stalled client stays until its memory is needed, so that check repeats.
        let stall_check_at =
            self.progress.stalls_at().map(|at| at.max(pass.now + CLIENT_PROGRESS_TIMEOUT / 4));
        let deadlines = [
            idle_at,
            stall_check_at,
            self.next_touch_at(pass),
            // An overdue reply waits for the lease.
            self.make_up_at().filter(|at| *at > pass.now),
            self.watch_update_at,
            self.write_turns.deadline(),
        ];
        deadlines.into_iter().flatten().fold(self.lease.check_at(), Instant::min)
    }

    /// The time at which the client has been silent for its session timeout.
    pub(super) fn idle_at(&self) -> Instant {
        self.touched_at + self.timeout
    }

    /// When the session is touched next, if the client waits only for the server.
    pub(super) fn next_touch_at(&self, pass: Pass) -> Option<Instant> {
        (!pass.awaits_request && self.is_all_sent())
            .then(|| self.touched_at + self.timeout / TOUCHES_PER_TIMEOUT)
    }

    /// Keeps the session alive.
    pub(super) fn touch(&mut self) {
        if !self.is_local {
            self.context.consensus.touch(self.client.session);
        }
        // Afterwards, so that a report which begins later has the session.
        self.touched_at = Instant::now();
        self.lease.touched(self.touched_at);
    }
}
