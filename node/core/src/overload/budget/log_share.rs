//! Counts the writes that one connection has on their way through the log.
//!
//! The log keeps the order of its writes, so each write in flight delays the next write of every
//! other session. A write beyond the connection's share therefore waits before it enters the log.
//!
//! The *pool* limits the writes in flight of all connections, in bytes, and a connection's *share*
//! is its equal part of that ([overview](super)). A write counts with its size for at most
//! [`LARGE_WRITE_HOLD_MAX`], so that a slow commit lets more bytes in. Until it is answered, it
//! also counts with a minimum cost, which limits the number of small writes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use proto::Seq;
use proto::limits::LARGE_WRITE_HOLD_MAX;
use tokio::time::Instant;

use super::{Account, Pool};

/// Writes for which an idle connection keeps its memory.
const CAPACITY_KEPT: usize = 16;

/// The writes in flight of one connection. They count by their bytes or by their number, whichever
/// takes more of the pool.
#[derive(Debug)]
pub(crate) struct LogShare {
    account: Account,
    /// The minimum cost of each write after the first.
    write_bytes_min: usize,
    /// The number of writes in flight.
    writes: usize,
    /// The writes whose bytes still count, oldest first.
    recent: VecDeque<RecentWrite>,
    /// The sum of their bytes.
    recent_bytes: usize,
}

#[derive(Debug)]
struct RecentWrite {
    seq: Seq,
    bytes: usize,
    counts_until: Instant,
}

impl LogShare {
    /// Creates the share of a connection. The pipelines of all connections together have room for
    /// about `writes_max` small writes.
    pub(crate) fn new(pool: &Arc<Pool>, writes_max: usize) -> Self {
        Self {
            account: Account::new(pool),
            write_bytes_min: pool.limit / 2 / writes_max,
            writes: 0,
            recent: VecDeque::new(),
            recent_bytes: 0,
        }
    }

    /// Whether a write of this size may enter the log without queueing.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        let wanted = self.cost(self.writes + 1, self.recent_bytes + bytes);
        let is_first_within_share = self.writes == 0 && self.account.pool().is_within_share(bytes);
        is_first_within_share || self.account.may_grow(wanted - self.account.held())
    }

    /// Returns whether a write without room may enter the log now. If not, the caller asks again
    /// after the next reply, at [`Self::deadline`], or when `waker` is woken.
    pub(crate) fn admit(&mut self, bytes: usize, waker: &Waker) -> bool {
        // Queueing for each small write would cost more than the write.
        bytes > self.account.pool().allowance && self.account.admit(self.account.held() + bytes, waker)
    }

    /// Whether a write of any connection is waiting in the pool's queue.
    pub(crate) fn has_waiters(&self) -> bool {
        self.account.pool().queue.has_waiters()
    }

    /// Counts a write that enters the log.
    pub(crate) fn proposed(&mut self, seq: Seq, bytes: usize, now: Instant) {
        self.recent.push_back(RecentWrite { seq, bytes, counts_until: now + LARGE_WRITE_HOLD_MAX });
        self.recent_bytes += bytes;
        self.writes += 1;
        self.account.set(self.cost(self.writes, self.recent_bytes));
    }

    /// Releases all but the `writes` that are still in flight, of which `oldest` is the first.
    pub(crate) fn release(&mut self, writes: usize, oldest: Option<Seq>, now: Instant) {
        let is_over =
            |write: &mut RecentWrite| oldest.is_none_or(|seq| write.seq < seq) || write.counts_until <= now;
        while let Some(write) = self.recent.pop_front_if(is_over) {
            self.recent_bytes -= write.bytes;
        }

        if writes == 0 {
            self.recent.shrink_to(CAPACITY_KEPT);
        }

        self.writes = writes;
        self.account.set(self.cost(writes, self.recent_bytes));
    }

    /// When the bytes of the oldest write stop counting, if they can hold up another write.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let oldest = self.recent.front()?;
        (self.recent_bytes > self.account.pool().allowance).then_some(oldest.counts_until)
    }

    /// Whether a write is waiting in the pool's queue.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.account.is_waiting()
    }

    /// Leaves the queue unless a write has asked in this pass.
    pub(crate) fn end_pass(&mut self) {
        self.account.end_pass();
    }

    /// Releases all writes, and leaves the queue.
    pub(crate) fn clear(&mut self) {
        self.account = Account::new(self.account.pool());
    }

    fn cost(&self, writes: usize, bytes: usize) -> usize {
        bytes.max(writes.saturating_sub(1) * self.write_bytes_min)
    }
}
