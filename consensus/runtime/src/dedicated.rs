//! Runs Raft on a tokio runtime of its own, so that many client requests cannot delay a heartbeat.

use tokio::runtime::{Handle, Runtime};

use crate::Fault;

/// A runtime for Raft that may be dropped anywhere, even on one of its own threads.
pub struct DedicatedRuntime {
    /// `None` if Raft shares the surrounding runtime.
    dedicated: Option<Runtime>,
    surrounding: Handle,
}

impl DedicatedRuntime {
    /// Starts a runtime with its own threads.
    pub fn new() -> Result<Self, Fault> {
        // Few threads, because a write is a chain of short tasks: any additional thread would wake
        // up and find nothing left to do. Long work runs elsewhere (`runtime::blocking`).
        let threads =
            std::thread::available_parallelism().map_or(1, |threads| (threads.get() / 4).clamp(1, 4));

        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("raft")
            .enable_all()
            .build()
            .map(|runtime| Self { dedicated: Some(runtime), surrounding: Handle::current() })
            .map_err(|error| Fault::Other(format!("cannot start the threads of Raft: {error}")))
    }

    /// Shares the runtime of the caller.
    #[cfg(any(test, feature = "simulation"))]
    pub fn shared() -> Self {
        Self { dedicated: None, surrounding: Handle::current() }
    }

    /// The runtime that Raft runs on.
    pub fn handle(&self) -> Handle {
        self.dedicated.as_ref().map_or(&self.surrounding, Runtime::handle).clone()
    }

    /// The surrounding runtime, which serves clients.
    pub const fn surrounding(&self) -> &Handle {
        &self.surrounding
    }
}

impl Drop for DedicatedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.dedicated.take() {
            runtime.shutdown_background();
        }
    }
}
