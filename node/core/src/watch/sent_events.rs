//! Remembers the first events of a connection, so that a late watch does not repeat them.
//!
//! The member that a client has left may replicate the client's last watches long after the
//! reconnect. Their events are then computed from the history. Meanwhile the connection may have
//! received the same events live: for another watch, or because the client has set the watch again.

use machine::EventId;
use proto::limits::SENT_EVENTS_REMEMBERED_MAX;

/// The memory of the records of all connections.
#[derive(Debug)]
pub(super) struct SentEventsMemory {
    pub(super) bytes: u64,
    pub(super) bytes_max: u64,
}

impl Default for SentEventsMemory {
    fn default() -> Self {
        Self { bytes: 0, bytes_max: u64::MAX }
    }
}

/// The first events that have entered a mailbox, without a gap. The default remembers none.
#[derive(Debug, Default)]
pub(super) struct SentEvents {
    events: Vec<EventId>,
    is_recording: bool,
}

impl SentEvents {
    /// Empties the record, which stays empty unless `is_needed`.
    pub(super) fn reset(&mut self, is_needed: bool, memory: &mut SentEventsMemory) {
        memory.bytes -= self.bytes();
        *self = Self { events: Vec::new(), is_recording: is_needed };
    }

    /// Adds as many of these events as the limits allow. The first events count most, because a
    /// one-shot watch receives the first event after the reconnect.
    pub(super) fn record(&mut self, events: &[EventId], memory: &mut SentEventsMemory) {
        // The record must have no gap, so it does not resume when memory becomes free.
        self.is_recording &= memory.bytes < memory.bytes_max;
        if self.is_recording {
            memory.bytes -= self.bytes();
            self.events.extend(events.iter().take(SENT_EVENTS_REMEMBERED_MAX - self.events.len()));
            memory.bytes += self.bytes();
        }
    }

    /// Returns the remembered events.
    pub(super) fn to_vec(&self) -> Vec<EventId> {
        self.events.clone()
    }

    const fn bytes(&self) -> u64 {
        (self.events.capacity() * size_of::<EventId>()) as u64
    }
}

#[cfg(test)]
mod tests {
    use proto::{EventKind, Zxid};

    use super::*;

    fn events() -> Vec<EventId> {
        let event = |ordinal| EventId { zxid: Zxid::new(7), ordinal, kind: EventKind::Created };
        (0..).map(event).take(2 * SENT_EVENTS_REMEMBERED_MAX).collect()
    }

    #[test]
    fn only_the_first_events_are_remembered_and_only_if_needed() {
        for (is_needed, remembered) in [(true, SENT_EVENTS_REMEMBERED_MAX), (false, 0)] {
            let (mut sent, mut memory) = (SentEvents::default(), SentEventsMemory::default());
            sent.reset(is_needed, &mut memory);
            events().chunks(100).for_each(|chunk| sent.record(chunk, &mut memory));
            assert_eq!(sent.to_vec(), events()[..remembered]);
        }
    }

    #[test]
    fn record_ends_for_good_when_all_records_have_used_their_memory() {
        let mut memory = SentEventsMemory { bytes: 0, bytes_max: 1_000 };
        let [mut first, mut second] = [(); 2].map(|()| SentEvents::default());
        for sent in [&mut first, &mut second] {
            sent.reset(true, &mut memory);
            sent.record(&events()[..100], &mut memory);
        }
        assert_eq!(memory.bytes, 1_600);
        first.reset(false, &mut memory);
        second.record(&events()[100..], &mut memory);
        assert_eq!((memory.bytes, second.to_vec()), (0, Vec::new()));
    }
}
