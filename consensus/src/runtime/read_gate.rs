//! Lets tasks wait for a lock without a thread for each of them.
//!
//! A task that has waited too long for the lock closes the gate, and keeps waiting on a thread of
//! its own. The other tasks check the gate before they try the lock, and yield while it is closed.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use parking_lot::Mutex;

/// Closed while a thread is in a long wait for a lock.
#[derive(Debug, Default)]
pub(crate) struct ReadGate {
    waiting_threads: AtomicUsize,
    /// The tasks that have found the gate closed.
    tasks: Mutex<Vec<Waker>>,
}

/// Keeps a gate closed.
pub(crate) struct ClosedGate<'a>(&'a ReadGate);

impl ReadGate {
    /// Closes the gate until the result is dropped.
    pub(crate) fn close(&self) -> ClosedGate<'_> {
        self.waiting_threads.fetch_add(1, Relaxed);
        ClosedGate(self)
    }

    /// Returns whether the gate is open. If not, `waker` is woken when it is worth asking again.
    pub(crate) fn is_open(&self, waker: &Waker) -> bool {
        if self.waiting_threads.load(Relaxed) == 0 {
            return true;
        }

        // The gate may have opened before the lock was taken, and then nobody would wake the task.
        let mut tasks = self.tasks.lock();
        let is_open = self.waiting_threads.load(Relaxed) == 0;
        if !is_open {
            tasks.push(waker.clone());
        }
        is_open
    }
}

impl Drop for ClosedGate<'_> {
    fn drop(&mut self) {
        if self.0.waiting_threads.fetch_sub(1, Relaxed) == 1 {
            let tasks = std::mem::take(&mut *self.0.tasks.lock());
            tasks.into_iter().for_each(Waker::wake);
        }
    }
}
