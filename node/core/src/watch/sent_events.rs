//! Remembers the first events of a connection, so that a late watch does not repeat them.
//!
//! The member that a client has left may replicate the client's last watches long after the
//! reconnect. The events of such a *late watch* are then computed from the history. Meanwhile the
//! connection may have received the same events live: for another watch, or because the client has
//! set the watch again.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use machine::EventId;
use proto::limits::SENT_EVENTS_REMEMBERED_MAX;

/// The memory of the records of all connections. A *record* is one [`SentEvents`].
#[derive(Debug)]
pub(super) struct SentEventsMemory {
    /// The memory that is allocated at present.
    bytes: AtomicU64,
    /// From this size on, no record may allocate more.
    bytes_max: u64,
}

impl Default for SentEventsMemory {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl SentEventsMemory {
    pub(super) const fn new(bytes_max: u64) -> Self {
        Self { bytes: AtomicU64::new(0), bytes_max }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }
}

/// The first events that a connection has sent, without a gap. The default remembers none.
#[derive(Debug, Default)]
pub(super) struct SentEvents {
    /// The events, in the order in which they were sent.
    events: Vec<EventId>,
    /// Whether events are still added. Once a limit is reached, it stays false until a reset.
    is_recording: bool,
}

impl SentEvents {
    /// Empties the record, which stays empty unless `is_needed`.
    pub(super) fn reset(&mut self, is_needed: bool, memory: &SentEventsMemory) {
        memory.bytes.fetch_sub(self.bytes(), Relaxed);
        *self = Self { events: Vec::new(), is_recording: is_needed };
    }

    /// Adds an event if the limits allow it. The first events count most, because a one-shot watch
    /// receives the first event after the reconnect.
    pub(super) fn record(&mut self, event: EventId, memory: &SentEventsMemory) {
        if !self.is_recording {
            return;
        }

        // The record must have no gap, so it does not resume when memory becomes free.
        let has_room = self.events.len() < self.events.capacity() || memory.bytes() < memory.bytes_max;
        self.is_recording = has_room && self.events.len() < SENT_EVENTS_REMEMBERED_MAX;
        if self.is_recording {
            let bytes_before = self.bytes();
            self.events.push(event);
            if self.bytes() > bytes_before {
                memory.bytes.fetch_add(self.bytes() - bytes_before, Relaxed);
            }
        }
    }

    /// Returns whether an event is among the remembered ones.
    pub(super) fn contains(&self, event: EventId) -> bool {
        self.events.contains(&event)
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
            let mut sent = SentEvents::default();
            let memory = SentEventsMemory::default();
            sent.reset(is_needed, &memory);
            events().into_iter().for_each(|event| sent.record(event, &memory));
            assert_eq!(sent.events, events()[..remembered]);
        }
    }

    #[test]
    fn record_ends_for_good_when_all_records_have_used_their_memory() {
        let memory = SentEventsMemory::new(1_000);
        let [mut first, mut second] = [(); 2].map(|()| SentEvents::default());
        for sent in [&mut first, &mut second] {
            sent.reset(true, &memory);
            events()[..100].iter().for_each(|event| sent.record(*event, &memory));
        }
        assert_eq!(memory.bytes(), 1_024);

        first.reset(false, &memory);
        second.record(events()[100], &memory);
        assert_eq!((memory.bytes(), second.events), (0, Vec::new()));
    }
}
