//! Maps keys to values in a hash table that grows in small steps.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};

use foldhash::fast::RandomState;

use crate::incremental_table::IncrementalTable;

/// A hash map for tables that clients can fill. No insertion moves more than a few entries.
#[derive(Debug)]
pub struct IncrementalMap<K, V, S = RandomState> {
    entries: IncrementalTable<(K, V)>,
    // Seeded randomly in each process, so that clients cannot choose keys that collide.
    hasher: S,
}

impl<K, V, S: Default> Default for IncrementalMap<K, V, S> {
    fn default() -> Self {
        Self { entries: IncrementalTable::default(), hasher: S::default() }
    }
}

impl<K: Eq + Hash, V, S: BuildHasher> IncrementalMap<K, V, S> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the value of a key.
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    /// Returns a key as stored here, with its value.
    pub fn get_key_value<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let found = self.entries.find(self.hasher.hash_one(key), |(other, _)| other.borrow() == key);
        found.map(|(key, value)| (key, value))
    }

    /// Returns the value of a key.
    pub fn get_mut<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let found = self.entries.find_mut(self.hasher.hash_one(key), |(other, _)| other.borrow() == key);
        found.map(|(_, value)| value)
    }

    /// Whether there is a value for a key.
    pub fn contains_key<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Returns the value of a key. Adds the default value if there is none.
    pub fn get_or_default(&mut self, key: &K) -> &mut V
    where
        K: Clone,
        V: Default,
    {
        let Self { entries, hasher } = self;
        let hash = hasher.hash_one(key);
        let rehash = |(key, _): &(K, V)| hasher.hash_one(key);
        let entry = || (key.clone(), V::default());
        &mut entries.find_or_insert(hash, |(other, _)| other == key, rehash, entry).1
    }

    /// Adds an entry, or replaces the value of a key that is there.
    pub fn insert(&mut self, key: K, value: V) {
        let Self { entries, hasher } = self;
        let hash = hasher.hash_one(&key);
        let rehash = |(key, _): &(K, V)| hasher.hash_one(key);
        match entries.find_mut(hash, |(other, _)| *other == key) {
            Some((_, old)) => *old = value,
            None => entries.insert_unique(hash, (key, value), rehash),
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let removed = self.entries.remove(self.hasher.hash_one(key), |(other, _)| other.borrow() == key);
        removed.map(|(_, value)| value)
    }

    /// Removes entries for which `is_kept` is false, from `count` buckets beginning with `first`.
    /// Returns the bucket that follows: see [`IncrementalTable::retain_in_buckets`].
    pub(crate) fn retain_in_buckets(
        &mut self,
        first: usize,
        count: usize,
        is_kept: impl Fn(&K, &V) -> bool,
    ) -> usize {
        self.entries.retain_in_buckets(first, count, |(key, value)| is_kept(key, value))
    }

    /// All entries, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, value)| (key, value))
    }

    /// All keys, in no particular order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.entries.iter().map(|(key, _)| key)
    }

    /// Takes all keys, in no particular order.
    pub fn into_keys(self) -> impl Iterator<Item = K> {
        self.entries.into_elements().map(|(key, _)| key)
    }

    /// All values, in no particular order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.iter().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_found_counted_and_removed() {
        // An incremental resize begins at 28,672 entries. Test during it, and after it.
        for count in [28_700, 40_000] {
            let mut map: IncrementalMap<u64, u64> = IncrementalMap::default();
            (0..count).for_each(|key| map.insert(key, key));
            (0..100).for_each(|key| map.insert(key, key + 1));
            *map.get_or_default(&count) += 5;
            *map.get_or_default(&7) += 1;

            assert_eq!((map.len(), map.get(&7), map.get(&count)), (count as usize + 1, Some(&9), Some(&5)));
            assert_eq!((map.remove(&7), map.remove(&7), map.get(&7)), (Some(9), None, None));
            assert_eq!((map.len(), map.keys().count()), (count as usize, count as usize));
        }
    }
}
