//! Wakes the task of a connection.

use std::sync::Arc;
use std::task::Wake;

use futures_util::task::AtomicWaker;

/// Passes a wake-up on to the task that has registered last. This lets a connection give its waker
/// to a queue without knowing its task.
#[derive(Debug, Default)]
pub(super) struct Wakeup {
    pub(super) task: AtomicWaker,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.task.wake();
    }
}
