//! Logs why connections end.
//!
//! Refusals use ZooKeeper's wording, because existing alerts search for it.
use std::net::{IpAddr, SocketAddr};

use runtime::log_limiter::LogLimiter;
use tracing::{debug, error, warn};

use super::close::ConnectionEnd;
use super::handshake::ConnectError;
use crate::session::mailbox::CloseReason;

/// Warns about each kind of refusal once a minute for each address, so that one noisy client hides
/// no other. Clones share the limit.
#[derive(Clone, Debug, Default)]
pub(super) struct RefusalLog(LogLimiter<(&'static str, IpAddr)>);

impl RefusalLog {
    /// Logs a connection above the limit with this key and value.
    pub(super) fn too_many_connections(&self, peer: SocketAddr, (key, max): (&'static str, usize)) {
        if self.0.allows(&(key, peer.ip())) {
            warn!(key, "Too many connections from /{} - max is {max}", peer.ip());
        }
    }

    /// Logs the end of a connection.
    pub(super) fn connection_ended(&self, peer: SocketAddr, end: &ConnectionEnd) {
        let refusal = match end {
            ConnectionEnd::ReplyOutOfOrder => return error!(%peer, reason = %end, "connection ended"),
            ConnectionEnd::FrameTooLong(_) => Some("Len error"),
            ConnectionEnd::ConnectFailed(ConnectError::ClientAhead | ConnectError::ForeignZxid(_)) => {
                Some("Refusing session request")
            }
            ConnectionEnd::ClosedByServer(CloseReason::AuthFailed | CloseReason::AuthRequired) => {
                Some("Authentication failed")
            }
            ConnectionEnd::ConnectFailed(ConnectError::ForeignZxidWithoutSession(_)) => {
                Some("Refusing session request for a new session")
            }
            ConnectionEnd::ClosedByServer(CloseReason::ReplyTooLarge) => Some("Reply too large"),
            ConnectionEnd::ClosedByServer(CloseReason::WatchLimit) => Some("Too many watches"),
            ConnectionEnd::ClosedByServer(CloseReason::MemoryWait) => {
                Some("Closing a waiting client, which keeps its session")
            }
            ConnectionEnd::TlsHandshakeFailed(_) => Some("TLS connection failed"),
            _ if end.is_slow_client() => Some("Closing a slow client, which keeps its session"),
            _ => None,
        };
        match refusal.filter(|refusal| self.0.allows(&(*refusal, peer.ip()))) {
            Some(refusal) => {
                warn!(%peer, reason = %end, "{refusal}; further failures from this address are not logged for a minute");
            }
            None => debug!(%peer, reason = %end, "connection ended"),
        }
    }
}
