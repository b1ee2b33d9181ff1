//! Defines the reasons why a connection ends, and closes its socket.
use std::io;

use proto::jute::Malformed;
use proto::jute::frame::InvalidLength;
use proto::limits::CLOSE_TIMEOUT;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::handshake::ConnectError;
use super::stream::ClientStream;
use crate::context::ServerContext;
use crate::session::mailbox::CloseReason;
use node_telemetry::recorder::connections::DisconnectCause;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionEnd {
    #[error("client disconnected")]
    ClientDisconnected,
    #[error("no complete connect request within the time limit")]
    ConnectTimeout,
    #[error("the log did not open or attach the session within the time limit")]
    AttachTimeout,
    #[error("malformed connect request")]
    MalformedConnectRequest(#[from] Malformed),
    #[error(transparent)]
    ConnectFailed(#[from] ConnectError),
    #[error("session expired, or its password is wrong")]
    SessionRejected,
    #[error(transparent)]
    FrameTooLong(#[from] InvalidLength),
    #[error("connection rate limit exceeded")]
    ConnectionThrottled,
    #[error("memory limit for large requests exceeded")]
    LargeRequestLimit,
    #[error("a request waited longer than its session's timeout")]
    StaleRequest,
    #[error("frame is too short for a request header")]
    MalformedHeader,
    #[error("client sent nothing within its session timeout")]
    SessionTimeout,
    #[error("{0}")]
    ClosedByServer(CloseReason),
    #[error("internal error: replies to writes are out of order")]
    ReplyOutOfOrder,
    #[error("TLS handshake failed: {0}")]
    TlsHandshakeFailed(io::Error),
    #[error("too many TLS handshakes in flight")]
    TlsHandshakeLimit,
    #[error("client certificate has no readable subject")]
    UnreadableCertificate,
    #[error(transparent)]
    Socket(#[from] io::Error),
}

impl ConnectionEnd {
    /// Returns whether the client receives the response for an expired session.
    pub(super) const fn rejects_session(&self) -> bool {
        use ConnectError::{ForeignZxid, ForeignZxidWithoutSession};
        matches!(
            self,
            Self::SessionRejected | Self::ConnectFailed(ForeignZxid(_) | ForeignZxidWithoutSession(_))
        )
    }

    /// Who has ended the connection.
    pub(super) const fn cause(&self) -> DisconnectCause {
        use CloseReason::{ClosedByClient, SessionExpired, SessionMoved};
        match self {
            Self::ClientDisconnected | Self::Socket(_) => DisconnectCause::Client,
            Self::SessionTimeout => DisconnectCause::Silence,
            Self::SessionRejected | Self::ClosedByServer(ClosedByClient | SessionExpired | SessionMoved) => {
                DisconnectCause::Session
            }
            _ => DisconnectCause::Member,
        }
    }

    /// Whether the client or the network has ended the connection.
    pub(super) const fn is_by_client(&self) -> bool {
        matches!(self.cause(), DisconnectCause::Client)
    }

    /// Records the end of a connection without a session, if this member has caused it.
    pub(super) fn record_refusal(&self, context: &ServerContext, peer: std::net::SocketAddr) {
        if self.cause() == DisconnectCause::Member {
            context.recorder.refused(peer.ip(), self.to_string());
        }
    }

    /// Returns whether the last reply must reach the client. The socket is then closed gracefully.
    pub(super) const fn needs_graceful_close(&self) -> bool {
        (self.rejects_session() || matches!(self, Self::ClosedByServer(_))) && !self.is_slow_client()
    }

    /// Returns whether the member has ended the connection to free its memory.
    pub(super) const fn is_slow_client(&self) -> bool {
        matches!(
            self,
            Self::ClosedByServer(CloseReason::SlowReader | CloseReason::Stalled | CloseReason::EventsDropped)
        )
    }
}

/// Lets the kernel take the last replies of a connection. It can deliver them after the member has
/// closed the socket or has stopped, also to a client that pauses.
pub(super) fn lift_unsent_limit(stream: &mut impl ClientStream) {
    if let Some(socket) = stream.socket() {
        // If this fails, the socket has no such limit either. 0 selects the system's default.
        let _ = SockRef::from(&*socket).set_tcp_notsent_lowat(0);
    }
}

/// Closes a socket gracefully, so that all data written to it arrives. If unread data is left when
/// a socket is closed, the kernel resets the connection, and the reset may overtake the last reply.
pub(super) async fn close_socket(mut stream: impl ClientStream) {
    let graceful_close = async {
        stream.shutdown().await?;
        discard_until_end(&mut stream).await
    };
    // The socket is closed whether this succeeds or not.
    let _ = timeout(CLOSE_TIMEOUT, graceful_close).await;
}

async fn discard_until_end(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut discarded = [0; 1_024];
    while stream.read(&mut discarded).await? > 0 {}
    Ok(())
}
