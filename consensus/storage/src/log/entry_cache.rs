//! Keeps the newest log entries in memory.
//!
//! Each entry is read once for each follower and once to be applied, nearly always right after it
//! was written, so these reads need no disk access. An entry that is not yet on disk is always
//! here, because openraft reads what it has just appended.
//!
//! Each append has a [`Ticket`]. Its entries are *unsaved* until the log thread reports that ticket
//! as written, and only then may they be evicted. The cache also knows the bounds of the whole log,
//! which begins after the *purge point*, the last entry that compaction has deleted.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::entry::RaftEntry;

use proto::limits::UNAPPLIED_CACHE_FACTOR;

use super::record;
use super::size::LogSize;
use crate::raft::types::{Entry, LogId};

/// Numbers the appends in the order in which the log thread receives them. The thread reports its
/// progress with the same numbers.
pub(super) type Ticket = u64;

/// The newest entries of the log.
///
/// Invariants:
/// * the entries are consecutive and end with the last entry of the log;
/// * all entries are after the purge point;
/// * every entry that is not yet on disk is here.
pub(super) struct EntryCache {
    /// The purge point.
    purged: Option<LogId>,
    /// The last entry, or the purge point if no entry follows it.
    last: Option<LogId>,
    /// Index of the oldest entry of the log, in memory or not.
    start: u64,
    entries: VecDeque<CachedEntry>,
    /// Size of `entries`. Above `bytes_max`, the oldest saved entries are evicted.
    bytes: usize,
    bytes_max: usize,
    /// Entries from this index on stay for longer, because reads must know what they change.
    first_unapplied: u64,
    /// The ticket of the last append that is on disk.
    saved: Ticket,
    /// Appends that are not yet on disk, with their bytes and their last entry.
    unsaved: VecDeque<(Ticket, usize, Option<LogId>)>,
    unsaved_bytes: usize,
    /// Size of the whole log, in memory or not.
    log_size: LogSize,
}

struct CachedEntry {
    entry: Entry,
    /// The append that has added it.
    ticket: Ticket,
    bytes: usize,
}

impl EntryCache {
    /// Creates the cache for a log with this purge point and last entry, both of them on disk.
    pub(super) fn new(purged: Option<LogId>, last: Option<LogId>, bytes_max: usize) -> Self {
        Self {
            purged,
            last: last.max(purged),
            start: next_index(purged),
            entries: VecDeque::new(),
            bytes: 0,
            bytes_max,
            first_unapplied: u64::MAX,
            saved: 0,
            unsaved: VecDeque::new(),
            unsaved_bytes: 0,
            log_size: LogSize::default(),
        }
    }

    /// The last purged entry.
    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    /// The last entry, or the purge point if no entry follows it.
    pub(super) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// Index of the oldest entry of the log, in memory or not.
    pub(super) fn start(&self) -> u64 {
        self.start
    }

    /// Index of the next entry.
    pub(super) fn end(&self) -> u64 {
        next_index(self.last)
    }

    /// The entries in memory.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().map(|cached| &cached.entry)
    }

    /// Bytes of entries that are not yet on disk.
    pub(super) fn unsaved_bytes(&self) -> usize {
        self.unsaved_bytes
    }

    /// The position up to which the log must be purged to keep half of `bytes_max`; `None` if it
    /// has no more than `bytes_max`.
    pub(super) fn purge_target(&self, bytes_max: u64) -> Option<LogId> {
        self.log_size.purge_target(bytes_max)
    }

    /// The same for the cost of a replay.
    pub(super) fn purge_target_by_cost(&self, cost_max: u64) -> Option<LogId> {
        self.log_size.purge_target_by_cost(cost_max)
    }

    /// Records that the entries up to `index` are applied, and the operations of the newest ones.
    pub(super) fn applied(&mut self, index: u64, operations: u64) {
        self.log_size.add_operations(index, operations);
        self.first_unapplied = index + 1;
        self.evict();
    }

    /// Adds entries, which follow the last one. They are on disk when `ticket` is saved. Returns
    /// whether the [`purge_target`](Self::purge_target) may have changed.
    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = Entry>, ticket: Ticket) -> bool {
        let mut has_grown = false;
        let mut added = 0;
        for entry in entries {
            if self.last == self.purged {
                self.start = entry.index();
            }
            let bytes = record::size(&entry);
            added += bytes;
            has_grown |= self.log_size.add(&entry);
            self.last = Some(entry.log_id());
            self.entries.push_back(CachedEntry { entry, ticket, bytes });
        }

        self.bytes += added;
        self.unsaved.push_back((ticket, added, self.last));
        self.unsaved_bytes += added;
        self.evict();
        has_grown
    }

    /// Records that all appends up to `ticket` are on disk. Returns their last entry.
    pub(super) fn saved(&mut self, ticket: Ticket) -> Option<LogId> {
        self.saved = ticket;
        let mut durable = None;
        while let Some((_, bytes, last)) = self.unsaved.pop_front_if(|(unsaved, ..)| *unsaved <= ticket) {
            self.unsaved_bytes -= bytes;
            durable = last;
        }

        self.evict();
        durable
    }

    /// Removes all entries after `last`.
    pub(super) fn truncate(&mut self, last: Option<LogId>) {
        while let Some(cached) = self.entries.pop_back_if(|cached| cached.entry.index() >= next_index(last)) {
            self.bytes -= cached.bytes;
        }
        self.log_size.truncate(last);
        self.last = self.last.min(last).max(self.purged);
    }

    /// Removes all entries up to and including `upto`, which may be after the end of the log.
    pub(super) fn purge(&mut self, upto: LogId) {
        while let Some(cached) = self.entries.pop_front_if(|cached| cached.entry.index() <= upto.index()) {
            self.bytes -= cached.bytes;
        }
        self.log_size.purge(upto);
        self.purged = self.purged.max(Some(upto));
        self.start = self.start.max(next_index(self.purged));

        // Only the indexes count: a snapshot can replace entries of a later term than its own.
        if self.end() <= next_index(self.purged) {
            self.last = self.purged;
        }
    }

    /// Splits `range` into the part that must be read from disk and the entries that follow in
    /// memory.
    pub(super) fn read(&self, range: Range<u64>, bytes_max: usize) -> (Range<u64>, Vec<Entry>) {
        let start = range.start.max(self.start());
        let end = range.end.min(self.end());
        let first_cached = self.entries.front().map_or(self.end(), |cached| cached.entry.index());
        let on_disk = start..end.min(first_cached).max(start);

        let skip = usize::try_from(on_disk.end.saturating_sub(first_cached)).unwrap_or(usize::MAX);
        let take = usize::try_from(end.saturating_sub(on_disk.end)).unwrap_or(usize::MAX);
        let mut in_memory = Vec::new();
        let mut bytes = 0;
        for cached in self.entries.iter().skip(skip).take(take) {
            // The first entry always fits, so that a large entry can be read.
            if bytes > 0 && bytes + cached.bytes > bytes_max {
                break;
            }
            bytes += cached.bytes;
            in_memory.push(cached.entry.clone());
        }
        (on_disk, in_memory)
    }

    /// Drops the oldest entries while the cache is too large, but only those that are on disk.
    fn evict(&mut self) {
        while self.bytes > self.bytes_max {
            let keeps_unapplied = self.bytes / UNAPPLIED_CACHE_FACTOR <= self.bytes_max;
            let may_go = |cached: &mut CachedEntry| {
                cached.ticket <= self.saved
                    && (cached.entry.index() < self.first_unapplied || !keeps_unapplied)
            };
            let Some(cached) = self.entries.pop_front_if(may_go) else { break };
            self.bytes -= cached.bytes;
        }
    }
}

