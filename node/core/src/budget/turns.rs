//! Orders the connections that wait for an exhausted pool, by fair queueing.
//!
//! In the order of arrival, a request of 10 KiB would wait for a thousand of 1 MiB. With the
//! smallest first, a large request might wait for ever. So a clock counts the bytes that each
//! waiter would have got from an equal split, and a waiter is due when the clock has advanced by
//! its own size.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The waiters of one pool.
#[derive(Debug, Default)]
pub(super) struct Turns {
    queue: Mutex<Queue>,
    /// Each read looks at this, and takes no lock for it.
    has_waiters: AtomicBool,
}

#[derive(Debug, Default)]
struct Queue {
    waiters: BTreeMap<Rank, Arc<Notify>>,
    clock: u64,
    last_number: u64,
}

/// The reading of the clock at which a waiter is due, and its number.
type Rank = (u64, u64);

/// A place in the order. Its owner can leave the queue, and return to the same place.
#[derive(Debug)]
pub(super) struct Ticket {
    rank: Rank,
    pub(super) wakeup: Arc<Notify>,
}

impl Turns {
    pub(super) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Relaxed)
    }

    /// Issues the ticket for a message of this size.
    pub(super) fn issue(&self, bytes: usize) -> Ticket {
        let mut queue = self.queue.lock();
        queue.last_number += 1;
        Ticket { rank: (queue.clock + bytes as u64, queue.last_number), wakeup: Arc::default() }
    }

    /// Puts the ticket into the queue unless it is there. Returns whether it is the first.
    pub(super) fn enter(&self, ticket: &Ticket) -> bool {
        let mut queue = self.queue.lock();
        queue.waiters.entry(ticket.rank).or_insert_with(|| ticket.wakeup.clone());
        self.has_waiters.store(true, Relaxed);
        queue.waiters.keys().next() == Some(&ticket.rank)
    }

    /// Takes the ticket out of the queue. Its owner has got `granted` bytes.
    pub(super) fn leave(&self, ticket: &Ticket, granted: usize) {
        let mut queue = self.queue.lock();
        if queue.waiters.remove(&ticket.rank).is_some() {
            queue.clock += granted.div_ceil(queue.waiters.len() + 1) as u64;
            self.has_waiters.store(!queue.waiters.is_empty(), Relaxed);
            drop(queue);
            self.wake_first();
        }
    }

    pub(super) fn wake_first(&self) {
        if let Some(first) = self.queue.lock().waiters.values().next() {
            first.notify_one();
        }
    }
}
