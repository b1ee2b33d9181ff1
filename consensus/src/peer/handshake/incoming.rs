//! Accepts connections of peers, and performs their handshakes side by side.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use proto::limits::{ACCEPT_RETRY_DELAY, PEER_HANDSHAKES_MAX};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::transport::server::Connected;
use tracing::warn;

use super::{AcceptedPeer, HostNames, PeerHandshake, within_time_limit};
use crate::runtime::log_limiter::LogLimiter;

/// Passes on each connection whose handshake succeeds, until the receiver is gone.
pub(crate) async fn accept_all(
    listener: TcpListener,
    handshake: Option<Arc<dyn PeerHandshake>>,
    accepted: mpsc::Sender<io::Result<AcceptedPeer>>,
) {
    let (mut handshakes, mut by_age) = (JoinSet::new(), VecDeque::new());
    let log_limiter = LogLimiter::default();
    loop {
        let connection = tokio::select! {
            connection = listener.accept() => connection,
            Some(_) = handshakes.join_next() => continue,
            () = accepted.closed() => return,
        };
        let Ok((stream, from)) =
            connection.inspect_err(|error| warn!(%error, "connection from a peer not accepted"))
        else {
            // A member that has run out of file descriptors would otherwise retry in a busy loop.
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        // It fails only for a connection that is closed already.
        let _ = stream.set_nodelay(true);
        let (handshake, accepted, log_limiter) = (handshake.clone(), accepted.clone(), log_limiter.clone());
        by_age.push_back(handshakes.spawn(async move {
            let peer = match handshake {
                Some(handshake) => within_time_limit(handshake.accept(stream)).await,
                None => Ok(AcceptedPeer { stream: Box::new(stream), names: None }),
            };
            let from = from.ip().to_canonical();
            match peer.map_err(|error| error.to_string()) {
                Ok(peer) => drop(accepted.send(Ok(peer)).await),
                Err(reason) if log_limiter.allows(&(from, reason.clone())) => {
                    warn!(%from, reason, "rejected a connection to the peer port");
                }
                Err(_) => {}
            }
        }));
        by_age.retain(|handshake| !handshake.is_finished());
        if by_age.len() > PEER_HANDSHAKES_MAX
            && let Some(oldest) = by_age.pop_front()
        {
            oldest.abort();
        }
    }
}

/// tonic adds the names to the extensions of each call.
impl Connected for AcceptedPeer {
    type ConnectInfo = Option<Arc<dyn HostNames>>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.names.clone()
    }
}

impl AsyncRead for AcceptedPeer {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for AcceptedPeer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
