//! Implements a ring buffer that keeps the newest records of one kind within a byte budget.
use std::collections::VecDeque;
use std::collections::vec_deque::Iter;

use serde::{Deserialize, Serialize};

/// What the allocator and a reference count add to each allocation, in bytes.
pub(super) const ALLOCATION_BYTES: usize = 32;

/// The memory that a record uses outside its slot in the ring.
pub trait HeapSize {
    /// Whether records use heap memory. If so, the ring reserves half of its budget for that.
    const HAS_HEAP: bool = true;

    /// The heap size in bytes. It must not change while the record is in the ring.
    fn heap_bytes(&self) -> usize;
}

/// A queue that drops its oldest records. It allocates its slots as it fills.
#[derive(Debug)]
pub struct Ring<T> {
    records: VecDeque<T>,
    slots_max: usize,
    heap_bytes: usize,
    heap_bytes_max: usize,
    dropped: u64,
}

/// The content of a ring, for the next run of the member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedRing<T> {
    /// The number of records before these.
    pub(super) dropped: u64,
    pub(super) records: VecDeque<T>,
}

impl<T> SavedRing<T> {
    pub(super) fn map<U>(self, convert: impl FnMut(T) -> U) -> SavedRing<U> {
        SavedRing { dropped: self.dropped, records: self.records.into_iter().map(convert).collect() }
    }
}

impl<T: HeapSize> Ring<T> {
    /// Creates a ring of at most this many bytes.
    pub(super) fn new(bytes: usize) -> Self {
        let heap_bytes_max = if T::HAS_HEAP { bytes / 2 } else { 0 };
        let slots_max = (bytes - heap_bytes_max) / size_of::<T>();
        Self { records: VecDeque::new(), slots_max, heap_bytes: 0, heap_bytes_max, dropped: 0 }
    }

    /// Adds a record, and drops the oldest ones until it fits. A record that can never fit empties
    /// the ring, so that the ring never has a gap.
    pub fn push(&mut self, record: T) {
        let bytes = record.heap_bytes();
        while self.records.len() >= self.slots_max || self.heap_bytes + bytes > self.heap_bytes_max {
            self.dropped += 1;
            let Some(oldest) = self.records.pop_front() else { return };
            self.heap_bytes -= oldest.heap_bytes();
        }

        let len = self.records.len();
        if len == self.records.capacity() {
            self.records.reserve_exact(len.max(16).min(self.slots_max - len));
        }
        self.heap_bytes += bytes;
        self.records.push_back(record);
    }

    /// Takes all records out, which then count as dropped.
    pub(super) fn take(&mut self) -> SavedRing<T> {
        let saved = SavedRing { dropped: self.dropped, records: std::mem::take(&mut self.records) };
        self.dropped += saved.records.len() as u64;
        self.heap_bytes = 0;
        saved
    }

    /// Replaces the content with the newest saved records that fit. They keep their numbers.
    pub(super) fn restore(&mut self, saved: SavedRing<T>) {
        self.take();
        self.dropped = saved.dropped;
        saved.records.into_iter().for_each(|record| self.push(record));
    }

    /// The records, oldest first.
    pub fn iter(&self) -> Iter<'_, T> {
        self.records.iter()
    }

    /// The records from the first one for which `is_earlier` is false. The ring must be sorted with
    /// respect to that predicate.
    pub fn iter_from(&self, is_earlier: impl FnMut(&T) -> bool) -> Iter<'_, T> {
        self.records.range(self.records.partition_point(is_earlier)..)
    }

    /// The number of records that were ever added, which is also the number of the next one.
    pub(super) fn added(&self) -> u64 {
        self.dropped + self.records.len() as u64
    }

    /// The record with this number, unless it was dropped.
    pub(super) fn get(&self, number: u64) -> Option<&T> {
        self.records.get(usize::try_from(number.checked_sub(self.dropped)?).ok()?)
    }

    /// Where the ring begins: at the `position` of its oldest record, or at `end` if it is empty.
    /// `None` if the ring has never dropped a record.
    pub fn cut_at<P>(&self, position: impl FnOnce(&T) -> P, end: P) -> Option<P> {
        (self.dropped > 0).then(|| self.records.front().map_or(end, position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl HeapSize for String {
        fn heap_bytes(&self) -> usize {
            self.len()
        }
    }

    #[test]
    fn ring_keeps_the_newest_records_without_a_hole_and_within_its_bytes() {
        let mut random = fastrand::Rng::with_seed(7);
        for bytes in [0, 100, 1_000, 10_000] {
            let mut ring = Ring::new(bytes);
            let mut all = Vec::new();
            for _ in 0..2_000 {
                let length = if random.u8(..) == 0 { 2_000 } else { random.usize(..40) };
                all.push("x".repeat(length));
                ring.push("x".repeat(length));

                let kept = Vec::from_iter(ring.iter().cloned());
                assert!(all.ends_with(&kept) && ring.added() == all.len() as u64);
                let used = ring.records.capacity() * size_of::<String>() + kept.concat().len();
                assert!(used <= bytes, "{used} of {bytes} bytes");
                assert_eq!(ring.cut_at(|_| (), ()).is_some(), kept.len() < all.len());
                assert_eq!(ring.get(ring.added() - 1), kept.last());
            }
        }
    }
}
