//! Opens connections to a peer, each with its handshake.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use proto::MemberId;
use tonic::codegen::{Service, StdError};
use tonic::transport::Uri;
use tracing::warn;

use super::{PeerHandshake, PeerStream, within_time_limit};
use crate::peer::tcp_connector::TcpConnector;
use crate::runtime::log_limiter::LogLimiter;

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
        Box::pin(async move {
            let stream = tcp.call(uri.clone()).await?.into_inner();
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let stream = within_time_limit(handshake.connect(stream, host)).await.inspect_err(|error| {
                let reason = error.to_string();
                if log_limiter.allows(&(peer, reason.clone())) {
                    warn!(%peer, host, reason, "handshake with a peer failed: it receives no calls");
                }
            })?;
            Ok(TokioIo::new(stream))
        })
    }
}
