//! Counts how much of one resource all connections hold, and queues those that must wait for it.
//!
//! The unit is bytes, except in the pool of threads. Each buffer of a connection has an *account*
//! in a pool. See [the overview](super).

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use parking_lot::Mutex;
use proto::limits::{CLIENT_POOL_BYTES_MAX, CONNECTION_ALLOWANCE_BYTES};
use tokio::time::Instant;

use super::Progress;
use super::shared_chunks::SharedChunks;
use super::waiter::WaitQueue;

/// A counter with a limit. The size of a reply is known only when it exists, so connections ask
/// first and count afterwards. Each thread can thus exceed the limit by one message.
#[derive(Debug)]
pub struct Pool {
    pub(super) limit: usize,
    /// The amount that each account may hold without being charged.
    pub(super) allowance: usize,
    used: AtomicUsize,
    /// The number of *holders*: accounts that hold more than the allowance.
    pub(super) holders: AtomicUsize,
    pub(super) queue: WaitQueue,
    /// How fast the average holder's bytes pass its socket, to tell a stall from a slow link.
    pub(super) progress: Mutex<Progress>,
    /// The data that several replies refer to, and that counts only once.
    pub(super) shared: SharedChunks,
}

impl Default for Pool {
    fn default() -> Self {
        Self::new(CLIENT_POOL_BYTES_MAX as usize, CONNECTION_ALLOWANCE_BYTES)
    }
}

impl Pool {
    pub(super) fn new(limit: usize, allowance: usize) -> Self {
        Self {
            limit,
            allowance,
            used: AtomicUsize::new(0),
            holders: AtomicUsize::new(0),
            queue: WaitQueue::default(),
            progress: Mutex::new(Progress::new(Instant::now())),
            shared: SharedChunks::default(),
        }
    }

    /// The most that one message counts for the data that it shares with the tree. Otherwise a
    /// list with all data of the tree would stop all other large replies until it is sent.
    pub(crate) const fn shared_bytes_max(&self) -> usize {
        self.limit / 2
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(SeqCst)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.used() >= self.limit
    }

    /// Whether a reply may pin a value without queueing: refer to it in the tree, instead of
    /// copying it. That needs no memory until the value is replaced. But such values must not keep
    /// the pool exhausted for a message that waits.
    pub(crate) fn admits_pinned_value(&self) -> bool {
        !self.queue.has_waiters() && !self.is_overdrawn()
    }

    /// Whether the messages that have not queued have taken as much again as the limit.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.used() >= 2 * self.limit
    }

    /// Whether a message beyond its share would have to queue.
    pub(crate) fn is_contended(&self) -> bool {
        self.queue.has_waiters() || self.is_exhausted()
    }

    /// An equal part of half of the limit, for each holder and one more. Idle connections do not
    /// make it smaller. The other half ensures that larger messages are eventually admitted.
    pub(crate) fn share(&self) -> usize {
        self.limit / 2 / (self.holders.load(Relaxed) + 1)
    }

    /// Whether a connection may have these bytes, whatever the others hold.
    pub(crate) fn is_within_share(&self, bytes: usize) -> bool {
        bytes <= self.allowance || bytes <= self.share()
    }

    pub(super) fn add(&self, bytes: usize) {
        self.used.fetch_add(bytes, SeqCst);
    }

    pub(super) fn release(&self, bytes: usize) {
        let before = self.used.fetch_sub(bytes, SeqCst);
        if before >= self.limit && before - bytes < self.limit {
            self.queue.wake_first();
        }
    }
}

/// Bytes that count in a pool until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    pub(super) pool: Arc<Pool>,
    bytes: usize,
}

impl Charge {
    /// Counts `bytes`, even if the pool is exhausted.
    pub(crate) fn new(pool: &Arc<Pool>, bytes: usize) -> Self {
        let mut charge = Self { pool: pool.clone(), bytes: 0 };
        charge.set(bytes);
        charge
    }

    /// Replaces the number of bytes.
    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.pool.add(bytes - self.bytes);
        } else if bytes < self.bytes {
            self.pool.release(self.bytes - bytes);
        }
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
