//! Counts the entries in flight, and decides whether the sequencer may propose another.
//!
//! While entries are in flight, the sequencer holds new transactions back, so that they share one
//! larger entry. That pays only if commits are fast. So once the newest entry has been in flight
//! for `BATCH_HOLD_MAX`, the window is *slow*: nothing is held back, and it limits the bytes in
//! flight rather than the number of entries.

use proto::limits::BATCH_BYTES_MAX;

/// The entries that are proposed and not yet applied.
#[derive(Debug, Default)]
pub(super) struct Window {
    entries: usize,
    transactions: usize,
    bytes: usize,
    /// Whether the newest entry has been in flight for `BATCH_HOLD_MAX`. Transactions are then no
    /// longer held back, because they would miss the next fsync and wait for three.
    is_slow: bool,
}

/// One entry's share of the [`Window`].
#[derive(Clone, Copy, Debug)]
pub(super) struct EntrySize {
    pub(super) transactions: usize,
    pub(super) bytes: usize,
}

impl Window {
    /// Whether another entry may join those in flight.
    pub(super) fn has_room(&self, entries_max: usize) -> bool {
        if self.entries < entries_max {
            return true;
        }

        // While commits are slow, many small entries count like few large ones.
        self.is_slow && self.bytes.div_ceil(BATCH_BYTES_MAX) < entries_max
    }

    /// The number of transactions in flight for which the next entry is held back.
    pub(super) fn transactions_to_await(&self) -> usize {
        if self.is_slow { 0 } else { self.transactions }
    }

    /// Whether entries are in flight, and the newest has not been marked as slow.
    pub(super) fn may_become_slow(&self) -> bool {
        self.entries > 0 && !self.is_slow
    }

    /// Records that the newest entry has been in flight for `BATCH_HOLD_MAX`.
    pub(super) fn mark_slow(&mut self) {
        self.is_slow = true;
    }

    /// Records that an entry was proposed.
    pub(super) fn add(&mut self, entry: EntrySize) {
        self.entries += 1;
        self.transactions += entry.transactions;
        self.bytes += entry.bytes;
        self.is_slow = false;
    }

    /// Records that an entry was applied.
    pub(super) fn remove(&mut self, entry: EntrySize) {
        self.entries -= 1;
        self.transactions -= entry.transactions;
        self.bytes -= entry.bytes;
    }
}
