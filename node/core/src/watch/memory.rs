//! Computes how much memory the watches and their queued events may take.
//!
//! Watches never displace data: they do not count toward the limit `L` above which writes are
//! rejected. Instead they use what the data leaves free. A member needs memory for `2 L`, because a
//! snapshot arrives beside the old state. That is rare, so this memory is lent to the watches, and
//! taken back when a snapshot begins:
//!
//! ```text
//! normally:           data + replicated watches + local watches + events ≤ 2 L
//! during a snapshot:  data + 2 × replicated watches + local watches + events ≤ L + L / 4
//! ```

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use machine::Machine;
use proto::limits::{
    CLIENT_WATCHES_DIVISOR, CONNECTION_WATCH_BYTES_MIN, EVENT_QUEUES_BYTES_MAX, EVENT_QUEUES_DIVISOR,
    PERSISTENT_WATCHES_DIVISOR, REPLICATED_WATCHES_DIVISOR,
};

/// The memory for the watches of one member.
#[derive(Debug, Default)]
pub(crate) struct WatchMemory {
    /// `corral.memoryMaxMiB` in bytes; `None` if there is no limit.
    limit: Option<u64>,
    /// A fixed limit for the event queues, if the memory limit does not set theirs.
    event_bytes_max: Option<u64>,
    /// The memory of the znodes and sessions after the last apply.
    data_bytes: AtomicU64,
    /// The memory of the replicated watches after the last apply.
    replicated_bytes: AtomicU64,
    is_snapshot_arriving: AtomicBool,
}

impl WatchMemory {
    /// The memory of a member with this `corral.memoryMaxMiB`, in bytes.
    pub(crate) fn new(limit: Option<u64>) -> Self {
        Self { limit, event_bytes_max: limit.is_none().then_some(EVENT_QUEUES_BYTES_MAX), ..Self::default() }
    }

    /// Gives the event queues a fixed limit, so that a simulation reaches it.
    pub(crate) fn with_event_bytes(self, bytes: u64) -> Self {
        Self { event_bytes_max: Some(bytes), ..self }
    }

    /// Notes the size of the replicated state.
    pub(super) fn measure(&self, machine: &Machine) {
        self.data_bytes.store(machine.state_bytes(), Relaxed);
        self.replicated_bytes.store(machine.watch_bytes(), Relaxed);
    }

    pub(super) fn set_snapshot_arriving(&self, is_arriving: bool) {
        self.is_snapshot_arriving.store(is_arriving, Relaxed);
    }

    /// The memory for the watches of this member's clients.
    pub(super) fn for_watches(&self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| self.free(limit).saturating_sub(limit / EVENT_QUEUES_DIVISOR))
    }

    /// The memory for all event queues, while the watches of this member's clients take these
    /// bytes.
    pub(super) fn for_events(&self, watch_bytes: u64) -> usize {
        let left = |limit| self.free(limit).saturating_sub(watch_bytes).max(limit / EVENT_QUEUES_DIVISOR);
        self.event_bytes_max.or(self.limit.map(left)).map_or(usize::MAX, |bytes| bytes as usize)
    }

    /// Whether a connection whose watches take `own_bytes` may replicate further one-shot watches.
    /// It may take only as much as it leaves, so large caches leave room for other clients.
    pub(super) fn may_replicate(&self, own_bytes: u64) -> bool {
        own_bytes < self.replicated_room(REPLICATED_WATCHES_DIVISOR)
    }

    /// Whether such a connection may add a persistent watch, by the same rule. Its watches that are
    /// not replicated do not count against it.
    pub(super) fn may_add_persistent(&self, own_bytes: u64) -> bool {
        own_bytes.min(self.replicated_bytes.load(Relaxed)) < self.replicated_room(PERSISTENT_WATCHES_DIVISOR)
    }

    /// What one connection may have, if the replicated table has this fraction of the limit.
    fn replicated_room(&self, divisor: u64) -> u64 {
        let share = self.limit.map_or(u64::MAX, |limit| limit / divisor);
        share.saturating_sub(self.replicated_bytes.load(Relaxed)).max(CONNECTION_WATCH_BYTES_MIN)
    }

    /// What the replicated state leaves free.
    fn free(&self, limit: u64) -> u64 {
        // Data above the limit has a reserve of its own.
        let data = self.data_bytes.load(Relaxed).min(limit);
        let replicated = self.replicated_bytes.load(Relaxed);
        if self.is_snapshot_arriving.load(Relaxed) {
            (limit - data + limit / CLIENT_WATCHES_DIVISOR).saturating_sub(2 * replicated)
        } else {
            limit.saturating_add(limit - data).saturating_sub(replicated)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(data_bytes: u64, replicated_bytes: u64) -> WatchMemory {
        WatchMemory {
            data_bytes: data_bytes.into(),
            replicated_bytes: replicated_bytes.into(),
            ..WatchMemory::new(Some(1_600_000))
        }
    }

    #[test]
    fn watches_and_events_get_what_the_state_leaves() {
        // The data, the replicated watches, whether a snapshot arrives, and what is left.
        for (data, replicated, is_snapshot_arriving, free) in [
            (0, 0, false, 3_200_000),
            (1_000_000, 100_000, false, 2_100_000),
            (9_000_000, 0, false, 1_600_000),
            (1_000_000, 100_000, true, 800_000),
            (1_600_000, 0, true, 400_000),
        ] {
            let memory = memory(data, replicated);
            memory.set_snapshot_arriving(is_snapshot_arriving);
            assert_eq!(memory.for_watches(), free - 100_000);
            assert_eq!(
                [0, 50_000, free].map(|watches| memory.for_events(watches) as u64),
                [free, free - 50_000, 100_000]
            );
        }
    }

    #[test]
    fn large_connections_stop_replicating_before_small_ones() {
        let sizes = [CONNECTION_WATCH_BYTES_MIN - 1, 50_000, 150_000];
        for (replicated, expected) in
            [(0, [true; 3]), (100_000, [true, true, false]), (500_000, [true, false, false])]
        {
            assert_eq!(sizes.map(|own| memory(0, replicated).may_replicate(own)), expected, "{replicated}");
        }
    }
}
