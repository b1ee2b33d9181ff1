//! Defines the barrier at which reads wait until this member's replica is fresh enough for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Opens once, for all reads that share it. Clones are equal, and are the same barrier.
#[derive(Clone, Debug, Default)]
pub struct ReadBarrier(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_open: AtomicBool,
    opened: Notify,
    deadline: Option<Instant>,
}

impl ReadBarrier {
    /// Creates a barrier that holds no read beyond `deadline`.
    pub fn until(deadline: Instant) -> Self {
        Self(Arc::new(Shared { deadline: Some(deadline), ..Shared::default() }))
    }

    /// Returns when the reads may be answered.
    pub async fn wait(self) {
        // Created before the check, so that an opening right after it is not missed.
        let opened = self.0.opened.notified();
        if self.0.is_open.load(Ordering::Acquire) {
            return;
        }

        match self.0.deadline {
            Some(deadline) => drop(timeout_at(deadline, opened).await),
            None => opened.await,
        }
    }

    /// Lets the waiting reads proceed.
    pub fn open(&self) {
        self.0.is_open.store(true, Ordering::Release);
        self.0.opened.notify_waiters();
    }

    /// Whether its deadline has passed.
    pub fn is_overdue(&self) -> bool {
        self.0.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Whether the caller has the only clone, because all reads have given up.
    pub fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl PartialEq for ReadBarrier {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
