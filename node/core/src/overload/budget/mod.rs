//! Protects a member from overload, and its clients from each other.
//!
//! There are two mechanisms. The limits of [`throttle`](crate::overload::throttle) are ZooKeeper's:
//! an operator sets them, and they *reject* a connection or a request. The budget needs no setting,
//! and only *delays*. A request passes them in this order:
//!
//! | step | limit | at the limit |
//! |---|---|---|
//! | connect | `throttle`: connections per second | the connection is closed |
//! | receive | `throttle`: bytes of large requests | the connection is closed |
//! | receive slowly | pool `uploads` | the rest of the frame stays in the kernel |
//! | decode | pool `requests`, and the pipeline's length | the socket is not read |
//! | work | pool `threads` | the connection waits for a time slice |
//! | start | `throttle`: requests in flight, and full disks | the request waits, or fails |
//! | propose | pool `log` | the write waits |
//! | answer | pool `replies`, and the size of the outbox | the read waits |
//!
//! The pools are the fields of [`ClientBudget`]. This module only counts, and each connection
//! enforces them itself:
//!
//! * `client/connection/inbox.rs` enforces `uploads` and `requests`;
//! * `Connection::advance` in `client/connection/mod.rs` enforces `threads`;
//! * `client/connection/admission.rs` enforces `log` and `replies`.
//!
//! A limit per connection would not be enough, because there may be thousands. A fixed share
//! for each would be too small for a value of one megabyte. So each resource is a [`Pool`], and
//! there is one way to wait for a pool: a [`Waiter`] in its queue.
//!
//! # Memory
//!
//! Each buffer of a connection has a small *allowance*, which no pool counts. Its *equal share* is
//! half of a pool's limit, divided among the buffers that exceed their allowance. A pool is
//! *exhausted* when it has reached its limit.
//!
//! **A message within its connection's equal share never waits.** A larger message queues while the
//! pool is exhausted. Memory that only adds speed, such as a deep pipeline, never exhausts a pool,
//! so the waiting connections cannot block each other. A connection asks through its [`Account`].
//! The writes on their way through the log follow the same rule ([`LogShare`]).
//!
//! **Only slow clients wait for slow clients.** A request counts as it arrives, and moves to the
//! pool for uploads if that takes long. A value in a reply counts only after a write has replaced
//! it ([`pinned_values`]), and other data that replies share counts once ([`shared_chunks`]).
//!
//! **A client that is held back still hears from its member.** Its pings wait behind its large
//! requests, so only the reply to its oldest request can keep it from timing out. After a short
//! wait, that reply is sent *on credit*, and the client's next request takes its place in the
//! queue.
//!
//! **No wait hides a dead client.** A connection that is not read for its whole session timeout,
//! because it waits for a pool, is closed.
//!
//! Apply cannot wait. So the replies that it adds, and the values that it replaces, may overdraw
//! their pool. The connections that hold the most are closed then, and their clients keep their
//! sessions. [Events](crate::events) have a limit of their own, and never queue for a pool.
//!
//! # Time
//!
//! **A connection works for one [`TimeSlice`], and then queues behind the other busy connections.**
//! A client that asks for little never uses up its slice. Connections whose clients wait for a
//! reply get every other slice, however many others only have events to send.
//!
//! Waiting for a slice delays only the work on requests and events. The connection still reads its
//! socket and checks its deadlines.

mod account;
mod log_share;
mod pinned_values;
mod pool;
mod progress;
mod shared_chunks;
mod time_slice;
mod waiter;

use std::sync::Arc;

pub(crate) use account::Account;
pub(crate) use log_share::LogShare;
pub(crate) use pinned_values::{PinnedValue, PinnedValues};
pub(crate) use pool::{Charge, Pool};
pub(crate) use progress::Progress;
use proto::limits::{
    CATCH_UP_STEP_BYTES, CLIENT_POOL_BYTES_MAX, CLIENT_POOL_BYTES_MIN, CLIENT_POOL_DIVISOR,
    CONNECTION_ALLOWANCE_BYTES, DELIVERY_BUFFER_BYTES_MAX, POOL_BYTES_PER_WIDE_WINDOW, SMALL_WRITE_BYTES_MAX,
    WRITES_IN_FLIGHT_BYTES_MAX,
};
pub(crate) use shared_chunks::SharedCharge;
pub(crate) use time_slice::{Slice, TimeSlice};
use tokio::sync::Semaphore;
pub(crate) use waiter::Priority;
use waiter::Waiter;

/// The pools of one member.
#[derive(Debug)]
pub struct ClientBudget {
    /// Requests, from the socket until they are answered.
    pub(crate) requests: Arc<Pool>,
    /// Large requests that arrive slowly, until they are complete.
    pub(crate) uploads: Arc<Pool>,
    /// Replies and missed events, until the socket has taken them.
    pub replies: Arc<Pool>,
    /// The values in those replies.
    pub(crate) pinned_values: Arc<PinnedValues>,
    /// Writes, from their proposal until they are answered.
    pub(crate) log: Arc<Pool>,
    /// The threads that serve clients. Each has one busy connection at a time.
    pub(crate) threads: Arc<Pool>,
    /// The sockets whose receive buffer the kernel may enlarge.
    pub(crate) wide_windows: Semaphore,
    /// The bytes of missed events in one time slice.
    pub(crate) replay_step_bytes: usize,
    /// The bytes that the buffers between the member and a client are assumed to hold.
    pub(crate) delivery_buffer_bytes: u64,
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

    /// Creates pools of this size. Those for requests and uploads are twice as large.
    pub(crate) fn with_pool_bytes(bytes: usize) -> Self {
        let memory = |limit| Arc::new(Pool::new(limit, CONNECTION_ALLOWANCE_BYTES));
        let replies = memory(bytes);
        let runtime = tokio::runtime::Handle::try_current();
        let threads = runtime.map_or(1, |runtime| runtime.metrics().num_workers());

        Self {
            requests: memory(2 * bytes),
            uploads: memory(2 * bytes),
            pinned_values: Arc::new(PinnedValues::new(&replies)),
            replies,
            log: Arc::new(Pool::new(WRITES_IN_FLIGHT_BYTES_MAX.min(bytes), SMALL_WRITE_BYTES_MAX)),
            threads: Arc::new(Pool::new(threads, 0)),
            wide_windows: Semaphore::new(bytes / POOL_BYTES_PER_WIDE_WINDOW),
            replay_step_bytes: CATCH_UP_STEP_BYTES,
            delivery_buffer_bytes: DELIVERY_BUFFER_BYTES_MAX,
        }
    }

    /// The bytes of memory that the pools count at present.
    pub fn used(&self) -> usize {
        self.requests.used() + self.uploads.used() + self.replies.used()
    }
}

#[cfg(test)]
mod tests;
