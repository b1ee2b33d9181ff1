//! Runs named background tasks and joins them at shutdown.

use std::future::Future;

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug_span, error};

/// The background tasks of a member. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    running: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    /// Runs `task` on the current runtime until it returns or the member shuts down. At shutdown it
    /// is dropped at its current await point.
    pub fn spawn<F>(&self, name: &'static str, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_uncancelled(name, until_cancelled(self.stop.clone(), Box::pin(task)));
    }

    /// Runs `task` on the current runtime until it returns. It must return soon after
    /// [`stopping`](Self::stopping) is cancelled.
    pub fn spawn_uncancelled<F>(&self, name: &'static str, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.track(name, Box::pin(task));
    }

    fn track(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let panic_logger = PanicLogger(name);
        let watched = async move {
            task.await;
            drop(panic_logger);
        };
        crate::spawn(self.running.track_future(watched.instrument(debug_span!("task", name))));
    }

    /// The token that is cancelled when the member shuts down.
    pub fn stopping(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Cancels all tasks, and returns when they have ended.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.running.close();
        self.running.wait().await;
    }
}

async fn until_cancelled(stop: CancellationToken, task: BoxFuture<'static, ()>) {
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = task => {}
    }
}

/// Logs an error if the task that owns it panics. Otherwise a panic would go unnoticed until
/// shutdown.
struct PanicLogger(&'static str);

impl Drop for PanicLogger {
    fn drop(&mut self) {
        if std::thread::panicking() {
            error!(task = self.0, "task panicked; this member runs without it until it is restarted");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test]
    async fn shutdown_cancels_waiting_tasks() {
        struct DropFlag(Arc<AtomicBool>);
        impl Drop for DropFlag {
            fn drop(&mut self) {
                self.0.store(true, Ordering::SeqCst);
            }
        }

        let tasks = Tasks::default();
        let dropped = Arc::new(AtomicBool::new(false));
        let flag = DropFlag(dropped.clone());
        tasks.spawn("wait", async move {
            let _flag = flag;
            std::future::pending::<()>().await;
        });
        tokio::task::yield_now().await;
        assert!(!dropped.load(Ordering::SeqCst));
        tasks.shutdown().await;
        assert!(dropped.load(Ordering::SeqCst));
    }
}
