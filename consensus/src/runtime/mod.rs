//! Runs tasks and blocking work on the current tokio runtime.
//!
//! In simulations a simulated process takes its place, which can be killed at any moment.

mod async_runtime;
pub(crate) mod clock;
pub(crate) mod dedicated;
#[cfg(any(test, simulation))]
pub(crate) mod injected_bugs;
#[cfg(any(test, simulation))]
pub(crate) mod invariant_checker;
pub(crate) mod log_limiter;
pub(crate) mod low_priority;
#[cfg(any(test, simulation))]
pub(crate) mod rng;
#[cfg(any(test, simulation))]
pub(crate) mod sim_process;
pub(crate) mod socket;
pub(crate) mod tasks;
#[cfg(any(test, simulation))]
pub mod watch_channel;

use std::future::Future;

use openraft::async_runtime::AsyncRuntime;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::Fault;

#[cfg(not(any(test, simulation)))]
pub use tokio::sync::watch as watch_channel;

pub(crate) use async_runtime::Runtime;
pub(crate) use low_priority::{drop_in_background, lower_priority, run_low_priority};

/// Spawns a task on the current runtime.
pub(crate) fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    Runtime::spawn(task)
}

/// Spawns a task on the runtime of `handle`.
pub(crate) fn spawn_on<F>(handle: &Handle, task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let _guard = handle.enter();
    spawn(task)
}

/// Runs work that blocks on a disk, on a thread for blocking work.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, Fault> {
    #[cfg(any(test, simulation))]
    if sim_process::current().is_some() {
        // A simulated disk takes simulated time elsewhere.
        return work();
    }
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Fault::Other(format!("blocking work failed: {error}")))?
}
