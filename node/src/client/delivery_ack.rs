//! Infers which events a client has received.
//!
//! The protocol has no acknowledgement. But a client that receives nothing for two thirds of its
//! session timeout disconnects, and it receives everything in order. So data that the socket
//! accepted has arrived if the client still sends one timeout later: TCP buffers hold it for much
//! less.
//!
//! The time at which the client sent a request is unknown, because data may wait in the socket
//! while the server does not read. But if the previous read emptied the socket, the client sent the
//! next data after that read.
//!
//! The inference is pure: the caller passes in the time.
use std::time::{Duration, Instant};

use proto::Zxid;

/// The delivery state of one connection.
#[derive(Debug, Default)]
pub(super) struct DeliveryAck {
    /// The newest zxid in a reply.
    last_reply: Zxid,
    /// Whether events were encoded after the last sample.
    has_unconfirmed_events: bool,
    /// A time at which the socket had accepted all encoded data, with the newest zxid in a reply
    /// until then.
    sample: Option<(Instant, Zxid)>,
    /// Whether a request was read one timeout after the sample. The next read confirms it.
    is_confirmable: bool,
}

impl DeliveryAck {
    /// Records an encoded reply. The events of all transactions up to `zxid` precede it.
    pub(super) fn reply_sent(&mut self, zxid: Zxid) {
        self.last_reply = self.last_reply.max(zxid);
    }

    /// Records an encoded event. Without events there is nothing to confirm.
    pub(super) const fn event_sent(&mut self) {
        self.has_unconfirmed_events = true;
    }

    /// Records a read that emptied the socket. `is_all_sent` says whether the socket has accepted
    /// all encoded data. Returns the zxid up to which the client has certainly received all events,
    /// if that is new.
    pub(super) fn request_read(
        &mut self,
        now: Instant,
        timeout: Duration,
        is_all_sent: bool,
    ) -> Option<Zxid> {
        match self.sample {
            Some((_, zxid)) if self.is_confirmable => {
                (self.sample, self.is_confirmable) = (None, false);
                Some(zxid)
            }
            Some((at, _)) => {
                self.is_confirmable = now.saturating_duration_since(at) >= timeout;
                None
            }
            None if self.has_unconfirmed_events && is_all_sent => {
                self.has_unconfirmed_events = false;
                self.sample = Some((now, self.last_reply));
                None
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(6);

    #[test]
    fn events_are_confirmed_by_a_request_one_timeout_later() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut delivery_ack = DeliveryAck::default();
        delivery_ack.reply_sent(Zxid::new(5));
        assert_eq!(delivery_ack.request_read(at(0), TIMEOUT, true), None, "no event was sent");
        delivery_ack.event_sent();
        delivery_ack.reply_sent(Zxid::new(7));
        delivery_ack.reply_sent(Zxid::ZERO);
        assert_eq!(delivery_ack.request_read(at(1), TIMEOUT, false), None, "the socket has not accepted it");
        assert_eq!(delivery_ack.request_read(at(2), TIMEOUT, true), None);
        delivery_ack.event_sent();
        delivery_ack.reply_sent(Zxid::new(9));
        assert_eq!(delivery_ack.request_read(at(7), TIMEOUT, true), None);
        assert_eq!(
            delivery_ack.request_read(at(8), TIMEOUT, true),
            None,
            "this request may have waited in the socket"
        );
        assert_eq!(delivery_ack.request_read(at(9), TIMEOUT, true), Some(Zxid::new(7)));
        assert_eq!(delivery_ack.request_read(at(10), TIMEOUT, true), None, "the next sample");
        assert_eq!(delivery_ack.request_read(at(16), TIMEOUT, true), None);
        assert_eq!(delivery_ack.request_read(at(17), TIMEOUT, true), Some(Zxid::new(9)));
        assert_eq!(
            delivery_ack.request_read(at(90), TIMEOUT, true),
            None,
            "no event was sent after the last sample"
        );
    }
}
