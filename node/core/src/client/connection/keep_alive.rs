//! Keeps a client from timing out while its replies wait for something that ZooKeeper does not
//! have: a turn, a search that finds no events, or the attach after an early connect response.
//!
//! Only the reply to a ping may overtake the others. Some libraries disconnect at such a reply if
//! they have sent no ping. So the member answers a waiting ping early, and drops its later reply.

use std::time::Duration;

use proto::lease;
use tokio::time::Instant;

/// The pings of one connection.
#[derive(Debug)]
pub(super) struct KeepAlive {
    timeout: Duration,
    unanswered: u32,
    answered_early: u32,
    /// When the socket last took data.
    sent_at: Instant,
    /// Since when the connection has waited for a turn or for a search.
    delayed_since: Option<Instant>,
    /// Whether a long delay has ended, and the client has heard nothing since.
    has_lost_time: bool,
    /// Whether the present delay has caused an early reply.
    is_repeating: bool,
    /// The time of an early connect response, until the first ping reply.
    early_response_at: Option<Instant>,
}

impl KeepAlive {
    pub(super) fn new(timeout: Duration, early_response_at: Option<Instant>, now: Instant) -> Self {
        let sent_at = early_response_at.unwrap_or(now);
        Self {
            timeout,
            unanswered: 0,
            answered_early: 0,
            sent_at,
            delayed_since: None,
            has_lost_time: false,
            is_repeating: false,
            early_response_at,
        }
    }

    pub(super) const fn ping_received(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Records that the socket has taken data.
    pub(super) const fn sent(&mut self, now: Instant) {
        self.sent_at = now;
        self.has_lost_time = false;
    }

    /// Records whether the connection waits for a turn or for a search.
    pub(super) fn set_delayed(&mut self, is_delayed: bool, now: Instant) {
        let has_ended_long_delay = !is_delayed && self.long_delay_from().is_some_and(|from| from <= now);
        self.has_lost_time |= has_ended_long_delay;

        self.delayed_since = is_delayed.then(|| self.delayed_since.unwrap_or(now));
        self.is_repeating &= is_delayed;
    }

    /// When an early ping reply is due.
    pub(super) fn due_at(&self, has_requests: bool, is_reading: bool) -> Option<Instant> {
        // The first requests get the time that they have lost to the attach. That happens once, so
        // a client still leaves a member at which its write is stuck.
        match self.early_response_at {
            Some(at) if self.unanswered > 0 => return Some(at),
            Some(at) if at == self.sent_at && has_requests => return Some(at + self.silence_max(false)),
            _ => {}
        }

        // Pings behind a request that waits for memory stay unread. After its first early reply,
        // the member assumes that there are some.
        let has_ping = self.unanswered > 0 || (!is_reading && self.is_repeating);
        let silent_at = self.sent_at + self.silence_max(has_ping);

        // A turn may come just before that time, and its request must still pass the log.
        if self.has_lost_time {
            return Some(silent_at);
        }
        Some(self.long_delay_from()?.max(silent_at))
    }

    /// Records an early ping reply.
    pub(super) const fn answer_early(&mut self) {
        self.is_repeating = true;
        self.has_lost_time = false;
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

    /// When the present delay begins to count. Most delays end at once, and must not cause a reply
    /// after a quiet time.
    fn long_delay_from(&self) -> Option<Instant> {
        Some(self.delayed_since? + self.timeout / 8)
    }

    /// The silence of the member after which a ping reply is due. A client never pings while it
    /// keeps sending other requests.
    fn silence_max(&self, has_ping: bool) -> Duration {
        let silence = if has_ping { lease::KEEP_ALIVE_AFTER_PING } else { lease::KEEP_ALIVE };
        silence.of(self.timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(24);

    #[test]
    fn each_ping_has_one_reply_even_if_that_comes_early() {
        let mut pings = KeepAlive::new(TIMEOUT, None, Instant::now());
        pings.ping_received();
        pings.ping_received();
        pings.answer_early();
        assert_eq!([pings.take_reply(), pings.take_reply()], [false, true]);
    }

    #[test]
    fn unasked_reply_does_not_count_for_a_later_ping() {
        let mut pings = KeepAlive::new(TIMEOUT, None, Instant::now());
        pings.answer_early();
        pings.ping_received();
        assert!(pings.take_reply());
    }

    #[test]
    fn pings_that_cannot_be_read_get_a_reply_within_a_third_of_the_timeout() {
        let now = Instant::now();
        let mut pings = KeepAlive::new(TIMEOUT, None, now);
        pings.set_delayed(true, now);
        assert_eq!(pings.due_at(false, false), Some(now + TIMEOUT / 2));

        pings.answer_early();
        assert_eq!(pings.due_at(false, false), Some(now + TIMEOUT / 6));
        assert_eq!(pings.due_at(false, true), Some(now + TIMEOUT / 2), "it would see a ping");
    }

    #[test]
    fn only_a_long_delay_causes_an_early_reply() {
        for (delayed_at, has_ping, due_at) in [(0, true, 4), (0, false, 12), (8, true, 11), (20, false, 23)] {
            let start = Instant::now();
            let at = |seconds| start + Duration::from_secs(seconds);
            let mut pings = KeepAlive { unanswered: has_ping.into(), ..KeepAlive::new(TIMEOUT, None, start) };
            assert_eq!(pings.due_at(true, true), None);

            pings.set_delayed(true, at(delayed_at));
            assert_eq!(pings.due_at(true, true), Some(at(due_at)));
        }
    }

    #[test]
    fn long_delay_causes_one_reply_even_after_its_end() {
        for (turn_at, next_delay_at, due_at) in
            [(11, None, Some(12)), (11, Some(11), Some(12)), (2, None, None), (2, Some(11), Some(14))]
        {
            let start = Instant::now();
            let at = |seconds| start + Duration::from_secs(seconds);
            let mut pings = KeepAlive::new(TIMEOUT, None, start);

            pings.set_delayed(true, start);
            pings.set_delayed(false, at(turn_at));
            if let Some(next_delay_at) = next_delay_at {
                pings.set_delayed(true, at(next_delay_at));
            }
            assert_eq!(pings.due_at(true, true), due_at.map(at));

            pings.set_delayed(false, at(12));
            pings.sent(at(12));
            assert_eq!(pings.due_at(true, true), None, "a client must leave if its write is stuck");
        }
    }
}
