//! Describes a connection before its first request.

use std::net::SocketAddr;

use proto::{Id, Text};
use tokio::time::Instant;

/// What is known about a client when its socket is accepted.
pub(super) struct IncomingConnection {
    /// The client's address.
    pub(super) peer: SocketAddr,
    /// Whether the stream is TLS.
    pub(super) uses_tls: bool,
    /// Whether it has come to the port for ClickHouse Keeper's protocol.
    pub(super) is_keeper: bool,
    /// The identities that the stream itself proves, by a TLS certificate.
    pub(super) identities: Vec<Id>,
    /// The deadline for the connect request.
    pub(super) connect_deadline: Instant,
}

impl IncomingConnection {
    /// The client's IP address, as sessions and ACLs have it.
    pub(super) fn address(&self) -> Text {
        Text::from(self.peer.ip().to_string())
    }
}
