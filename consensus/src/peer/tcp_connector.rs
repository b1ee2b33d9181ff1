//! Opens TCP connections to peers, with the names from a [`Resolver`].

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use tokio::net::lookup_host;
use tonic::codegen::Service;

use crate::peer::resolver::Resolver;

/// Time limit for opening a connection. Linux repeats a lost request after a second.
pub(super) const CONNECT_WAIT_MAX: Duration = Duration::from_millis(1_200);

/// Tries each address of a host until one accepts.
pub(super) type TcpConnector = HttpConnector<SystemNames>;

/// Creates a connector that keeps the last known addresses in `resolver`.
pub(super) fn tcp_connector(resolver: Resolver) -> TcpConnector {
    let mut connector = HttpConnector::new_with_resolver(SystemNames(resolver));
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_WAIT_MAX));
    connector
}

/// Looks names up through the C library.
#[derive(Clone, Debug)]
pub(crate) struct SystemNames(Resolver);

impl Service<Name> for SystemNames {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.0.clone();
        // The connector adds the port.
        let query = (name.to_string(), 0);
        let look_up = async move { Ok(lookup_host(query).await?.collect()) };
        Box::pin(async move { Ok(resolver.resolve(name.as_str(), look_up).await?.into_iter()) })
    }
}
