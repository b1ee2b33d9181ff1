//! Infers which events a connected client has received.
//!
//! The protocol has no acknowledgement. But a client that receives nothing for two thirds of its
//! session timeout disconnects, and it receives everything in order. So data has arrived if the
//! client still sends one timeout after the data was due there.
//!
//! Data is not due when the socket accepts it, because buffers of the kernel or of a proxy may hold
//! older data for a slow client. The member cannot see them, so it assumes the slowest path:
//! [`DELIVERY_BYTES_PER_SECOND_MIN`], with at most [`DELIVERY_BACKLOG_MAX`] of waiting.
//!
//! The time at which the client sent a request is unknown, because data may wait in the socket
//! while the server does not read. But if the previous read emptied the socket, the client sent the
//! next data after that read.
//!
//! An event is confirmed in three steps:
//!
//! 1. A reply follows it, and the socket accepts both. That sets a *checkpoint*: the zxid of the
//!    reply, and the time one timeout after the data is due at the client.
//! 2. A read at or after that time empties the socket.
//! 3. The next such read confirms the zxid, because its data was sent after the checkpoint's time.
//!
//! At a high rate, that would leave millions of events unconfirmed. But buffers are finite, so an
//! event has also arrived once the socket has accepted more bytes after it than they can hold. A
//! *mark* remembers how many bytes the socket had accepted together with the events up to a zxid.
//!
//! The inference is pure: the caller passes in the time.
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use proto::Zxid;
use proto::limits::{DELIVERY_BACKLOG_MAX, DELIVERY_BYTES_PER_SECOND_MIN};

/// Each confirmation is a log entry, so a connection has at most this many in a session timeout.
const CHECKPOINTS_PER_TIMEOUT: u32 = 2;

/// For the same reason, it sets only this many marks in the bytes that the buffers can hold.
const MARKS_PER_BUFFER: u64 = 32;

/// The delivery state of one connection.
#[derive(Debug)]
pub(super) struct DeliveryAck {
    /// The session timeout.
    timeout: Duration,
    /// The newest zxid that the client has named, or that a reply has shown.
    last_reply: Zxid,
    /// Whether events were encoded after that reply.
    has_events_after_reply: bool,
    /// The zxid of a reply that follows events which no checkpoint covers.
    next_checkpoint: Option<Zxid>,
    /// When the slowest path has delivered everything that the socket has accepted.
    backlog_ends: Instant,
    /// The earliest time for the next checkpoint.
    next_checkpoint_at: Instant,
    /// A client that still sends at the time has received the events up to the zxid. Oldest first.
    checkpoints: VecDeque<(Instant, Zxid)>,
    /// The newest checkpoint whose time had come at the last read. The next read confirms it.
    confirmable: Option<Zxid>,
    /// The most that all buffers between the member and the client can hold.
    buffer_bytes: u64,
    /// The bytes that the socket has accepted.
    sent_bytes: u64,
    /// The zxid up to which all events are encoded, if no mark has it yet.
    next_mark: Option<Zxid>,
    /// The first so many bytes contain the events up to the zxid. Oldest first.
    marks: VecDeque<(u64, Zxid)>,
}

impl DeliveryAck {
    /// Creates the state of a connection whose client has named `client_zxid`.
    pub(super) const fn new(now: Instant, timeout: Duration, client_zxid: Zxid, buffer_bytes: u64) -> Self {
        Self {
            timeout,
            last_reply: client_zxid,
            has_events_after_reply: false,
            next_checkpoint: None,
            backlog_ends: now,
            next_checkpoint_at: now,
            checkpoints: VecDeque::new(),
            confirmable: None,
            buffer_bytes,
            sent_bytes: 0,
            next_mark: None,
            marks: VecDeque::new(),
        }
    }

    /// Returns the newest zxid that the client has named, or that a reply has shown.
    pub(super) const fn last_reply(&self) -> Zxid {
        self.last_reply
    }

    /// Records an encoded event.
    pub(super) const fn event_encoded(&mut self) {
        self.has_events_after_reply = true;
    }

    /// Records that the events of all transactions up to `zxid` are encoded.
    pub(super) const fn events_encoded_until(&mut self, zxid: Zxid) {
        self.next_mark = Some(zxid);
    }

    /// Records an encoded reply. The events of all transactions up to `zxid` precede it.
    pub(super) fn reply_encoded(&mut self, zxid: Zxid) {
        // Replies to logins and to parts of a list of watches have an old zxid, and cover nothing.
        if zxid > self.last_reply {
            self.last_reply = zxid;
            if std::mem::take(&mut self.has_events_after_reply) {
                self.next_checkpoint = Some(zxid);
            }
        }
    }

    /// Records that the socket has accepted `bytes`, and whether that was all encoded data.
    /// Returns the zxid up to which the client has received all events, if that is new.
    pub(super) fn sent(&mut self, now: Instant, bytes: usize, is_all_sent: bool) -> Option<Zxid> {
        let transfer_micros = bytes as u64 * 1_000_000 / u64::from(DELIVERY_BYTES_PER_SECOND_MIN);
        let backlog_ends = self.backlog_ends.max(now) + Duration::from_micros(transfer_micros);
        self.backlog_ends = backlog_ends.min(now + DELIVERY_BACKLOG_MAX);

        let is_checkpoint_due = is_all_sent && now >= self.next_checkpoint_at;
        if is_checkpoint_due && let Some(zxid) = self.next_checkpoint.take() {
            self.checkpoints.push_back((self.backlog_ends + self.timeout, zxid));
            self.next_checkpoint_at = now + self.timeout / CHECKPOINTS_PER_TIMEOUT;
        }
        self.pass_marks(bytes, is_all_sent)
    }

