//! Accepts HTTP and HTTPS connections, and answers one request on each.
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use axum::{Extension, Router};
use consensus::LogLimiter;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use proto::limits::{
    ACCEPT_RETRY_DELAY, ADMIN_CONNECTIONS_MAX, ADMIN_REQUEST_TIMEOUT, BACKUP_TIMEOUT, LISTEN_BACKLOG,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admin::credentials::Caller;
use crate::config::ListenAddress;
use crate::tls::{ReloadingTls, starts_with_tls, subject};

const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// A listening socket with its HTTP routes.
pub(crate) struct HttpServer {
    listener: TcpListener,
    routes: Router,
    tls: Option<Arc<ReloadingTls>>,
}

/// Whether a request may take as long as a backup. The handler sets it.
#[derive(Clone, Debug, Default)]
pub(super) struct LongRequest(pub(super) Arc<AtomicBool>);

type HttpStream = Either<TcpStream, TlsStream<TcpStream>>;

impl HttpServer {
    /// Binds the address. Connections are not accepted yet.
    ///
    /// # Errors
    /// Errors of name resolution and of the socket.
    pub(crate) async fn bind(
        listen: &ListenAddress,
        routes: Router,
        tls: Option<Arc<ReloadingTls>>,
    ) -> io::Result<Self> {
        let listener = consensus::listen((listen.host.as_str(), listen.port), LISTEN_BACKLOG).await?;
        Ok(Self { listener, routes, tls })
    }

    /// The local address.
    ///
    /// # Errors
    /// Errors of the socket.
    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts connections until `shutdown` is cancelled. Each runs in its own task in `tasks`.
    pub(crate) async fn accept(self, tasks: TaskTracker, shutdown: CancellationToken) {
        let permits = Arc::new(Semaphore::new(ADMIN_CONNECTIONS_MAX));
        let log_limiter = LogLimiter::default();
        loop {
            let accepted = async {
                let permit = permits.clone().acquire_owned().await;
                (permit, self.listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                accepted = accepted => accepted,
                () = shutdown.cancelled() => return,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Usually the process has no free file descriptor. Closed connections release
                    // some.
                    tracing::warn!(%error, "cannot accept an AdminServer connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            let (routes, tls, log_limiter) = (self.routes.clone(), self.tls.clone(), log_limiter.clone());
            tasks.spawn(shutdown.clone().run_until_cancelled_owned(async move {
                let (_permit, from) = (permit, peer.ip().to_canonical());
                match timeout(ADMIN_REQUEST_TIMEOUT, handshake(stream, from, tls)).await {
                    Ok(Ok((stream, caller))) => serve(stream, caller, routes).await,
                    Ok(Err(error)) if log_limiter.allows(&from) => {
                        tracing::warn!(%from, %error, "TLS handshake at the AdminServer failed");
                    }
                    _ => {}
                }
            }));
        }
    }
}

/// Performs the TLS handshake if the caller begins one.
async fn handshake(
    stream: TcpStream,
    address: IpAddr,
    tls: Option<Arc<ReloadingTls>>,
) -> io::Result<(HttpStream, Caller)> {
    let is_local = stream.local_addr().is_ok_and(|own| LOCALHOST.contains(&own.ip().to_canonical()));
    let caller = Caller { address, is_local, uses_tls: false, subject: None };
    match tls {
        Some(tls) if starts_with_tls(&stream).await? => {
            let stream = tls.acceptor().accept(stream).await?;
            let subject = stream.get_ref().1.peer_certificates().and_then(|chain| subject(chain.first()?));
            Ok((Either::Right(stream), Caller { uses_tls: true, subject, ..caller }))
        }
        _ => Ok((Either::Left(stream), caller)),
    }
}

/// Answers one request. Each connection has only one, so the connection's time limit also bounds
/// how long an answer stays in memory when the client reads slowly.
async fn serve(stream: HttpStream, caller: Caller, routes: Router) {
    let long_request = LongRequest::default();
    let service =
        TowerToHyperService::new(routes.layer(Extension(caller)).layer(Extension(long_request.clone())));
    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let mut served = timeout(ADMIN_REQUEST_TIMEOUT, connection.as_mut()).await;
    if served.is_err() && long_request.0.load(Relaxed) {
        served = timeout(BACKUP_TIMEOUT, connection).await;
    }
    match served {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "AdminServer connection failed"),
        Err(_) => tracing::debug!("AdminServer connection timed out"),
    }
}
