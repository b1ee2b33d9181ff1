//! Lets the server authenticate and encrypt connections between members before they carry calls.

mod incoming;
mod name_check;
mod outgoing;

use std::sync::Arc;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use proto::limits::PEER_HANDSHAKE_TIMEOUT;
use runtime::socket::HostNames;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) use incoming::accept_all;
pub(super) use name_check::NameCheck;
pub(super) use outgoing::Connector;

/// The handshake on each new connection between members.
pub trait PeerHandshake: fmt::Debug + Send + Sync {
    /// Performs the handshake on a connection to `host`, which is a name or an address without
    /// brackets.
    fn connect<'a>(
        &'a self,
        stream: TcpStream,
        host: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>>;

    /// Performs the handshake on an accepted connection. The error says why the caller is rejected.
    fn accept(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<AcceptedPeer>>;
}

/// A connection after its handshake.
pub trait PeerStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> PeerStream for T {}

/// An incoming connection after its handshake.
pub struct AcceptedPeer {
    /// The connection.
    pub stream: Box<dyn PeerStream>,
    /// The names in the caller's verified certificate. It may act only as a member with such a
    /// host. With `None` it may act as any member.
    pub names: Option<Arc<dyn HostNames>>,
}

async fn within_time_limit<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(PEER_HANDSHAKE_TIMEOUT, handshake)
        .await
        .map_err(|_| io::Error::other("the handshake timed out"))?
}
