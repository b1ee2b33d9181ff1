//! Limits the requests in flight of all clients of this member (`proto/protocol.md`, "Limits and
//! throttling").
//!
//! If the operator has set no limits, a pass of a connection's loop reads no counter here.
use std::sync::atomic::AtomicUsize;
use std::time::Instant;

use node_config::ThrottleConfig;
use parking_lot::Mutex;
use runtime::random;

use super::connections::{ConnectionThrottle, Decision};
use node_telemetry::metrics::Metrics;

/// Counts the requests in flight of all clients of this member.
#[derive(Debug)]
pub struct RequestThrottle {
    pub limits: ThrottleConfig,
    /// Writes and syncs in flight. Counted only if they are limited.
    pub(crate) in_flight: AtomicUsize,
    /// Bytes of large requests. Counted only if they are limited.
    pub(crate) large_bytes: AtomicUsize,
    connections: Option<Mutex<ConnectionThrottle>>,
}

impl RequestThrottle {
    /// Creates the counters for these limits.
    pub fn new(limits: ThrottleConfig) -> Self {
        let connections =
            limits.connections.map(|config| Mutex::new(ConnectionThrottle::new(config, Instant::now())));
        Self { limits, in_flight: AtomicUsize::new(0), large_bytes: AtomicUsize::new(0), connections }
    }

    /// Returns whether a connection may continue after its connect request.
    pub(crate) fn admits_connection(&self, has_session: bool, metrics: &Metrics) -> bool {
        let Some(connections) = &self.connections else { return true };
        let mut connections = connections.lock();
        let decision = connections.admit(has_session, Instant::now(), random::fraction());
        metrics.summaries.connection_token_deficit.record(connections.token_deficit().into());
        decision == Decision::Accept
    }

    /// Returns the probability that a new connection is dropped, from 0 to 1.
    pub fn drop_probability(&self) -> f64 {
        self.connections.as_ref().map_or(0.0, |connections| connections.lock().drop_probability())
    }
}
