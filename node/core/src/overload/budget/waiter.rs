//! Queues the connections that wait for an exhausted pool, in the order of their arrival.
//!
//! A *pool* is a resource that all connections share, and is *exhausted* at its limit. Each
//! [`Priority`] has its own order, and the two alternate, so neither can starve the other. For
//! that, a waiter draws a *ticket* for the next *round* that is free for its priority, and the
//! queue is sorted by round. If 100 connections wait with events in rounds 1 to 100, one that
//! arrives with a reply gets round 2.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use parking_lot::Mutex;

use super::Pool;

/// Why a connection is waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// Its client waits for a reply.
    Reply,
    /// It has only events to send.
    Events,
}

/// A place in the queue. Each round has one ticket for each priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    round: u64,
    priority: Priority,
}

/// The place of one connection in the queue of a pool.
///
/// A connection stays in the queue only while it asks in each pass of its loop. So a connection
/// that waits for something else, such as its client, holds up nobody. It keeps its ticket, and
/// returns to the same place.
#[derive(Debug)]
pub(super) struct Waiter {
    pool: Arc<Pool>,
    /// Its place in the order, until it has taken from the pool.
    ticket: Option<Ticket>,
    /// Whether the ticket is in the queue.
    is_waiting: bool,
    /// Whether [`Self::take`] has failed since the last [`Self::end_pass`].
    has_asked: bool,
}

impl Waiter {
    pub(super) fn new(pool: &Arc<Pool>) -> Self {
        Self { pool: pool.clone(), ticket: None, is_waiting: false, has_asked: false }
    }

    /// Returns whether the connection may take from the pool now. If not, `waker` is woken when it
    /// is worth asking again.
    pub(super) fn take(&mut self, priority: Priority, waker: &Waker) -> bool {
        // A client has begun to wait for a reply, so its connection draws a better ticket.
        let is_more_urgent = self.ticket.is_some_and(|ticket| priority < ticket.priority);
        if is_more_urgent {
            self.leave_queue();
            self.ticket = None;
        }

        if self.pool.is_contended() {
            let is_first = self.pool.queue.enter(&mut self.ticket, priority, waker);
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

impl Drop for Waiter {
    fn drop(&mut self) {
        self.leave_queue();
    }
}

/// The waiters of one pool.
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    state: Mutex<QueueState>,
    /// Every read checks this, so it needs no lock.
    has_waiters: AtomicBool,
}

#[derive(Debug, Default)]
struct QueueState {
    waiters: BTreeMap<Ticket, Waker>,
    /// The round of the newest ticket of each priority.
    last_rounds: [u64; 2],
    /// The newest round that has reached the front of the queue.
    present_round: u64,
}

impl WaitQueue {
    pub(super) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Relaxed)
    }

    pub(super) fn wake_first(&self) {
        if let Some(first) = self.state.lock().waiters.values().next() {
            first.wake_by_ref();
        }
    }

    /// Puts the ticket, or a new one, into the queue. Returns whether it is the first.
    fn enter(&self, ticket: &mut Option<Ticket>, priority: Priority, waker: &Waker) -> bool {
        let QueueState { waiters, last_rounds, present_round } = &mut *self.state.lock();
        let ticket = *ticket.get_or_insert_with(|| {
            // A priority without waiters does not accumulate credit.
            let last_round = &mut last_rounds[priority as usize];
            *last_round = (*last_round).max(*present_round) + 1;
            Ticket { round: *last_round, priority }
        });

        waiters.entry(ticket).or_insert_with(|| waker.clone());
        self.has_waiters.store(true, Relaxed);

        let is_first = waiters.keys().next() == Some(&ticket);
        if is_first {
            *present_round = ticket.round.max(*present_round);
        }
        is_first
    }

    fn leave(&self, ticket: Ticket) {
        let mut state = self.state.lock();
        state.waiters.remove(&ticket);
        self.has_waiters.store(!state.waiters.is_empty(), Relaxed);
        drop(state);

        self.wake_first();
    }
}
