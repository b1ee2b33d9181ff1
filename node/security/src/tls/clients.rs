//! Holds the state that the TLS handshakes of all clients share.
use std::sync::Arc;
use std::time::Duration;

use node_config::ClientTlsConfig;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::ReloadingTls;
use super::handshake_queue::HandshakeQueue;

/// The certificates for clients, and the limit on handshakes.
pub struct ClientTls {
    /// The current certificates.
    pub certificates: Arc<ReloadingTls>,
    /// Whether a client's certificate must name its address, or a host that resolves to it.
    pub checks_names: bool,
    /// Longest wait for the first bytes of a connection, which tell TLS from plain text.
    pub detection_timeout: Duration,
    /// Clients that wait for their handshake.
    pub queue: HandshakeQueue,
    handshakes: Semaphore,
}

impl ClientTls {
    /// Prepares the handshakes of the client ports with these certificates.
    pub fn new(config: &ClientTlsConfig, certificates: Arc<ReloadingTls>) -> Self {
        Self {
            certificates,
            checks_names: config.checks_names,
            detection_timeout: config.detection,
            queue: HandshakeQueue::new(),
            handshakes: Semaphore::new(config.handshakes_max),
        }
    }

    /// Returns a permit to hold during a handshake; `None` if too many are queued or in progress.
    pub fn start_handshake(&self) -> Option<SemaphorePermit<'_>> {
        self.handshakes.try_acquire().ok()
    }
}