    /// Sets a mark if one is due, and returns the zxid of the newest mark that has left all
    /// buffers.
    fn pass_marks(&mut self, bytes: usize, is_all_sent: bool) -> Option<Zxid> {
        self.sent_bytes += bytes as u64;
        let marked_bytes = self.marks.back().map_or(0, |(bytes, _)| *bytes);
        let is_mark_due =
            is_all_sent && self.sent_bytes - marked_bytes >= self.buffer_bytes / MARKS_PER_BUFFER;
        if is_mark_due && let Some(zxid) = self.next_mark.take() {
            self.marks.push_back((self.sent_bytes, zxid));
        }

        let arrived_bytes = self.sent_bytes.checked_sub(self.buffer_bytes)?;
        let arrived = std::iter::from_fn(|| self.marks.pop_front_if(|(bytes, _)| *bytes <= arrived_bytes));
        arrived.map(|(_, zxid)| zxid).max()
    }

    /// Records a read that emptied the socket. Returns the zxid up to which the client has received
    /// all events, if that is new.
    pub(super) fn request_read(&mut self, now: Instant) -> Option<Zxid> {
        let confirmed = self.confirmable.take();
        while let Some((_, zxid)) = self.checkpoints.pop_front_if(|(due, _)| *due <= now) {
            self.confirmable = Some(zxid);
        }
        confirmed
    }

    /// Returns whether some events are not confirmed.
    pub(super) fn has_unconfirmed_events(&self) -> bool {
        self.has_events_after_reply
            || self.next_checkpoint.is_some()
            || !self.checkpoints.is_empty()
            || self.confirmable.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUFFER_BYTES: u64 = 32 << 20;

    /// A client with a timeout of 6 s pings every 2 s. `events` has the second and the bytes of
    /// each burst of events, whose zxid is that second. Returns the second and the zxid of each
    /// confirmation.
    fn confirmations(events: &[(u64, usize)]) -> Vec<(u64, Zxid)> {
        let start = Instant::now();
        let mut delivery_ack = DeliveryAck::new(start, Duration::from_secs(6), Zxid::ZERO, BUFFER_BYTES);
        let mut last_zxid = Zxid::ZERO;
        let mut confirmations = Vec::new();
        for second in 0..200 {
            let now = start + Duration::from_secs(second);
            if let Some((_, bytes)) = events.iter().find(|(at, _)| *at == second) {
                last_zxid = Zxid::new(second);
                delivery_ack.event_encoded();
                delivery_ack.reply_encoded(Zxid::ZERO);
                delivery_ack.sent(now, *bytes, true);
            }
            if second % 2 == 0 {
                confirmations.extend(delivery_ack.request_read(now).map(|zxid| (second, zxid)));
                delivery_ack.reply_encoded(last_zxid);
                delivery_ack.sent(now, 0, true);
            }
        }
        assert!(!delivery_ack.has_unconfirmed_events());
        confirmations
    }

    #[test]
    fn last_event_is_confirmed_by_the_second_ping_after_a_timeout() {
        assert_eq!(confirmations(&[]), []);
        assert_eq!(confirmations(&[(1, 50)]), [(10, Zxid::new(1))]);
        assert_eq!(confirmations(&[(1, 50), (3, 50)]), [(10, Zxid::new(1)), (14, Zxid::new(3))]);
    }

    #[test]
    fn backlog_of_a_slow_client_delays_the_confirmation() {
        assert_eq!(confirmations(&[(1, 21 << 10)]), [(30, Zxid::new(1))]);
        assert_eq!(confirmations(&[(1, 21 << 10), (7, 1 << 10)]), [(30, Zxid::new(1)), (32, Zxid::new(7))]);
        assert_eq!(confirmations(&[(1, 10 << 20)]), [(70, Zxid::new(1))], "the backlog has a limit");
    }

    /// Each write has one MiB, and the events up to its number.
    #[test]
    fn event_is_confirmed_as_soon_as_the_buffers_cannot_hold_it_and_no_sooner() {
        let now = Instant::now();
        let mut delivery_ack = DeliveryAck::new(now, Duration::from_secs(6), Zxid::ZERO, BUFFER_BYTES);
        for write in 1..100_u64 {
            delivery_ack.events_encoded_until(Zxid::new(write));
            assert_eq!(delivery_ack.sent(now, 1 << 19, false), None);
            let arrived = write.checked_sub(32).filter(|arrived| *arrived > 0);
            assert_eq!(delivery_ack.sent(now, 1 << 19, true), arrived.map(Zxid::new));
        }
    }

    #[test]
    fn data_that_the_socket_has_not_accepted_is_never_confirmed() {
        let start = Instant::now();
        let mut delivery_ack = DeliveryAck::new(start, Duration::from_secs(6), Zxid::ZERO, BUFFER_BYTES);
        delivery_ack.event_encoded();
        delivery_ack.reply_encoded(Zxid::new(7));
        delivery_ack.sent(start, 10, false);
        for second in 0..100 {
            assert_eq!(delivery_ack.request_read(start + Duration::from_secs(second)), None);
        }
        assert!(delivery_ack.has_unconfirmed_events());
    }
}
