//! Stores elements in a hash table that grows in small steps.
//!
//! An ordinary hash table that is full rehashes all of its elements into a larger one. With ten
//! million elements, that takes more than a second, during which the member answers no heartbeat.
//! All members would pause at the same log entry. Here, each insertion moves only a few elements.
//!
//! Sharding the table by hash would keep the pauses just as short. But reads would be slower,
//! because the right shard is seldom in the CPU caches.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

/// The size from which a table grows incrementally. A smaller one is rehashed within a millisecond
/// or two.
const STEPWISE_FROM: usize = 1 << 14;

/// Buckets of the old table whose elements move with each insertion.
const BUCKETS_PER_STEP: usize = 16;

/// A hash table whose elements are hashed by the caller.
///
/// Invariants:
/// * every element is in one of the two tables;
/// * `old` has no element at a bucket before `next_moved`;
/// * `old` is empty before `table` is full.
#[derive(Debug)]
pub(crate) struct IncrementalTable<T> {
    /// The table that receives new elements.
    table: HashTable<T>,
    /// The table from before the last change of size, until all of its elements have moved.
    old: HashTable<T>,
    /// The next bucket of `old` whose element moves.
    next_moved: usize,
}

impl<T> Default for IncrementalTable<T> {
    fn default() -> Self {
        Self { table: HashTable::new(), old: HashTable::new(), next_moved: 0 }
    }
}

impl<T> IncrementalTable<T> {
    /// The number of elements.
    pub(crate) fn len(&self) -> usize {
        self.table.len() + self.old.len()
    }

    /// Returns the element with this hash for which `is_equal` is true.
    pub(crate) fn find(&self, hash: u64, is_equal: impl Fn(&T) -> bool) -> Option<&T> {
        match self.table.find(hash, &is_equal) {
            None if !self.old.is_empty() => self.old.find(hash, is_equal),
            found => found,
        }
    }

    /// As [`Self::find`], for changes that keep the hash.
    pub(crate) fn find_mut(&mut self, hash: u64, is_equal: impl Fn(&T) -> bool) -> Option<&mut T> {
        if !self.old.is_empty()
            && let Some(found) = self.old.find_mut(hash, &is_equal)
        {
            return Some(found);
        }
        self.table.find_mut(hash, is_equal)
    }

    /// Adds an element, which must not be there yet. `rehash` returns the hash of any element.
    pub(crate) fn insert_unique(&mut self, hash: u64, element: T, rehash: impl Fn(&T) -> u64) {
        self.grow(&rehash);
        self.table.insert_unique(hash, element, rehash);
    }

    /// Returns the element with this hash for which `is_equal` is true. Adds the result of `new` if
    /// there is none.
    pub(crate) fn find_or_insert(
        &mut self,
        hash: u64,
        is_equal: impl Fn(&T) -> bool,
        rehash: impl Fn(&T) -> u64,
        new: impl FnOnce() -> T,
    ) -> &mut T {
        self.grow(&rehash);
        if !self.old.is_empty()
            && let Some(found) = self.old.find_mut(hash, &is_equal)
        {
            return found;
        }
        match self.table.entry(hash, is_equal, rehash) {
            Entry::Occupied(found) => found.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(new()).into_mut(),
        }
    }

    /// Removes and returns the element with this hash for which `is_equal` is true.
    pub(crate) fn remove(&mut self, hash: u64, is_equal: impl Fn(&T) -> bool) -> Option<T> {
        if !self.old.is_empty()
            && let Ok(found) = self.old.find_entry(hash, &is_equal)
        {
            return Some(found.remove().0);
        }
        self.table.find_entry(hash, is_equal).ok().map(|found| found.remove().0)
    }

    /// Removes elements for which `is_kept` is false, from `count` buckets beginning with `first`.
    /// Returns the bucket that follows. Repeated calls reach every element that stays long enough.
    pub(crate) fn retain_in_buckets(
        &mut self,
        first: usize,
        count: usize,
        is_kept: impl Fn(&T) -> bool,
    ) -> usize {
        for bucket in first..first + count {
            if let Ok(found) = self.table.get_bucket_entry(bucket)
                && !is_kept(found.get())
            {
                found.remove();
            }
        }
        if first + count < self.table.num_buckets() { first + count } else { 0 }
    }

