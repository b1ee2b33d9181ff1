//! Counts the bytes that all connections hold for one purpose.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use proto::limits::{CLIENT_POOL_BYTES_MAX, CONNECTION_ALLOWANCE_BYTES};

use super::shared_chunks::SharedChunks;
use super::turns::Turns;

/// A counter with a limit. The size of a reply is known only when it exists, so connections ask
/// first and count afterwards. Each thread can thus exceed the limit by one message.
#[derive(Debug)]
pub struct Pool {
    limit: usize,
    used: AtomicUsize,
    pub(super) accounts: AtomicUsize,
    pub(super) turns: Turns,
    pub(super) shared: SharedChunks,
}

impl Default for Pool {
    fn default() -> Self {
        Self::new(CLIENT_POOL_BYTES_MAX as usize)
    }
}

impl Pool {
    pub(super) fn new(limit: usize) -> Self {
        let (used, accounts, turns, shared) = Default::default();
        Self { limit, used, accounts, turns, shared }
    }

    /// The most that one message counts for the data that it shares with the tree. Otherwise a
    /// list with all data of the tree would stop all other large replies until it is sent.
    pub(crate) const fn shared_bytes_max(&self) -> usize {
        self.limit / 2
    }

    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(SeqCst)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.used() >= self.limit
    }

    /// An equal part of the limit for each account.
    pub(super) fn share(&self) -> usize {
        self.limit / self.accounts.load(Relaxed).max(1)
    }

    /// Whether the pool is exhausted, and the holder of these bytes is among the causes.
    pub(crate) fn is_exhausted_by(&self, held: usize) -> bool {
        self.is_exhausted() && held >= self.share().max(CONNECTION_ALLOWANCE_BYTES)
    }

    /// Whether a queue that holds these bytes must be dropped instead of growing. A queue may hold
    /// as much as is left of twice the limit, so the longest queues go first.
    pub(crate) fn is_overdrawn_by(&self, held: usize) -> bool {
        self.is_exhausted_by(held) && held + self.used() > 2 * self.limit
    }

    pub(super) fn add(&self, bytes: usize) {
        self.used.fetch_add(bytes, SeqCst);
    }

    pub(super) fn release(&self, bytes: usize) {
        let before = self.used.fetch_sub(bytes, SeqCst);
        if before >= self.limit && before - bytes < self.limit {
            self.turns.wake_first();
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
