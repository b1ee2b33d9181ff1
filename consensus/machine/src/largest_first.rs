//! Finds the largest of many queues that share one memory limit.

use std::collections::BTreeSet;

/// Sizes are ranked in steps of this many bytes, so that few appends change the ranking.
const STEP_BYTES: usize = 4 << 10;

/// The sizes of the queues that are not empty. At the limit, the largest queue gives way, so a busy
/// queue never shortens a smaller one.
#[derive(Debug)]
pub struct LargestFirst<K> {
    by_steps: BTreeSet<(usize, K)>,
    bytes: usize,
}

impl<K> Default for LargestFirst<K> {
    fn default() -> Self {
        Self { by_steps: BTreeSet::new(), bytes: 0 }
    }
}

impl<K: Ord + Clone> LargestFirst<K> {
    /// The bytes of all queues together.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that a queue had `before` bytes, and now has `after`.
    pub fn resize(&mut self, queue: &K, before: usize, after: usize) {
        self.bytes = self.bytes + after - before;

        let [steps_before, steps_after] = [before, after].map(|bytes| bytes.div_ceil(STEP_BYTES));
        if steps_before != steps_after {
            self.by_steps.remove(&(steps_before, queue.clone()));
            self.by_steps.extend((after > 0).then(|| (steps_after, queue.clone())));
        }
    }

    /// The largest queue, if all together have more than `bytes_max`.
    pub fn beyond(&self, bytes_max: usize) -> Option<K> {
        if self.bytes <= bytes_max {
            return None;
        }
        self.by_steps.last().map(|(_, queue)| queue.clone())
    }
}
