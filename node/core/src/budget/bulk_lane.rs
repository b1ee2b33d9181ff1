//! Lets connections with much work take turns, so that the others wait for only one of them.
//!
//! The runtime polls its tasks in order. If a thousand of them are always ready, a client with one
//! small request waits for a thousand steps, however short each is. So they wait here, where the
//! runtime does not see them.

use std::sync::atomic::{AtomicI64, Ordering};

use proto::SessionId;
use proto::limits::{CATCH_UP_STEP_BYTES, LARGE_WRITES_COST_MAX, TURN_BYTES};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The queue of the connections with much work.
#[derive(Debug)]
pub(crate) struct BulkLane {
    turns: Semaphore,
    /// The session that last had more to send than one turn allows.
    last_large_sender: AtomicI64,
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
            last_large_sender: AtomicI64::default(),
            large_writes: Semaphore::new(LARGE_WRITES_COST_MAX),
            step_bytes: CATCH_UP_STEP_BYTES,
        }
    }
}

impl BulkLane {
    /// Returns how many of its `unsent` bytes a session may write to its socket at once. Each piece
    /// costs a system call and a wakeup of the client, so a session without rivals needs no pieces.
    pub(crate) fn bytes_to_send(&self, session: SessionId, unsent: usize) -> usize {
        let is_alone =
            || self.last_large_sender.swap(session.to_wire(), Ordering::Relaxed) == session.to_wire();
        if unsent <= TURN_BYTES || is_alone() { unsent } else { TURN_BYTES }
    }

    /// Waits for a turn, in the order of the calls.
    pub(crate) async fn turn(&self) -> BulkTurn<'_> {
        let turn = self.turns.acquire().await.expect("it is never closed");
        // The runtime now looks at the sockets, and runs the tasks that they wake.
        tokio::task::yield_now().await;
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_replies_are_divided_only_among_rivals() {
        let (lane, large) = (BulkLane::default(), 4 * TURN_BYTES);
        let sends = [(1, large), (2, large), (1, large), (2, 100), (1, large)];
        let allowed = sends.map(|(session, bytes)| lane.bytes_to_send(SessionId::from_wire(session), bytes));
        assert_eq!(allowed, [TURN_BYTES, TURN_BYTES, TURN_BYTES, 100, large]);
    }
}
