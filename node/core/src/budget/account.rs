//! Counts what one buffer of a connection holds of a pool, and decides whether it gets more.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use proto::limits::CONNECTION_ALLOWANCE_BYTES;

use super::turns::Ticket;
use super::{Charge, Pool};

/// Charges are rounded down to this, so that few requests write to the counter of all threads.
const STEP_BYTES: usize = 2 << 10;

/// The memory of one buffer. Only what exceeds its allowance counts in the pool.
#[derive(Debug)]
pub(crate) struct Account {
    charge: Charge,
    held: usize,
    ticket: Option<Ticket>,
    /// Whether [`Self::take_turn`] has failed since the last [`Self::end_pass`].
    has_asked: bool,
}

impl Account {
    /// Opens an empty account.
    pub(crate) fn new(pool: &Arc<Pool>) -> Self {
        pool.accounts.fetch_add(1, Relaxed);
        Self { charge: Charge::new(pool, 0), held: 0, ticket: None, has_asked: false }
    }

    /// Its pool.
    pub(crate) const fn pool(&self) -> &Arc<Pool> {
        &self.charge.pool
    }

    /// The bytes that the buffer holds.
    pub(crate) const fn held(&self) -> usize {
        self.held
    }

    /// Records the bytes that the buffer holds.
    pub(crate) fn set(&mut self, held: usize) {
        self.held = held;
        self.charge.set(held.saturating_sub(CONNECTION_ALLOWANCE_BYTES) / STEP_BYTES * STEP_BYTES);
    }

    /// Whether the buffer may take further bytes that it can do without. Any account may fill half
    /// of the pool in this way, and one within its share three quarters.
    pub(crate) fn may_grow(&self, bytes: usize) -> bool {
        if self.held + bytes <= CONNECTION_ALLOWANCE_BYTES {
            return true;
        }
        let pool = self.pool();
        let used = pool.used() + bytes;
        used <= pool.limit() / 2 || (used <= pool.limit() / 4 * 3 && self.held + bytes <= pool.share())
    }

    /// Whether the buffer holds more than its share of an exhausted pool.
    pub(crate) fn exhausts_pool(&self) -> bool {
        self.pool().is_exhausted_by(self.held)
    }

    /// Whether a large message would have to queue.
    pub(crate) fn is_contended(&self) -> bool {
        self.ticket.is_some() || self.pool().turns.has_waiters() || self.pool().is_exhausted()
    }

    /// Whether a large message has asked for its turn, and has not got it.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.ticket.is_some()
    }

    /// Returns whether a large message of about this size may exist now. If not, the caller asks
    /// again after [`Self::turn_may_be_due`].
    pub(crate) fn take_turn(&mut self, bytes: usize) -> bool {
        if !self.is_contended() {
            return true;
        }
        let pool = &self.charge.pool;
        let ticket = self.ticket.get_or_insert_with(|| pool.turns.issue(bytes));
        // In this order, so that a release in between finds the ticket, and wakes it.
        let is_due = pool.turns.enter(ticket) && !pool.is_exhausted();
        if is_due {
            pool.turns.leave(ticket, bytes);
            self.ticket = None;
        }
        self.has_asked = !is_due;
        is_due
    }

    /// Leaves the queue unless the connection has asked in this pass of its loop. A connection that
    /// waits for something else, such as its client, must not hold up those behind it.
    pub(crate) fn end_pass(&mut self) {
        if !std::mem::take(&mut self.has_asked) {
            self.leave_queue();
        }
    }

    /// Waits until it is worth asking again. Waits for ever if no message has asked.
    pub(crate) fn turn_may_be_due(&self) -> impl Future<Output = ()> + use<> {
        let wakeup = self.ticket.as_ref().map(|ticket| ticket.wakeup.clone());
        async move {
            match wakeup {
                Some(wakeup) => wakeup.notified().await,
                None => std::future::pending().await,
            }
        }
    }

    fn leave_queue(&self) {
        if let Some(ticket) = &self.ticket {
            self.pool().turns.leave(ticket, 0);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.leave_queue();
        self.pool().accounts.fetch_sub(1, Relaxed);
    }
}
