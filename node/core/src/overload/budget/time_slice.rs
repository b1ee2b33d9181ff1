//! Schedules busy connections in time slices, so that the others wait for only one of them.
//!
//! The runtime polls its tasks in order. If a thousand of them are always ready, a client with one
//! small request waits for a thousand passes, however short each is. So busy connections wait in
//! the queue of a pool, where the runtime does not see them. That pool has one unit for each
//! thread.
//!
//! A *pass* is one iteration of a connection's loop. A connection is `Running` until its passes
//! have used up a slice without clearing its backlog. It is then `Queued` until a thread is free,
//! `Granted` for one pass in which it yields, and `Running` again.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use proto::limits::CONNECTION_TIME_SLICE;

use super::{Charge, Pool, Priority, Waiter};

/// Whether a connection may work in this pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slice {
    /// It may work.
    Running,
    /// It has used up its slice, and waits for the next one.
    Queued,
    /// It works in the next pass. Before that, the runtime must run its other tasks.
    Granted,
}

/// The CPU time of one connection.
#[derive(Debug)]
pub(crate) struct TimeSlice {
    /// The work since the connection last had no backlog, or was granted a slice.
    used: Duration,
    /// Whether the last pass has left work.
    has_backlog: bool,
    state: Slice,
    /// Holds a thread from the grant until the end of the next pass.
    thread: Charge,
    waiter: Waiter,
}

impl TimeSlice {
    /// Creates a whole slice.
    pub(crate) fn new(threads: &Arc<Pool>) -> Self {
        Self {
            used: Duration::ZERO,
            has_backlog: false,
            state: Slice::Running,
            thread: Charge::new(threads, 0),
            waiter: Waiter::new(threads),
        }
    }

    /// Decides whether the connection may work in this pass.
    pub(crate) fn begin_pass(&mut self, priority: Priority, waker: &Waker) -> Slice {
        if !self.has_backlog || self.state == Slice::Granted {
            self.used = Duration::ZERO;
        }

        self.state = if self.used < CONNECTION_TIME_SLICE {
            Slice::Running
        } else if self.waiter.take(priority, waker) {
            self.thread.set(1);
            Slice::Granted
        } else {
            Slice::Queued
        };
        self.state
    }

    /// The last result of [`Self::begin_pass`].
    pub(crate) const fn state(&self) -> Slice {
        self.state
    }

    /// Lets the next connection follow, if this one has used the slice that it was granted.
    pub(crate) fn end_pass(&mut self, has_backlog: bool) {
        self.has_backlog = has_backlog;
        if self.state == Slice::Running {
            self.thread.set(0);
        }
        self.waiter.end_pass();
    }

    /// Counts time for which the connection has worked.
    pub(crate) fn spend(&mut self, time: Duration) {
        self.used += time;
    }
}
