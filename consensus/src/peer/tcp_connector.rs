//! Opens TCP connections to peers, with the names from a [`Resolver`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use proto::limits::{PEER_PROGRESS_TIMEOUT, PEER_UNSENT_BYTES_MAX};
use socket2::SockRef;
use tokio::net::{TcpStream, lookup_host};
use tonic::codegen::{Service, StdError};
use tonic::transport::Uri;

use crate::peer::resolver::Resolver;

/// Timeout for opening a connection. Linux retransmits a lost SYN after a second.
pub(super) const CONNECT_WAIT_MAX: Duration = Duration::from_millis(1_200);

/// Tries each address of a host until one accepts. A connection stays open while it makes progress,
/// however slowly.
#[derive(Clone, Debug)]
pub(crate) struct TcpConnector {
    http: HttpConnector<SystemNames>,
    /// Whether the last attempt has succeeded.
    was_connected: Arc<AtomicBool>,
}

impl TcpConnector {
    /// Creates the connector for one connection and its reconnects. It keeps the last known
    /// addresses in `resolver`.
    pub(super) fn new(resolver: Resolver) -> Self {
        let was_connected = Arc::<AtomicBool>::default();
        let names = SystemNames { resolver, was_connected: was_connected.clone() };

        let mut connector = HttpConnector::new_with_resolver(names);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_WAIT_MAX));
        connector.set_tcp_user_timeout(Some(PEER_PROGRESS_TIMEOUT));
        Self { http: connector, was_connected }
    }
}

impl Service<Uri> for TcpConnector {
    type Response = TokioIo<TcpStream>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.http.poll_ready(cx).map_err(StdError::from)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.http.call(uri);
        let was_connected = self.was_connected.clone();
        Box::pin(async move {
            let stream = connecting.await?;
            was_connected.store(true, Ordering::Relaxed);

            // `TCP_NOTSENT_LOWAT` limits the unsent bytes in the socket. A keep-alive request
            // queues behind them, and could time out on a slow link. A sandbox may lack the option,
            // which only raises the bandwidth that a link needs.
            let _ = SockRef::from(stream.inner()).set_tcp_notsent_lowat(PEER_UNSENT_BYTES_MAX);
            Ok(stream)
        })
    }
}

/// Looks names up through the C library.
#[derive(Clone, Debug)]
struct SystemNames {
    resolver: Resolver,
    was_connected: Arc<AtomicBool>,
}

impl Service<Name> for SystemNames {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.resolver.clone();
        let is_reconnect = self.was_connected.swap(false, Ordering::Relaxed);

        // The connector adds the port.
        let query = (name.to_string(), 0);
        let look_up = async move { Ok(lookup_host(query).await?.collect()) };
        Box::pin(async move { Ok(resolver.resolve(name.as_str(), is_reconnect, look_up).await?.into_iter()) })
    }
}
