//! Counts the value of an unsent reply only after a write has replaced it in the tree.
//!
//! A large reply to `getData` *pins* the znode's value: it refers to the tree's memory instead of
//! copying it. That costs nothing until the tree drops the value. Only then does it count in the
//! *pool*, the memory limit for the replies of all connections. If it counted earlier, a few slow
//! downloads would exhaust the pool, and every large read would wait for them.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Weak};

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use parking_lot::Mutex;
use proto::Text;

use super::Pool;

/// The present values of the tree that unsent replies refer to.
#[derive(Debug, Default)]
pub(crate) struct PinnedValues {
    pool: Arc<Pool>,
    /// The pinned values that no write has replaced yet.
    by_path: Mutex<HashMap<Text, Weak<PinnedValue>, RandomState>>,
    /// The size of `by_path`. Apply checks this first, and so rarely takes the lock.
    len: AtomicUsize,
}

/// One value of one znode, shared by all replies that contain it.
#[derive(Debug)]
pub struct PinnedValue {
    values: Arc<PinnedValues>,
    path: Text,
    bytes: usize,
    is_replaced: AtomicBool,
}

impl PinnedValues {
    /// Counts replaced values in `pool`.
    pub(super) fn new(pool: &Arc<Pool>) -> Self {
        Self { pool: pool.clone(), ..Self::default() }
    }

    /// Pins the value at `path`. The caller has held the read lock on the replica since it read it.
    pub(crate) fn pin(self: &Arc<Self>, path: &Text, bytes: usize) -> Arc<PinnedValue> {
        let mut by_path = self.by_path.lock();
        if let Some(value) = by_path.get(path).and_then(Weak::upgrade) {
            return value;
        }

        let is_replaced = AtomicBool::new(false);
        let value = Arc::new(PinnedValue { values: self.clone(), path: path.clone(), bytes, is_replaced });
        by_path.insert(path.clone(), Arc::downgrade(&value));
        self.len.store(by_path.len(), Relaxed);
        value
    }

    /// Begins to count the values at these paths, which a transaction has changed.
    pub(crate) fn count_replaced<'a>(&self, paths: impl Iterator<Item = &'a str>) {
        if self.len.load(Relaxed) == 0 {
            return;
        }

        let mut by_path = self.by_path.lock();
        let replaced: Vec<_> = paths.filter_map(|path| by_path.remove(path)).collect();
        self.len.store(by_path.len(), Relaxed);

        // A value whose last reply is sent meanwhile takes the lock as it is dropped.
        drop(by_path);
        for value in replaced.iter().filter_map(Weak::upgrade) {
            value.is_replaced.store(true, Relaxed);
            self.pool.add(value.bytes);
        }
    }

    /// Begins to count all values, because a snapshot has replaced the tree.
    pub(crate) fn count_all(&self) {
        let paths: Vec<_> = self.by_path.lock().keys().cloned().collect();
        self.count_replaced(paths.iter().map(|path| &**path));
    }
}

impl PinnedValue {
    /// Whether only replies keep the value.
    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Relaxed)
    }
}

impl PartialEq for PinnedValue {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Drop for PinnedValue {
    fn drop(&mut self) {
        if self.is_replaced() {
            return self.values.pool.release(self.bytes);
        }

        // Another reply may have pinned the path again since this value lost its last one.
        let mut by_path = self.values.by_path.lock();
        if by_path.get(&self.path).is_some_and(|value| std::ptr::eq(value.as_ptr(), self)) {
            by_path.remove(&self.path);
            self.values.len.store(by_path.len(), Relaxed);
        }
    }
}
