//! Accepts connections on the peer port, and closes those that turn out not to be from a member.
//!
//! A connection is *pending* until its first call has passed the checks of name and ensemble. A
//! handshake is not enough, because the CA may have signed certificates for applications too.
//! Pending connections are limited in number and in time.

use std::collections::VecDeque;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use proto::limits::{ACCEPT_RETRY_DELAY, PEER_FIRST_CALL_TIMEOUT, PEER_PENDING_CONNECTIONS_MAX};
use runtime::log_limiter::LogLimiter;
use runtime::socket::HostNames;
use runtime::socket::ListeningSockets;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::server::Connected;
use tracing::warn;

use super::{AcceptedPeer, PeerHandshake, PeerStream, within_time_limit};

/// A connection that tonic serves.
pub(crate) struct IncomingPeer {
    stream: Box<dyn PeerStream>,
    caller: Caller,
    /// Receives a value when the connection is admitted. If the sender is dropped instead, the
    /// connection is closed.
    pending: Option<oneshot::Receiver<()>>,
}

/// The other side of a connection. tonic adds it to the extensions of each call.
#[derive(Clone)]
pub(crate) struct Caller {
    /// As in [`AcceptedPeer`].
    pub(super) names: Option<Arc<dyn HostNames>>,
    /// Notified when a call has passed all checks.
    pub(super) admitted: Arc<Notify>,
}

/// Passes on each connection whose handshake succeeds, until the receiver is gone.
pub(crate) async fn accept_all(
    mut listener: ListeningSockets,
    handshake: Option<Arc<dyn PeerHandshake>>,
    accepted: mpsc::Sender<io::Result<IncomingPeer>>,
) {
    let mut pending = JoinSet::new();
    let mut by_age = VecDeque::new();
    let accept_log = LogLimiter::default();
    let rejection_log = LogLimiter::default();

    loop {
        let connection = tokio::select! {
            connection = listener.accept() => connection,
            Some(_) = pending.join_next() => continue,
            () = accepted.closed() => return,
        };
        let (stream, from) = match connection {
            Ok((stream, from)) => (stream, from.ip().to_canonical()),
            Err(error) => {
                if accept_log.allows(&()) {
                    warn!(%error, "connection from a peer not accepted");
                }
                // A member that has run out of file descriptors would otherwise retry in a busy
                // loop.
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        // It fails only for a connection that is closed already.
        let _ = stream.set_nodelay(true);

        let handshake = handshake.clone();
        let accepted = accepted.clone();
        let rejection_log = rejection_log.clone();
        by_age.push_back(pending.spawn(async move {
            let peer = match handshake {
                Some(handshake) => within_time_limit(handshake.accept(stream)).await,
                None => Ok(AcceptedPeer { stream: Box::new(stream), names: None }),
            };

            // A member that stops, or a probe, closes its connection without any fault.
            let has_left =
                |error: &io::Error| matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe);
            if peer.as_ref().is_err_and(has_left) {
                return;
            }

            match peer.map_err(|error| error.to_string()) {
                Ok(peer) => serve_until_admitted(peer, &accepted).await,
                Err(reason) if rejection_log.allows(&(from, reason.clone())) => {
                    warn!(%from, reason, "rejected a connection to the peer port");
                }
                Err(_) => {}
            }
        }));

        by_age.retain(|task| !task.is_finished());
        if by_age.len() > PEER_PENDING_CONNECTIONS_MAX
            && let Some(oldest) = by_age.pop_front()
        {
            oldest.abort();
            // The connection closes when its tasks run, and must do so before the next one opens.
            tokio::task::yield_now().await;
        }
    }
}

/// Hands the connection to tonic. It is closed if this future ends or is dropped before the caller
/// is admitted.
async fn serve_until_admitted(peer: AcceptedPeer, accepted: &mpsc::Sender<io::Result<IncomingPeer>>) {
    let (mut admit, pending) = oneshot::channel();
    let admitted = Arc::new(Notify::new());
    let caller = Caller { names: peer.names, admitted: admitted.clone() };
    drop(accepted.send(Ok(IncomingPeer { stream: peer.stream, caller, pending: Some(pending) })).await);

    let is_admitted = tokio::select! {
        called = timeout(PEER_FIRST_CALL_TIMEOUT, admitted.notified()) => called.is_ok(),
        () = admit.closed() => false,
    };
    if is_admitted {
        // It fails only for a connection that is closed already.
        let _ = admit.send(());
    }
}

impl IncomingPeer {
    /// The stream, unless the connection must be closed. The task is woken when that happens.
    fn stream(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Box<dyn PeerStream>>> {
        if let Some(pending) = &mut self.pending {
            if pending.is_terminated() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            if let Poll::Ready(admitted) = Pin::new(pending).poll(cx) {
                admitted.map_err(|_| io::ErrorKind::TimedOut)?;
                self.pending = None;
            }
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl Connected for IncomingPeer {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for IncomingPeer {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for IncomingPeer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_shutdown(cx)
    }
}
