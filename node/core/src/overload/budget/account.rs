//! Charges one buffer of a connection to a pool, and decides whether the buffer may grow.
//!
//! A *pool* is a memory limit that all connections share. An account may hold a small *allowance*
//! without being charged, and is a *holder* above that. Its *share* is an equal part of half of the
//! limit ([`Pool::share`]). The pool is *exhausted* when it has reached its limit. See
//! [the overview](super).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use tokio::time::Instant;

use super::{Charge, Pool, Priority, Waiter};

/// Charges are rounded down to this, so that few requests write to the counter of all threads.
const STEP_BYTES: usize = 2 << 10;

/// The memory of one buffer. Only what exceeds the pool's allowance counts there.
#[derive(Debug)]
pub(crate) struct Account {
    /// What the pool counts for this buffer.
    charge: Charge,
    /// See [`Self::held`].
    held: usize,
    /// Its place in the pool's queue.
    waiter: Waiter,
}

impl Account {
    /// Opens an empty account.
    pub(crate) fn new(pool: &Arc<Pool>) -> Self {
        Self { charge: Charge::new(pool, 0), held: 0, waiter: Waiter::new(pool) }
    }

    /// Its pool.
    pub(crate) const fn pool(&self) -> &Arc<Pool> {
        &self.charge.pool
    }

    /// The bytes that the buffer keeps in use, alone or together with others.
    pub(crate) const fn held(&self) -> usize {
        self.held
    }

    /// Records the bytes that the buffer holds.
    pub(crate) fn set(&mut self, own: usize) {
        self.set_with_shared(own, 0);
    }

    /// Also records the bytes that the buffer shares with others. The pool counts those elsewhere.
    pub(crate) fn set_with_shared(&mut self, own: usize, shared: usize) {
        let pool = &self.charge.pool;
        let was_holder = self.held > pool.allowance;
        self.held = own + shared;
        let is_holder = self.held > pool.allowance;

        if is_holder && !was_holder {
            pool.holders.fetch_add(1, Relaxed);
        } else if was_holder && !is_holder {
            pool.holders.fetch_sub(1, Relaxed);
        }
        self.charge.set(own.saturating_sub(pool.allowance) / STEP_BYTES * STEP_BYTES);
    }

    /// Returns whether a message of about this size may be allocated now. If not, `waker` is woken
    /// when it is worth asking again.
    pub(crate) fn admit(&mut self, bytes: usize, waker: &Waker) -> bool {
        self.pool().is_within_share(bytes) || self.waiter.take(Priority::Reply, waker)
    }

    /// Whether the buffer may take more bytes that it does not strictly need. Any account may fill
    /// half of the pool in this way, and an account within its share three quarters.
    pub(crate) fn may_grow(&self, bytes: usize) -> bool {
        let pool = self.pool();
        let held = self.held + bytes;
        if held <= pool.allowance {
            return true;
        }

        let used = pool.used() + bytes;
        used <= pool.limit / 2 || (used <= pool.limit / 4 * 3 && pool.is_within_share(held))
    }

    /// Whether a message is waiting in the pool's queue.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.waiter.is_waiting()
    }

    /// Leaves the queue unless a message has asked in this pass of the connection's loop.
    pub(crate) fn end_pass(&mut self) {
        self.waiter.end_pass();
    }

    /// Records that these bytes of the buffer have passed a slow link. They add to the progress of
    /// the pool's average holder, if the buffer exceeds its share.
    pub(crate) fn transferred_slowly(&self, bytes: usize, now: Instant) {
        let pool = self.pool();
        if !pool.is_within_share(self.held) {
            pool.progress.lock().add(bytes / pool.holders.load(Relaxed).max(1), now);
        }
    }

    /// Whether the buffer holds more than its share of an exhausted pool.
    pub(crate) fn exhausts_pool(&self) -> bool {
        self.pool().is_exhausted() && !self.pool().is_within_share(self.held)
    }

    /// Whether the buffer exhausts a pool for which others wait, and whose average holder has
    /// stalled. On a congested link, each connection stands still now and then, but most move.
    pub(crate) fn blocks_pool(&self, now: Instant) -> bool {
        let pool = self.pool();
        self.exhausts_pool() && pool.queue.has_waiters() && pool.progress.lock().is_stalled(now)
    }

    /// Whether a buffer that has grown without queueing must be dropped. It may hold as much as is
    /// left of twice the limit, so the largest buffers go first.
    pub(crate) fn overdraws_pool(&self) -> bool {
        self.exhausts_pool() && self.held + self.pool().used() > 2 * self.pool().limit
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set(0);
    }
}
