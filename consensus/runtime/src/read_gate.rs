//! Lets client connections wait for the replica's lock without a thread for each of them.
//!
//! The lock is the `RwLock` around the state in memory (`Replica::machine` in `replica.rs`). Apply
//! takes it for writing, and connections take it for reading, which blocks their thread during a
//! long apply. It is a *read* gate because only those readers pass it. Apply never does.
//!
//! 1. A reader that has waited for longer than `CLIENT_LOCK_WAIT` closes the gate, and keeps
//!    waiting on a thread of its own (`Replica::read_blocking`).
//! 2. The other connections check the gate before they try the lock (`Consensus::is_readable`).
//!    While it is closed, they postpone their reads, and their threads stay free.
//! 3. When the last waiting reader has the lock, the gate opens and wakes those connections.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use parking_lot::Mutex;

/// Closed while a reader is in a long wait for the replica's lock.
#[derive(Debug, Default)]
pub struct ReadGate {
    /// The number of those readers. The gate is open at 0.
    waiting_threads: AtomicUsize,
    /// The tasks that have found the gate closed.
    tasks: Mutex<Vec<Waker>>,
}

/// Keeps a gate closed.
pub struct ClosedGate<'a>(&'a ReadGate);

impl ReadGate {
    /// Closes the gate until the result is dropped.
    pub fn close(&self) -> ClosedGate<'_> {
        self.waiting_threads.fetch_add(1, Relaxed);
        ClosedGate(self)
    }

    /// Returns whether a reader is in a long wait.
    pub fn is_closed(&self) -> bool {
        self.waiting_threads.load(Relaxed) > 0
    }

    /// Returns whether the gate is open. If not, `waker` is woken when it is worth asking again.
    pub fn is_open(&self, waker: &Waker) -> bool {
        if !self.is_closed() {
            return true;
        }

        // Check again under the mutex. If the gate has opened in between, nobody would wake the
        // task.
        let mut tasks = self.tasks.lock();
        let is_open = !self.is_closed();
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
