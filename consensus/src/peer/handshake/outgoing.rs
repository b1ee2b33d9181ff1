//! Opens connections to a peer, each with its handshake.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use proto::MemberId;
use runtime::log_limiter::LogLimiter;
use tonic::codegen::{Service, StdError};
use tonic::transport::Uri;
use tracing::warn;

use super::{PeerHandshake, PeerStream, within_time_limit};
use crate::peer::connection_failure::ConnectionFailure;
use crate::peer::tcp_connector::TcpConnector;

/// Opens a connection whenever tonic needs one.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) peer: MemberId,
    pub(crate) tcp: TcpConnector,
    pub(crate) handshake: Arc<dyn PeerHandshake>,
    pub(crate) log_limiter: LogLimiter<(MemberId, String)>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn PeerStream>>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { peer, mut tcp, handshake, log_limiter } = self.clone();

        // tonic stops polling when its call is cancelled. Both members would then report a timeout
        // of the handshake, so it runs in a task of its own.
        let connecting = runtime::spawn(async move {
            let stream = tcp.call(uri.clone()).await?.into_inner();
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let stream = within_time_limit(handshake.connect(stream, host)).await.map_err(|error| {
                let reason = error.to_string();
                if log_limiter.allows(&(peer, reason.clone())) {
                    warn!(%peer, host, reason, "handshake with a peer failed; will retry");
                }
                ConnectionFailure::Handshake(reason)
            })?;
            Ok(TokioIo::new(stream))
        });
        Box::pin(async move { connecting.await? })
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;
    use crate::peer::AcceptedPeer;
    use crate::peer::resolver::Resolver;

    /// Only a failing test waits this long.
    const WAIT_MAX: Duration = Duration::from_secs(30);

    /// Sends back the first byte.
    #[derive(Debug)]
    struct Echo;

    impl PeerHandshake for Echo {
        fn connect<'a>(
            &'a self,
            mut stream: TcpStream,
            _host: &'a str,
        ) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
            Box::pin(async move {
                let challenge = stream.read_u8().await?;
                stream.write_u8(challenge).await?;
                Ok(Box::new(stream) as _)
            })
        }

        fn accept(&self, _stream: TcpStream) -> BoxFuture<'_, io::Result<AcceptedPeer>> {
            unreachable!("the test accepts the connection itself")
        }
    }

    #[tokio::test]
    async fn handshake_finishes_although_its_call_is_cancelled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let mut connector = Connector {
            peer: MemberId::new(2),
            tcp: TcpConnector::new(Resolver::default()),
            handshake: Arc::new(Echo),
            log_limiter: LogLimiter::default(),
        };

        let mut connecting = connector.call(uri);
        assert!(connecting.as_mut().now_or_never().is_none());

        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_u8(7).await.unwrap();
        assert_eq!(timeout(WAIT_MAX, stream.read_u8()).await.unwrap().unwrap(), 7);
    }
}
