//! Handles the events of a connection's socket and timer, which show whether its client is alive.
use bytes::BytesMut;
use proto::limits::SOCKET_READ_BYTES_MAX;
use tokio::time::Instant;

use super::{Connection, Pass, SMALL_READ_BYTES};
use crate::client::close::ConnectionEnd;
use crate::client::stream::ClientStream;

impl Connection<'_> {
    /// The socket has added `bytes` to `inbox`.
    pub(super) fn on_read(&mut self, bytes: usize, inbox: &BytesMut) -> Result<(), ConnectionEnd> {
        if bytes == 0 {
            return Err(ConnectionEnd::ClientDisconnected);
        }
        self.last_read = Instant::now();
        self.touch();
        // A client that fills the buffer has more to send, and that may be of any age.
        let is_filled = inbox.len() == inbox.capacity();
        if !is_filled && let Some(zxid) = self.delivery_ack.request_read(self.last_read.into_std()) {
            self.client.watch_replicator.events_received(zxid);
        }
        self.read_bytes = if is_filled { SOCKET_READ_BYTES_MAX } else { SMALL_READ_BYTES };
        Ok(())
    }

    /// The stream has taken from an outbox of `unsent_bytes`, or was flushed if that was empty.
    pub(super) fn on_written<W: ClientStream>(&mut self, unsent_bytes: usize, pass: Pass) {
        // A stream may buffer what was written last, until a flush succeeds.
        self.needs_flush = W::NEEDS_FLUSH && unsent_bytes > 0;
        let sent_bytes = unsent_bytes - self.outbox.len();
        self.delivery_ack.sent(Instant::now().into_std(), sent_bytes, self.is_all_sent());
        if self.is_all_sent() {
            self.traffic.all_sent();
        }
        self.free_outbox();
        if !pass.accepts_requests && self.close_deadline.is_none() {
            // The server does not read from this client now, but a client that accepts data is
            // alive.
            self.touch();
        }
    }

    /// The timer has fired. Returns its next deadline, which the next pass may shorten.
    pub(super) fn on_timer(&self, pass: Pass) -> Result<Instant, ConnectionEnd> {
        let now = Instant::now();
        if pass.reads && self.idle_at() <= now {
            return Err(ConnectionEnd::SessionTimeout);
        }
        Ok(now + self.timeout)
    }

    /// The time at which the timer must fire. A client whose socket is not read cannot be idle.
    pub(super) fn wake_at(&self, pass: Pass) -> Instant {
        let deadlines = pass.reads.then(|| self.idle_at()).into_iter().chain(self.watch_update_at);
        deadlines.fold(self.lease.check_at(), Instant::min)
    }

    /// The time at which the client has been silent for its session timeout.
    pub(super) fn idle_at(&self) -> Instant {
        self.last_read + self.timeout
    }

    /// Reserves memory for the next read, and frees the memory of a large request.
    pub(super) fn reserve_inbox(&self, inbox: &mut BytesMut) {
        let is_short = inbox.capacity() - inbox.len() < SMALL_READ_BYTES / 4;
        let reads_little = self.read_bytes == SMALL_READ_BYTES;
        if inbox.is_empty() && reads_little && (is_short || inbox.capacity() > SOCKET_READ_BYTES_MAX) {
            // `reserve` would keep the whole old allocation, however large it is.
            *inbox = BytesMut::with_capacity(self.read_bytes);
        } else if is_short {
            inbox.reserve(self.read_bytes);
        }
    }

    /// Keeps the session alive.
    fn touch(&mut self) {
        if !self.is_local {
            self.context.consensus.touch(self.client.session);
        }
        // Afterwards, so that a report which begins later has the session.
        self.lease.touched(Instant::now());
    }
}
