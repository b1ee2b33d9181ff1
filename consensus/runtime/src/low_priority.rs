//! Runs long work on threads with a lower priority than client requests.
//!
//! This is for work on the whole state, such as snapshots and digests.

use tokio::sync::oneshot;

use crate::Fault;

/// Added to the thread's `nice` value. At 7 it gets a fifth of the CPU time of a normal
/// thread, so it also finishes on a busy machine.
const NICE_INCREMENT: i32 = 7;

/// Lowers the priority of this thread and of all threads that it starts.
pub fn lower_priority() {
    // On Linux, `nice` is per thread. Without permission the work runs at normal priority.
    rustix::process::nice(NICE_INCREMENT).ok();
}

/// Runs `work` on a new thread with lower priority. Tokio's blocking threads are reused, and an
/// unprivileged thread cannot raise its priority again.
pub async fn run_low_priority<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, Fault> {
    #[cfg(any(test, feature = "simulation"))]
    if super::sim_process::current().is_some() {
        // A simulated disk waits in simulated time elsewhere.
        return work();
    }

    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("low-priority".to_owned()).spawn(move || {
        lower_priority();
        // The caller may have stopped waiting.
        done.send(work()).ok();
    });

    thread.map_err(|error| Fault::Other(format!("cannot start a thread: {error}")))?;
    result.await.map_err(|_| Fault::Other("a low-priority thread panicked".to_owned()))?
}

/// Drops a value on a low-priority thread. Shutdown does not wait for it, so the value must not own
/// data on disk.
pub fn drop_in_background(value: impl Send + 'static) {
    #[cfg(any(test, feature = "simulation"))]
    if super::sim_process::current().is_some() {
        return;
    }

    // If no thread starts, the value is dropped here.
    let thread = std::thread::Builder::new().name("low-priority".to_owned());
    drop(thread.spawn(move || {
        lower_priority();
        drop(value);
    }));
}
