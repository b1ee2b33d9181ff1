//! Tracks the size of the log in bytes, and finds the position up to which it must be purged.
//!
//! It also tracks the *cost* of replaying the log, in the bytes of a snapshot that would take as
//! long. A large value costs its bytes, and each operation adds [`REPLAY_OPERATION_BYTES`].
//!
//! The size is counted for groups of entries, because a purge needs no finer resolution. It can be
//! too large by one group at each end, and is never too small.

use std::collections::VecDeque;

use openraft::entry::RaftEntry;
use proto::limits::REPLAY_OPERATION_BYTES;

use super::record;
use crate::raft::types::{Entry, LogId};

/// A group is full at this many bytes …
const GROUP_BYTES: u64 = 1 << 20;

/// … or at this many entries.
const GROUP_ENTRIES: u64 = 64;

/// The size of the log, in groups of entries.
///
/// Invariant: the groups are consecutive and end with the last entry of the log.
#[derive(Debug, Default)]
pub(super) struct LogSize {
    groups: VecDeque<EntryGroup>,
    bytes: u64,
    operations: u64,
}

#[derive(Debug)]
struct EntryGroup {
    first: u64,
    last: LogId,
    bytes: u64,
    /// The operations of its applied entries. Only apply parses an entry, so those that were
    /// applied before the member started count with their bytes alone.
    operations: u64,
}

impl LogSize {
    /// Adds the next entry. Returns whether it starts a new group.
    pub(super) fn add(&mut self, entry: &Entry) -> bool {
        let bytes = record::size(entry) as u64;
        self.bytes += bytes;

        if let Some(newest) = self.groups.back_mut()
            && newest.bytes < GROUP_BYTES
            && entry.index() - newest.first < GROUP_ENTRIES
        {
            newest.last = entry.log_id();
            newest.bytes += bytes;
            return false;
        }

        self.groups.push_back(EntryGroup {
            first: entry.index(),
            last: entry.log_id(),
            bytes,
            operations: 0,
        });
        true
    }

    /// Adds the operations of entries that were applied together, up to the one at `index`.
    pub(super) fn add_operations(&mut self, index: u64, operations: u64) {
        if let Some(group) = self.groups.iter_mut().rfind(|group| group.first <= index) {
            group.operations += operations;
            self.operations += operations;
        }
    }

    /// Removes all entries after `last`.
    pub(super) fn truncate(&mut self, last: Option<LogId>) {
        let end = last.map_or(0, |last| last.index() + 1);
        while let Some(removed) = self.groups.pop_back_if(|group| group.first >= end) {
            self.bytes -= removed.bytes;
            self.operations -= removed.operations;
        }
        if let (Some(newest), Some(last)) = (self.groups.back_mut(), last) {
            newest.last = newest.last.min(last);
        }
    }

    /// Removes all entries up to and including `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        while let Some(removed) = self.groups.pop_front_if(|group| group.last.index() <= upto.index()) {
            self.bytes -= removed.bytes;
            self.operations -= removed.operations;
        }
    }

    /// The position up to which entries must be purged to keep at most half of `bytes_max`;
    /// `None` if all entries together have no more than `bytes_max`.
    pub(super) fn purge_target(&self, bytes_max: u64) -> Option<LogId> {
        self.target_at_price(bytes_max, 0)
    }

    /// Like [`Self::purge_target`], for the cost of a replay.
    pub(super) fn purge_target_by_cost(&self, cost_max: u64) -> Option<LogId> {
        self.target_at_price(cost_max, REPLAY_OPERATION_BYTES)
    }

    fn target_at_price(&self, bytes_max: u64, operation_bytes: u64) -> Option<LogId> {
        let mut left = self.bytes + self.operations * operation_bytes;
        if left <= bytes_max {
            return None;
        }

        let mut target = None;
        for group in &self.groups {
            if left <= bytes_max / 2 {
                break;
            }
            left -= group.bytes + group.operations * operation_bytes;
            target = Some(group.last);
        }
        target
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::Batch;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    /// An entry of a little more than half a MiB.
    fn large(term: u64, index: u64) -> Entry {
        RaftEntry::new(id(term, index), EntryPayload::Normal(Batch(vec![0; 1 << 19].into())))
    }

    fn log_size_of(entries: impl IntoIterator<Item = Entry>) -> LogSize {
        let mut size = LogSize::default();
        for entry in entries {
            size.add(&entry);
        }
        size
    }

    #[test]
    fn purge_leaves_half_of_the_limit() {
        let size = log_size_of((0..40).map(|index| large(1, index)));
        assert_eq!(size.groups.len(), 20);
        assert_eq!(size.purge_target(21 << 20), None);
        // Of 20 MiB and a little, 5 MiB may stay. The rest is 16 groups of two entries each.
        assert_eq!(size.purge_target(10 << 20), Some(id(1, 31)));
        assert_eq!(size.purge_target(0), Some(id(1, 39)));
    }

    #[test]
    fn small_writes_cost_more_than_large_ones_of_the_same_bytes() {
        // Each entry has one value of half a MiB, or 4,096 small writes.
        for (operations, purged_to) in [(1, None), (4_096, Some(id(1, 37)))] {
            let mut size = log_size_of((0..40).map(|index| large(1, index)));
            (0..40).for_each(|index| size.add_operations(index, operations));
            assert_eq!(size.purge_target_by_cost(21 << 20), purged_to);

            size.purge(id(1, 39));
            assert_eq!(size.purge_target_by_cost(0), None);
        }
    }

    #[test]
    fn removed_entries_are_not_counted() {
        let mut size = log_size_of((0..40).map(|index| large(1, index)));
        size.purge(id(1, 20));
        assert_eq!((size.groups.len(), size.bytes >> 20), (10, 10));

        size.truncate(Some(id(1, 30)));
        assert_eq!(size.groups.len(), 6);
        assert_eq!(size.groups.back().map(|group| group.last), Some(id(1, 30)));

        size.add(&large(2, 31));
        assert_eq!(size.purge_target(0), Some(id(2, 31)));

        size.purge(id(2, 90));
        assert_eq!((size.bytes, size.purge_target(0)), (0, None));
    }

    #[test]
    fn small_entries_are_grouped_by_count() {
        let blank = |index| RaftEntry::new(id(1, index), EntryPayload::Blank);
        let size = log_size_of((0..1_000).map(blank));
        assert_eq!(size.groups.len(), 16);
        let upto = size.purge_target(size.bytes / 2);
        assert_eq!(upto, Some(id(1, 767)));
    }
}
