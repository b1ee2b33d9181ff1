//! Provides what all parts of a member run on: its [`Config`], its [`Fault`]s, time, tasks and
//! files.
//!
//! A member has three places for work. Raft and the background [`tasks`] run on a [`dedicated`]
//! runtime, so that client load cannot delay a heartbeat. Work that waits for a disk goes to
//! [`blocking`]. Long work on the whole state runs on [`low_priority`] threads. Work that must
//! keep its place in a task, such as a long apply, runs [`beside_other_tasks`], and a
//! [`read_gate`] parks the tasks that wait for it. A [`work_clock`] lets other threads see how long
//! a piece of work has been running.
//!
//! In the simulation, all members share one thread, and a seed must repeat its run. So all code
//! spawns through [`spawn`], reads the wall [`clock`] here, and takes its [`watch_channel`] from
//! here. [`async_runtime`] makes openraft do the same with its tasks. A simulated process
//! (`sim_process.rs`) can then pause or kill all tasks of a member at any moment, and shift its
//! clock. `rng.rs`, `invariant_checker.rs` and `injected_bugs.rs` also exist only for the
//! simulation. They are here because the code under test calls them.

mod async_runtime;
pub mod clock;
mod config;
pub mod dedicated;
pub mod durable;
mod fault;
#[cfg(any(test, feature = "simulation"))]
pub mod injected_bugs;
#[cfg(any(test, feature = "simulation"))]
pub mod invariant_checker;
pub mod log_limiter;
pub(crate) mod low_priority;
pub mod metronome;
mod private_dir;
pub mod random;
pub mod read_barrier;
pub mod read_gate;
#[cfg(any(test, feature = "simulation"))]
pub mod rng;
#[cfg(any(test, feature = "simulation"))]
pub mod sim_process;
pub mod socket;
pub mod tasks;
#[cfg(any(test, feature = "simulation"))]
pub mod tiny_stores;
pub mod watch_channel;
pub mod work_clock;

use std::future::Future;

use futures_util::FutureExt;
use openraft_rt::AsyncRuntime;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

pub use async_runtime::Runtime;
pub use clock::wall;
pub use config::{Config, ContainerCleanup, ElectionTimeouts, FeatureLevelConfig, LogRetention};
pub use fault::Fault;
pub use low_priority::{drop_in_background, lower_priority, run_low_priority};
pub use private_dir::create_private_dir;

/// Spawns a task on the current runtime.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    Runtime::spawn(task)
}

/// Spawns a task that belongs to no simulated process.
///
/// Tokio compiles about a hundred functions for each type of task or closure. So this module erases
/// those types, which saves a third of the build time of `consensus`.
pub fn spawn_unowned<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Spawns a task on the runtime of `handle`.
pub fn spawn_on<F>(handle: &Handle, task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let _guard = handle.enter();
    spawn(task)
}

/// Runs work that blocks on a disk, on a thread for blocking work.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, Fault> {
    #[cfg(any(test, feature = "simulation"))]
    if sim_process::current().is_some() {
        // A simulated disk takes simulated time elsewhere.
        return work();
    }

    let work: Box<dyn FnOnce() -> Result<T, Fault> + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Fault::Other(format!("blocking work failed: {error}")))?
}

/// Runs long work in the calling task. Another thread takes over the other tasks of this thread,
/// which costs a wake-up. A runtime with a single thread, as in the simulation, waits for the work.
pub fn beside_other_tasks<T>(work: impl FnOnce() -> T) -> T {
    let mut result = None;
    block_in_place(Box::new(|| result = Some(work())));
    result.expect("the work has run")
}

fn block_in_place(work: Box<dyn FnOnce() + '_>) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