    /// All elements, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.table.iter().chain(&self.old)
    }

    /// Takes all elements, in no particular order.
    pub(crate) fn into_elements(self) -> impl Iterator<Item = T> {
        self.table.into_iter().chain(self.old)
    }

    /// Reads an element whose hash resembles this one, which brings its slot into the CPU caches.
    pub(crate) fn peek(&self, hash: u64) -> Option<&T> {
        self.table.iter_hash(hash).next()
    }

    /// Reserves memory for additional elements. May take long if the table has elements.
    pub(crate) fn reserve(&mut self, elements: usize, rehash: impl Fn(&T) -> u64) {
        self.table.reserve(elements, rehash);
    }

    /// Releases memory that was reserved but not used. May take long.
    pub(crate) fn shrink_to_fit(&mut self, rehash: impl Fn(&T) -> u64) {
        self.table.shrink_to_fit(rehash);
    }

    /// Begins to grow if the next insertion needs it, and moves some elements of the old table.
    fn grow(&mut self, rehash: impl Fn(&T) -> u64) {
        let len = self.table.len();
        if len >= STEPWISE_FROM && len == self.table.capacity() {
            while !self.old.is_empty() {
                self.move_some(&rehash);
            }
            self.begin_move();
        }
        if self.is_resizing() {
            self.move_some(rehash);
        }
    }

    /// Releases the memory of a large, mostly empty table, in steps. Call it at each removal.
    pub(crate) fn shrink(&mut self, rehash: impl Fn(&T) -> u64) {
        let eighth = self.table.num_buckets() / 8;
        if self.is_resizing() {
            self.move_some(rehash);
        } else if eighth >= STEPWISE_FROM && self.table.len() < eighth {
            self.begin_move();
        }
    }

    /// Whether `old` is still allocated. An unallocated table reports one bucket.
    fn is_resizing(&self) -> bool {
        self.old.num_buckets() > 1
    }

    /// Replaces `table` by an empty one of a suitable size, into which its elements will move.
    fn begin_move(&mut self) {
        // The old table must be empty before the new one is full, even if removals have left it
        // with few elements.
        let len = self.table.len();
        let capacity = len + len.max(self.table.num_buckets() / BUCKETS_PER_STEP);
        self.old = std::mem::replace(&mut self.table, HashTable::with_capacity(capacity));
        self.next_moved = 0;
    }

    fn move_some(&mut self, rehash: impl Fn(&T) -> u64) {
        for bucket in self.next_moved..self.next_moved + BUCKETS_PER_STEP {
            if let Ok(found) = self.old.get_bucket_entry(bucket) {
                let element = found.remove().0;
                self.table.insert_unique(rehash(&element), element, &rehash);
            }
        }
        self.next_moved += BUCKETS_PER_STEP;
        if self.old.is_empty() {
            self.old = HashTable::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// A table of numbers that counts how many elements an insertion moves.
    #[derive(Default)]
    struct Numbers {
        table: IncrementalTable<u64>,
        longest: usize,
    }

    fn hash(number: u64) -> u64 {
        number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32)
    }

    impl Numbers {
        fn insert(&mut self, number: u64) {
            let moved = Cell::new(0);
            let rehash = |number: &u64| {
                moved.set(moved.get() + 1);
                hash(*number)
            };
            self.table.insert_unique(hash(number), number, rehash);
            self.longest = self.longest.max(moved.get());
        }

        #[track_caller]
        fn check(&self, expected: impl Iterator<Item = u64> + Clone) {
            assert_eq!(self.table.len(), expected.clone().count());
            assert_eq!(self.table.iter().count(), self.table.len());
            for number in expected {
                assert_eq!(self.table.find(hash(number), |other| *other == number), Some(&number));
            }
        }
    }

    #[test]
    fn large_table_moves_few_elements_at_once() {
        let mut numbers = Numbers::default();
        for number in 0..1_000_000 {
            numbers.insert(number);
            if number == 28_700 {
                assert!(!numbers.table.old.is_empty(), "the first growth in steps must have begun");
                numbers.check(0..=number);
            }
        }

        numbers.check(0..1_000_000);
        assert!(numbers.longest <= STEPWISE_FROM, "{} elements moved", numbers.longest);
    }

    #[test]
    fn table_that_has_lost_most_elements_moves_few_at_once() {
        let mut numbers = Numbers::default();
        (0..900_000).for_each(|number| numbers.insert(number));

        for number in 0..880_000 {
            assert_eq!(numbers.table.remove(hash(number), |other| *other == number), Some(number));
        }
        (900_000..1_900_000).for_each(|number| numbers.insert(number));

        numbers.check(880_000..1_900_000);
        assert!(numbers.longest <= STEPWISE_FROM, "{} elements moved", numbers.longest);
    }

    #[test]
    fn table_shrinks_and_keeps_its_elements() {
        let mut numbers = Numbers::default();
        (0..400_000).for_each(|number| numbers.insert(number));

        for number in 0..399_000 {
            assert_eq!(numbers.table.remove(hash(number), |other| *other == number), Some(number));
            numbers.table.shrink(|number| hash(*number));
        }

        let IncrementalTable { table, old, .. } = &numbers.table;
        assert!(table.num_buckets() + old.num_buckets() < 8 * STEPWISE_FROM);
        numbers.check(399_000..400_000);
    }
}
