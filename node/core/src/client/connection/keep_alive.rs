//! Keeps a client from timing out while its replies wait for work that ZooKeeper does not have: a
//! search that finds no events, or the attach after an early connect response.
//!
//! Only the reply to a ping may overtake the others. Some libraries disconnect at such a reply if
//! they have sent no ping. So the member answers a waiting ping early, and drops its later reply.

use std::time::Duration;

use proto::{Reply, Xid};
use tokio::time::Instant;

use super::Connection;

impl Connection<'_> {
    /// Gives the first requests after an early connect response the time that they have lost to the
    /// attach. That happens once, so a client still leaves a member at which its write is stuck.
    pub(super) fn make_up_for_attach(&mut self, now: Instant) {
        if self.make_up_at().is_some_and(|due| due <= now) {
            self.send_early_ping_reply();
        }
    }

    /// When [`Self::make_up_for_attach`] has a reply to send.
    pub(super) fn make_up_at(&self) -> Option<Instant> {
        let responded_at = self.keep_alive.early_response_at.filter(|_| self.close_deadline.is_none())?;
        if self.keep_alive.unanswered > 0 {
            return Some(responded_at);
        }
        let is_silent = self.written_at == responded_at && self.is_all_sent();
        (is_silent && self.pipeline.len() > 0)
            .then(|| responded_at + self.keep_alive.silence_max(self.timeout))
    }

    /// Repeats the last zxid, because a newer one would promise events that are not sent yet.
    pub(super) fn send_early_ping_reply(&mut self) {
        self.keep_alive.answer_early();
        self.outbox.push_reply(Xid::PING, self.delivery_ack.last_reply(), &Ok(Reply::Empty));
    }
}

/// The pings of one connection.
#[derive(Debug)]
pub(super) struct KeepAlive {
    unanswered: u32,
    answered_early: u32,
    /// The time of an early connect response, until the first ping reply.
    early_response_at: Option<Instant>,
}

impl KeepAlive {
    pub(super) const fn new(early_response_at: Option<Instant>) -> Self {
        Self { unanswered: 0, answered_early: 0, early_response_at }
    }

    pub(super) const fn ping_received(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// The silence of the member after which a ping reply is due. A client gives up after two
    /// thirds of its session timeout, and never pings while it keeps sending other requests.
    pub(super) fn silence_max(&self, timeout: Duration) -> Duration {
        timeout / if self.unanswered > 0 { 3 } else { 2 }
    }

    const fn answer_early(&mut self) {
        self.early_response_at = None;
        if self.unanswered > 0 {
            self.unanswered -= 1;
            self.answered_early += 1;
        }
    }

    /// Returns whether the ordinary reply to the oldest ping is still to be sent.
    pub(super) const fn take_reply(&mut self) -> bool {
        self.early_response_at = None;
        if self.answered_early > 0 {
            self.answered_early -= 1;
            return false;
        }
        self.unanswered = self.unanswered.saturating_sub(1);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    fn each_ping_has_one_reply_even_if_that_comes_early() {
        let mut pings = KeepAlive::new(None);
        pings.ping_received();
        pings.ping_received();
        assert_eq!(pings.silence_max(TIMEOUT).as_secs(), 10);
        pings.answer_early();
        assert_eq!([pings.take_reply(), pings.take_reply()], [false, true]);
        assert_eq!(pings.silence_max(TIMEOUT).as_secs(), 15);
    }

    #[test]
    fn unasked_reply_does_not_count_for_a_later_ping() {
        let mut pings = KeepAlive::new(None);
        pings.answer_early();
        pings.ping_received();
        assert!(pings.take_reply());
    }
}
