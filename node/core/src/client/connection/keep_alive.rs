//! Keeps a client from timing out while its replies wait behind a search that finds no events.
//!
//! Only the reply to a ping may overtake the others. Some libraries disconnect at such a reply if
//! they have sent no ping. So the member answers a waiting ping early, and drops its later reply.

use std::time::Duration;

/// The pings of one connection.
#[derive(Debug, Default)]
pub(super) struct KeepAlive {
    unanswered: u32,
    answered_early: u32,
}

impl KeepAlive {
    pub(super) const fn ping_received(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Returns whether to send a ping reply now, after this `silence` of the member. A client gives
    /// up after two thirds of its session timeout.
    pub(super) fn take_due(&mut self, silence: Duration, timeout: Duration) -> bool {
        if self.unanswered == 0 {
            // A client that keeps sending other requests never pings.
            return silence >= timeout / 2;
        }
        let is_due = silence >= timeout / 3;
        self.unanswered -= u32::from(is_due);
        self.answered_early += u32::from(is_due);
        is_due
    }

    /// Returns whether the ordinary reply to the oldest ping is still to be sent.
    pub(super) const fn take_reply(&mut self) -> bool {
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

    fn is_due(pings: &mut KeepAlive, silent_seconds: u64) -> bool {
        pings.take_due(Duration::from_secs(silent_seconds), Duration::from_secs(30))
    }

    #[test]
    fn each_ping_has_one_reply_even_if_that_comes_early() {
        let mut pings = KeepAlive::default();
        assert!(!is_due(&mut pings, 10));
        pings.ping_received();
        pings.ping_received();
        assert_eq!([9, 10].map(|silence| is_due(&mut pings, silence)), [false, true]);
        assert_eq!([pings.take_reply(), pings.take_reply()], [false, true]);
        assert!(!is_due(&mut pings, 10));
    }

    #[test]
    fn client_without_pings_hears_from_its_member_in_time() {
        let mut pings = KeepAlive::default();
        assert!(is_due(&mut pings, 15));
        pings.ping_received();
        assert!(pings.take_reply());
    }
}
