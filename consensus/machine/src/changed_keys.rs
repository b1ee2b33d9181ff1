//! Remembers the keys of the records that have changed, so that only those are written to disk.

use std::borrow::Borrow;
use std::hash::Hash;

use foldhash::fast::RandomState;
use hashbrown::HashSet;

/// The capacity that is always kept: enough for the changes of an ordinary apply.
const CAPACITY_KEPT: usize = 1_024;

/// A set of keys that is emptied after each apply.
#[derive(Debug)]
pub(crate) struct ChangedKeys<K>(HashSet<K, RandomState>);

impl<K> Default for ChangedKeys<K> {
    fn default() -> Self {
        Self(HashSet::default())
    }
}

impl<K: Eq + Hash> ChangedKeys<K> {
    /// Adds a key.
    pub(crate) fn insert(&mut self, key: K) {
        self.0.insert(key);
    }

    /// Whether the key has changed.
    pub(crate) fn contains<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.contains(key)
    }

    /// Takes all keys, in no particular order.
    pub(crate) fn take(&mut self) -> Vec<K> {
        let keys: Vec<K> = self.0.drain().collect();
        // Emptying a set takes time for its whole capacity, so one large transaction would slow
        // down all later ones.
        self.0.shrink_to(CAPACITY_KEPT.max(2 * keys.len()));
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_transaction_leaves_no_large_set() {
        let mut changed = ChangedKeys::default();
        (0..100_000).for_each(|key| changed.insert(key));
        assert_eq!(changed.take().len(), 100_000);
        changed.insert(7);
        assert_eq!(changed.take(), [7]);
        assert!(changed.0.capacity() < 2 * CAPACITY_KEPT, "{} keys", changed.0.capacity());
    }
}
