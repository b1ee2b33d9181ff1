//! Runs a member without sockets, for simulations.
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use consensus::{ApplyListener, Consensus};
use futures_util::future::BoxFuture;
use node_config::Config;

use crate::builder::ServerBuilder;
use crate::client::{ClientStream, serve_stream};
use crate::context::ServerContext;
use crate::overload::budget::ClientBudget;
use crate::session::mailbox::CloseReason;
use crate::watch::WatchMemory;

/// A member before its consensus has started.
pub struct SimulatedServerBuilder(ServerBuilder);

impl SimulatedServerBuilder {
    /// Prepares a member that replays only one missed event in each step.
    pub fn new(config: Config) -> Self {
        let mut budget = ClientBudget::new(config.consensus.state_bytes_max);
        budget.replay_step_bytes = 1;
        Self(ServerBuilder::with_memory(config, budget, WatchMemory::new(None)))
    }

    /// Prepares a member whose records and buffers overflow within seconds. It assumes that the
    /// streams to its clients hold at most `delivery_buffer_bytes`.
    pub fn with_tiny_stores(config: Config, delivery_buffer_bytes: u64) -> Self {
        let config = Config { recorder_bytes: 16 << 10, ..config };
        let watch_memory = WatchMemory::new(None).with_event_bytes(1_500);
        let budget = ClientBudget { delivery_buffer_bytes, ..ClientBudget::with_pool_bytes(6 << 10) };
        Self(ServerBuilder::with_memory(config, budget, watch_memory))
    }

    /// Prepares a member whose pools have this size, so that a few clients exhaust them.
    pub fn with_pool_bytes(config: Config, bytes: usize) -> Self {
        Self(ServerBuilder::with_memory(config, ClientBudget::with_pool_bytes(bytes), WatchMemory::new(None)))
    }

    /// Returns the apply listener that `consensus` calls after each apply.
    pub fn apply_listener(&self) -> Arc<dyn ApplyListener> {
        self.0.apply_listener()
    }

    /// Completes the member. Also returns its background tasks, as one future that ends with it.
    pub fn build(self, consensus: Consensus) -> (SimulatedServer, BoxFuture<'static, ()>) {
        let (context, background_tasks) = self.0.build(consensus);
        (SimulatedServer(context), background_tasks)
    }
}

/// A running member.
#[derive(Clone)]
pub struct SimulatedServer(Arc<ServerContext>);

impl SimulatedServer {
    /// Serves a client until its connection ends, and returns the reason.
    pub fn serve(self, stream: impl ClientStream + 'static) -> BoxFuture<'static, String> {
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        Box::pin(async move {
            match serve_stream(&self.0, stream, peer).await {
                Ok(()) => "the member closed the connection".to_owned(),
                Err(end) => end,
            }
        })
    }

    /// Accepts no more connections, and closes the present ones after their last reply.
    pub fn shut_down(&self) {
        self.0.shutdown.cancel();
    }

    /// Closes all connections at once.
    pub fn disconnect_all(&self) {
        self.0.registry.close_all(CloseReason::Shutdown);
    }

    /// How long a member that shuts down waits for its connections.
    pub const SHUTDOWN_WAIT: Duration = proto::limits::SHUTDOWN_TIMEOUT;
}
