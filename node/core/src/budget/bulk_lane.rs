//! Lets connections with much work take turns, so that the others wait for only one of them.
//!
//! The runtime polls its tasks in order. If a thousand of them are always ready, a client with one
//! small request waits for a thousand steps, however short each is. So they wait here, where the
//! runtime does not see them.

use proto::limits::{CATCH_UP_STEP_BYTES, LARGE_WRITES_COST_MAX};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The queue of the connections with much work.
#[derive(Debug)]
pub(crate) struct BulkLane {
    turns: Semaphore,
    /// The room for large writes on their way through the log.
    pub(crate) large_writes: Semaphore,
    /// The bytes of missed events in one turn.
    pub(crate) step_bytes: usize,
}

/// The right to do one step. The next connection follows when it is dropped.
pub(crate) type BulkTurn<'a> = SemaphorePermit<'a>;

impl Default for BulkLane {
    /// One turn at a time for each thread.
    fn default() -> Self {
        let threads =
            tokio::runtime::Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        Self {
            turns: Semaphore::new(threads),
            large_writes: Semaphore::new(LARGE_WRITES_COST_MAX),
            step_bytes: CATCH_UP_STEP_BYTES,
        }
    }
}

impl BulkLane {
    /// Waits for a turn, in the order of the calls.
    pub(crate) async fn turn(&self) -> BulkTurn<'_> {
        let turn = self.turns.acquire().await.expect("it is never closed");
        // The runtime now looks at the sockets, and runs the tasks that they wake.
        tokio::task::yield_now().await;
        turn
    }
}