fn next_index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index() + 1)
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    fn entry(term: u64, index: u64) -> Entry {
        RaftEntry::new(id(term, index), EntryPayload::Blank)
    }

    fn indexes(entries: &[Entry]) -> Vec<u64> {
        entries.iter().map(RaftEntry::index).collect()
    }

    const ONE: usize = size_of::<Entry>();

    #[test]
    fn unsaved_entries_stay_in_memory() {
        let mut cache = EntryCache::new(None, None, 2 * ONE);
        cache.append((0..4).map(|index| entry(1, index)), 1);
        cache.append((4..6).map(|index| entry(1, index)), 2);
        assert_eq!(cache.unsaved_bytes(), 6 * ONE);
        let (on_disk, in_memory) = cache.read(0..6, usize::MAX);
        assert!(on_disk.is_empty());
        assert_eq!(indexes(&in_memory), [0, 1, 2, 3, 4, 5]);

        cache.saved(1);
        assert_eq!(cache.unsaved_bytes(), 2 * ONE);
        let (on_disk, in_memory) = cache.read(1..6, usize::MAX);
        assert_eq!(on_disk, 1..4);
        assert_eq!(indexes(&in_memory), [4, 5]);
    }

    #[test]
    fn unapplied_entries_stay_for_longer_but_not_without_limit() {
        let mut cache = EntryCache::new(None, None, 2 * ONE);
        cache.applied(0, 0);
        cache.append((0..8).map(|index| entry(1, index)), 1);
        cache.saved(1);
        assert_eq!(cache.read(0..99, usize::MAX).0, 0..1);

        cache.append((8..20).map(|index| entry(1, index)), 2);
        cache.saved(2);
        assert_eq!(cache.read(0..99, usize::MAX).0, 0..12);

        cache.applied(19, 0);
        assert_eq!(cache.read(0..99, usize::MAX).0, 0..18);
    }

    #[test]
    fn entry_that_replaces_a_saved_one_is_unsaved() {
        let mut cache = EntryCache::new(None, None, 0);
        cache.append((0..10).map(|index| entry(1, index)), 1);
        cache.truncate(Some(id(1, 4)));
        cache.append((5..7).map(|index| entry(2, index)), 3);
        cache.saved(1);

        let (on_disk, in_memory) = cache.read(0..100, usize::MAX);
        assert_eq!(on_disk, 0..5);
        assert_eq!(indexes(&in_memory), [5, 6]);
        assert_eq!(cache.last(), Some(id(2, 6)));
    }

    #[test]
    fn read_is_limited_but_never_empty() {
        let mut cache = EntryCache::new(None, None, usize::MAX);
        cache.append((0..10).map(|index| entry(1, index)), 1);
        assert_eq!(indexes(&cache.read(2..9, 3 * ONE).1), [2, 3, 4]);
        assert_eq!(indexes(&cache.read(2..9, 1).1), [2]);
        assert_eq!(indexes(&cache.read(9..12, 0).1), [9]);
        assert!(cache.read(12..14, 0).1.is_empty());
    }

    #[test]
    fn purge_may_go_beyond_the_end() {
        let mut cache = EntryCache::new(None, None, usize::MAX);
        cache.append((0..10).map(|index| entry(1, index)), 1);
        cache.purge(id(1, 3));
        assert_eq!((cache.start(), cache.end()), (4, 10));
        assert_eq!(indexes(&cache.read(0..6, usize::MAX).1), [4, 5]);

        cache.purge(id(2, 20));
        assert_eq!((cache.start(), cache.end()), (21, 21));
        assert_eq!((cache.purged(), cache.last()), (Some(id(2, 20)), Some(id(2, 20))));

        cache.append([entry(3, 21)], 2);
        assert_eq!(indexes(&cache.read(0..99, usize::MAX).1), [21]);
    }
}
