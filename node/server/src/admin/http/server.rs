//! Accepts HTTP and HTTPS connections, and answers one request on each.
//!
//! One port serves both protocols, and the first byte tells them apart. Each connection occupies a
//! [`Slot`], of which there is a limited number. The slot records the [`Stage`] of the connection,
//! which determines its time limit: for the request to arrive, for an answer, or for a backup.
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use node_config::ListenAddress;
use node_security::tls::{ReloadingTls, starts_with_tls, subject};
use proto::limits::{
    ACCEPT_RETRY_DELAY, ADMIN_BUFFER_BYTES_MAX, ADMIN_HEAD_TIMEOUT, ADMIN_REQUEST_TIMEOUT, BACKUP_TIMEOUT,
    LISTEN_BACKLOG,
};
use runtime::log_limiter::LogLimiter;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::slots::{Slot, Slots, Stage};
use crate::admin::credentials::Caller;

const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// A listening socket with its HTTP routes.
pub(crate) struct HttpServer {
    listener: runtime::socket::ListeningSockets,
    routes: Router,
    tls: Option<Arc<ReloadingTls>>,
}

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
        let listener = runtime::socket::listen((listen.host.as_str(), listen.port), LISTEN_BACKLOG).await?;
        // This builds the handlers now, and not for each request.
        Ok(Self { listener, routes: routes.with_state(()), tls })
    }

    /// The bound addresses.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.listener.local_addrs()
    }

    /// Accepts connections until `shutdown` is cancelled, and spawns a task in `tasks` for each.
    pub(crate) async fn accept(mut self, tasks: TaskTracker, shutdown: CancellationToken) {
        let mut slots = Slots::new();
        let accept_log = LogLimiter::default();
        let handshake_log = LogLimiter::default();

        loop {
            let accepted = async {
                let (stream, peer) = self.listener.accept().await?;
                io::Result::Ok((stream, peer.ip().to_canonical(), slots.take(&shutdown).await))
            };
            let (stream, from, (slot, permit)) = match shutdown.run_until_cancelled(accepted).await {
                None => return,
                Some(Ok(accepted)) => accepted,
                Some(Err(error)) => {
                    // Usually the process has run out of file descriptors. Wait for connections to
                    // close.
                    if accept_log.allows(&()) {
                        tracing::warn!(%error, "cannot accept an AdminServer connection");
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };

            let routes = self.routes.clone();
            let tls = self.tls.clone();
            let handshake_log = handshake_log.clone();
            tasks.spawn(slot.closed.clone().run_until_cancelled_owned(async move {
                let _permit = permit;
                let _close_on_exit = slot.closed.clone().drop_guard();
                let started = Instant::now();
                match timeout_at(started + ADMIN_HEAD_TIMEOUT, handshake(stream, from, tls)).await {
                    Ok(Ok((stream, caller))) => serve(stream, caller, routes, slot, started).await,
                    Ok(Err(error)) if handshake_log.allows(&from) => {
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
    let own_address = stream.local_addr()?.ip().to_canonical();
    let is_local = LOCALHOST.contains(&own_address);
    // Debian maps the host's own name to 127.0.1.1.
    let is_loopback_pair = own_address.is_loopback() && LOCALHOST.contains(&address);
    let is_on_own_host = is_local || own_address == address || is_loopback_pair;

    let caller = Caller { address, is_local, is_on_own_host, uses_tls: false, subject: None };
    match tls {
        Some(tls) if starts_with_tls(&stream).await? => {
            let stream = tls.acceptor().accept(stream).await?;
            let subject = stream.get_ref().1.peer_certificates().and_then(|chain| subject(chain.first()?));
            Ok((Either::Right(stream), Caller { uses_tls: true, subject, ..caller }))
        }
        _ => Ok((Either::Left(stream), caller)),
    }
}

/// Answers one request. There is no keep-alive, so the connection's time limit also bounds how long
/// an answer stays in memory when the client reads slowly.
async fn serve(stream: HttpStream, caller: Caller, routes: Router, slot: Slot, started: Instant) {
    // A layer would be simpler, but adding one copies every route.
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(|mut request: Request<Incoming>| {
        slot.enter(Stage::Answering);
        request.extensions_mut().insert(caller.clone());
        request.extensions_mut().insert(slot.clone());
        routes.call(request)
    });

    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(ADMIN_BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);

    // All limits count from the start of the connection. When one expires, the connection continues
    // only if it has reached a later stage.
    let limits = [
        (Stage::Waiting, ADMIN_HEAD_TIMEOUT),
        (Stage::Answering, ADMIN_REQUEST_TIMEOUT),
        (Stage::Backup, BACKUP_TIMEOUT),
    ];
    for (stage, limit) in limits {
        match timeout_at(started + limit, connection.as_mut()).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => return tracing::debug!(%error, "AdminServer connection failed"),
            Err(_) if slot.stage() > stage => {}
            Err(_) => return tracing::debug!("AdminServer connection timed out"),
        }
    }
}
