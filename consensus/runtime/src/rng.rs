//! Generates the random numbers of a simulation from a seed.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

/// A random number generator that repeats its choices for the same seed. Clones share its state.
#[derive(Clone, Debug)]
pub struct SimRng(Arc<Mutex<SmallRng>>);

impl SimRng {
    /// Creates a generator from `seed`.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(SmallRng::seed_from_u64(seed))))
    }

    /// A random 64-bit number.
    pub fn next_u64(&self) -> u64 {
        self.0.lock().next_u64()
    }

    /// A number in `range`, or its start if it is empty.
    pub fn in_range(&self, range: Range<u64>) -> u64 {
        if range.is_empty() { range.start } else { self.0.lock().random_range(range) }
    }

    /// A duration in milliseconds.
    pub fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.in_range(range))
    }

    /// True with a probability of `per_mille` in a thousand.
    pub fn chance(&self, per_mille: u64) -> bool {
        self.in_range(0..1_000) < per_mille
    }

    /// One of `choices`, which must not be empty.
    pub fn choose<T: Copy>(&self, choices: &[T]) -> T {
        let at = self.in_range(0..choices.len() as u64);
        choices[usize::try_from(at).unwrap_or(0)]
    }
}

/// Sleeps for `time`. Returns at once for zero, without yielding.
pub async fn sleep_unless_zero(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
