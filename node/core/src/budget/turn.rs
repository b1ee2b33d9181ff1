//! Queues the connections that wait for an exhausted pool, in the order of their arrival.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::Waker;

use parking_lot::Mutex;

use super::Pool;

/// The place of one connection in the queue of a pool.
///
/// A connection stays in the queue only while it asks in each pass of its loop. So a connection
/// that waits for something else, such as its client, holds up nobody. It keeps its ticket, and
/// returns to the same place.
#[derive(Debug)]
pub(super) struct Turn {
    pool: Arc<Pool>,
    ticket: Option<u64>,
    is_waiting: bool,
    /// Whether [`Self::take`] has failed since the last [`Self::end_pass`].
    has_asked: bool,
}

impl Turn {
    pub(super) fn new(pool: &Arc<Pool>) -> Self {
        Self { pool: pool.clone(), ticket: None, is_waiting: false, has_asked: false }
    }

    /// Returns whether the connection may take from the pool now. If not, `waker` is woken when it
    /// is worth asking again.
    pub(super) fn take(&mut self, waker: &Waker) -> bool {
        if self.pool.is_contended() {
            let queue = &self.pool.queue;
            let ticket = *self.ticket.get_or_insert_with(|| queue.next_ticket.fetch_add(1, Relaxed));
            let is_first = queue.enter(ticket, waker);
            self.is_waiting = true;

            // The pool is checked after entering, so that a release in between finds the waker.
            if !is_first || self.pool.is_exhausted() {
                self.has_asked = true;
                return false;
            }
        }

        self.leave_queue();
        self.ticket = None;
        true
    }

    /// Whether the connection is in the queue.
    pub(super) const fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Leaves the queue unless the connection has asked in this pass.
    pub(super) fn end_pass(&mut self) {
        if !std::mem::take(&mut self.has_asked) {
            self.leave_queue();
        }
    }

    fn leave_queue(&mut self) {
        if std::mem::take(&mut self.is_waiting)
            && let Some(ticket) = self.ticket
        {
            self.pool.queue.leave(ticket);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.leave_queue();
    }
}

/// The waiters of one pool, by their tickets.
#[derive(Debug, Default)]
pub(super) struct TurnQueue {
    waiters: Mutex<BTreeMap<u64, Waker>>,
    /// Each read looks at this, and takes no lock for it.
    has_waiters: AtomicBool,
    next_ticket: AtomicU64,
}

impl TurnQueue {
    pub(super) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Relaxed)
    }

    pub(super) fn wake_first(&self) {
        if let Some(first) = self.waiters.lock().values().next() {
            first.wake_by_ref();
        }
    }

    /// Puts the ticket into the queue unless it is there. Returns whether it is the first.
    fn enter(&self, ticket: u64, waker: &Waker) -> bool {
        let mut waiters = self.waiters.lock();
        waiters.entry(ticket).or_insert_with(|| waker.clone());
        self.has_waiters.store(true, Relaxed);
        waiters.keys().next() == Some(&ticket)
    }

    fn leave(&self, ticket: u64) {
        let mut waiters = self.waiters.lock();
        waiters.remove(&ticket);
        self.has_waiters.store(!waiters.is_empty(), Relaxed);
        drop(waiters);

        self.wake_first();
    }
}
