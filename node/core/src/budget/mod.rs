//! Shares the memory and the time of a member among its client connections.
//!
//! A limit for each connection is not enough, because there may be thousands. A fixed part for each
//! would be too small for a value of one megabyte. So each resource is a [`Pool`], and there is one
//! way to wait for a pool: a [`Turn`] in its queue, in the order of arrival.
//!
//! # Memory
//!
//! **A message within its connection's equal share never waits.** A larger message takes its turn
//! while the pool is exhausted. Memory that only adds speed, such as a deep pipeline, never
//! exhausts a pool, so the connections that wait cannot block each other. A connection asks through
//! its [`Account`].
//!
//! Requests and replies have separate pools, because a request must get its reply while other
//! requests fill their pool. The writes on their way through the log follow the same rule
//! ([`LogShare`]). Events cannot wait, so they may overdraw their pool, and the longest queues are
//! closed then. Those clients keep their sessions, and catch up when they return.
//!
//! Memory that connections share counts once: a large value in many replies ([`shared_chunks`]),
//! and an event for many watchers.
//!
//! # Time
//!
//! **A connection works for one [`TimeSlice`], and then takes its turn behind the other busy
//! connections.** A client that asks for little never uses up its slice.
//!
//! A turn delays only work. A connection that waits still reads its socket and checks its
//! deadlines.

mod account;
mod log_share;
mod pool;
mod progress;
mod shared_chunks;
mod time_slice;
mod turn;

use std::sync::Arc;

pub(crate) use account::Account;
pub(crate) use log_share::LogShare;
pub(crate) use pool::{Charge, Pool};
pub(crate) use progress::Progress;
use proto::limits::{
    CATCH_UP_STEP_BYTES, CLIENT_POOL_BYTES_MAX, CLIENT_POOL_BYTES_MIN, CLIENT_POOL_DIVISOR,
    CONNECTION_ALLOWANCE_BYTES, POOL_BYTES_PER_WIDE_WINDOW, SMALL_WRITE_BYTES_MAX,
    WRITES_IN_FLIGHT_BYTES_MAX,
};
pub(crate) use shared_chunks::SharedCharge;
pub(crate) use time_slice::{Slice, TimeSlice};
use tokio::sync::Semaphore;
use turn::Turn;

/// The pools of one member.
#[derive(Debug)]
pub struct ClientBudget {
    /// Requests, from the socket until they are answered.
    pub(crate) requests: Arc<Pool>,
    /// Replies and missed events, until the socket has taken them.
    pub replies: Arc<Pool>,
    /// Live events in mailboxes.
    pub events: Arc<Pool>,
    /// Writes, from their proposal until they are answered.
    pub(crate) log: Arc<Pool>,
    /// The threads that serve clients. Each has one busy connection at a time.
    pub(crate) threads: Arc<Pool>,
    /// The sockets whose receive buffer the kernel may enlarge.
    pub(crate) wide_windows: Semaphore,
    /// The bytes of missed events in one time slice.
    pub(crate) replay_step_bytes: usize,
}

impl Default for ClientBudget {
    fn default() -> Self {
        Self::new(None)
    }
}

impl ClientBudget {
    /// Creates the pools for a member with this `corral.memoryMaxMiB`, in bytes.
    pub fn new(state_bytes_max: Option<u64>) -> Self {
        let bytes = state_bytes_max.unwrap_or(u64::MAX) / CLIENT_POOL_DIVISOR;
        Self::with_pool_bytes(bytes.clamp(CLIENT_POOL_BYTES_MIN, CLIENT_POOL_BYTES_MAX) as usize)
    }

    /// Creates pools of this size. The pool for requests is twice as large.
    pub(crate) fn with_pool_bytes(bytes: usize) -> Self {
        let memory = |limit| Arc::new(Pool::new(limit, CONNECTION_ALLOWANCE_BYTES));
        let runtime = tokio::runtime::Handle::try_current();
        let threads = runtime.map_or(1, |runtime| runtime.metrics().num_workers());

        Self {
            requests: memory(2 * bytes),
            replies: memory(bytes),
            events: memory(bytes),
            log: Arc::new(Pool::new(WRITES_IN_FLIGHT_BYTES_MAX.min(bytes), SMALL_WRITE_BYTES_MAX)),
            threads: Arc::new(Pool::new(threads, 0)),
            wide_windows: Semaphore::new(bytes / POOL_BYTES_PER_WIDE_WINDOW),
            replay_step_bytes: CATCH_UP_STEP_BYTES,
        }
    }

    /// The bytes of memory that the pools count at present.
    pub fn used(&self) -> usize {
        self.requests.used() + self.replies.used() + self.events.used()
    }
}

#[cfg(test)]
mod tests;
