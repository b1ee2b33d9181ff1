//! Remembers the first events of a connection, so that a late watch does not repeat them.
//!
//! The member that a client has left may replicate the client's last watches long after the
//! reconnect. Their events are then computed from the history. Meanwhile the connection may have
//! received the same events live: for another watch, or because the client has set the watch again.

use machine::EventId;
use proto::limits::SENT_EVENTS_REMEMBERED_MAX;

/// The first events that have entered a mailbox. The default remembers none.
#[derive(Debug, Default)]
pub(super) struct SentEvents(Option<Vec<EventId>>);

impl SentEvents {
    /// Creates an empty record, which stays empty unless `is_needed`.
    pub(super) fn new(is_needed: bool) -> Self {
        Self(is_needed.then(Vec::new))
    }

    /// Adds as many of these events as the limit allows. The first events count most, because a
    /// one-shot watch receives the first event after the reconnect.
    pub(super) fn record(&mut self, events: &[EventId]) {
        if let Some(sent) = &mut self.0 {
            sent.extend(events.iter().take(SENT_EVENTS_REMEMBERED_MAX - sent.len()));
        }
    }

    /// Returns the remembered events.
    pub(super) fn to_vec(&self) -> Vec<EventId> {
        self.0.clone().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proto::{EventKind, Zxid};

    use super::*;

    #[test]
    fn only_the_first_events_are_remembered_and_only_if_needed() {
        let event = |ordinal| EventId { zxid: Zxid::new(7), ordinal, kind: EventKind::Created };
        let events: Vec<_> = (0..).map(event).take(2 * SENT_EVENTS_REMEMBERED_MAX).collect();
        for (is_needed, remembered) in [(true, SENT_EVENTS_REMEMBERED_MAX), (false, 0)] {
            let mut sent = SentEvents::new(is_needed);
            events.chunks(100).for_each(|chunk| sent.record(chunk));
            assert_eq!(sent.to_vec(), events[..remembered]);
        }
    }
}
