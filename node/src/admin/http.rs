//! Serves the AdminServer and the metrics over HTTP.
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{Path, RawQuery, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use consensus::{BackupError, StaleBackup};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use proto::limits::{
    ACCEPT_RETRY_DELAY, ADMIN_CONNECTIONS_MAX, ADMIN_REQUEST_TIMEOUT, BACKUP_TIMEOUT, LISTEN_BACKLOG,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::commands::{self, CommandAnswer, CommandRequest};
use super::credentials::check_credentials;
use super::dump::SessionDump;
use super::prometheus;
use super::report::Report;
use super::streamed_listing::{StreamedListing, stream_listing};
use super::watch_listing::{Chunks, WatchListing};
use crate::config::{AdminConfig, ListenAddress};
use crate::context::ServerContext;

/// A listening socket with its HTTP routes.
pub(crate) struct HttpServer {
    listener: TcpListener,
    routes: Router,
}

/// The client address of a connection.
#[derive(Clone, Copy, Debug)]
struct ClientIp(IpAddr);

const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// Whether the caller has connected to `localhost`. Its own address says less: a service mesh
/// forwards the requests of other hosts from a loopback address.
#[derive(Clone, Copy, Debug)]
struct IsLocal(bool);

/// Whether a request may take as long as a backup. The handler sets it.
#[derive(Clone, Debug, Default)]
struct LongRequest(Arc<AtomicBool>);

/// The routes of the AdminServer: commands below `commands_url`, and the metrics.
pub(crate) fn admin_routes(context: Arc<ServerContext>, config: &AdminConfig) -> Router {
    let commands_url = &config.commands_url;
    let links = commands::links(commands_url);
    let index = get(async move || Html(links));
    Router::new()
        .route(commands_url, index.clone())
        .route(&format!("{commands_url}/"), index)
        .route(&format!("{commands_url}/{{*name}}"), get(command).post(command))
        .with_state(context.clone())
        .merge(metrics_routes(context))
        .layer(middleware::from_fn_with_state(Arc::new(config.clone()), restrict_other_hosts))
        .layer(middleware::from_fn(reject_trace))
}

/// The route of the metrics.
pub(crate) fn metrics_routes(context: Arc<ServerContext>) -> Router {
    Router::new().route("/metrics", get(metrics)).with_state(context)
}

/// Rejects TRACE before all other checks, as ZooKeeper does.
async fn reject_trace(request: Request, next: Next) -> Response {
    if request.method() == Method::TRACE {
        return StatusCode::FORBIDDEN.into_response();
    }
    next.run(request).await
}

/// Answers only the probes of other hosts, unless the operator has configured an address. The other
/// commands reveal data, and need no login.
async fn restrict_other_hosts(
    State(config): State<Arc<AdminConfig>>,
    Extension(IsLocal(is_local)): Extension<IsLocal>,
    request: Request,
    next: Next,
) -> Response {
    let is_probe = request.uri().path().strip_prefix(&config.commands_url) == Some("/ruok");
    if is_local || is_probe || config.serves_other_hosts {
        return next.run(request).await;
    }
    (StatusCode::FORBIDDEN, "other hosts may only use `ruok`, unless `admin.serverAddress` is set\n")
        .into_response()
}

async fn command(
    State(context): State<Arc<ServerContext>>,
    Extension(ClientIp(peer)): Extension<ClientIp>,
    Extension(long_request): Extension<LongRequest>,
    Path(name): Path<String>,
    RawQuery(arguments): RawQuery,
    method: Method,
    headers: HeaderMap,
) -> Response {
    let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let parameters = CommandRequest {
        is_post: method == Method::POST,
        streaming: arguments.as_deref().and_then(|text| query_parameter(text, "streaming")),
        stale: arguments.as_deref().and_then(|text| query_parameter(text, "stale")),
        trace_mask: arguments.as_deref().and_then(|text| query_parameter(text, "traceMask")),
        credentials: check_credentials(&context, authorization, peer),
    };
    let answer = commands::answer(&name, parameters, &Report::collect(&context));
    let (status, body) = match answer {
        CommandAnswer::Json(status, text) => (status, Body::from(text)),
        CommandAnswer::Action(action, text) => {
            action.perform(&context);
            (200, Body::from(text))
        }
        CommandAnswer::Watching(name, form) => (
            200,
            streamed_body(
                stream_listing(context, move |context| WatchListing::of_replica(context).json(name, form))
                    .await,
            ),
        ),
        CommandAnswer::Dump(name) => {
            let dump = move |context: &ServerContext| -> Chunks {
                Box::new(std::iter::once(commands::success(name, SessionDump::collect(context).json())))
            };
            (200, streamed_body(stream_listing(context, dump).await))
        }
        CommandAnswer::Digest(name) => {
            // One comparison at a time, because each makes all members read their whole state.
            let _permit = context.digest_permit.acquire().await;
            (200, Body::from(commands::digests(name, context.consensus.compare().await)))
        }
        CommandAnswer::FeatureLevels(name, raise) => {
            let consensus = &context.consensus;
            let reply =
                if raise { consensus.raise_feature_level().await } else { consensus.feature_levels().await };
            (200, Body::from(commands::feature_levels(name, reply)))
        }
        CommandAnswer::Snapshot(name, streaming, leaderless) => {
            return snapshot(&context, name, streaming, leaderless, &long_request).await;
        }
        CommandAnswer::MethodNotAllowed => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Answers with a backup or only its headers, which are ZooKeeper's.
async fn snapshot(
    context: &ServerContext,
    name: &'static str,
    streaming: bool,
    leaderless: StaleBackup,
    long_request: &LongRequest,
) -> Response {
    let json =
        |status: StatusCode, text: String| (status, [(header::CONTENT_TYPE, "application/json")], text);
    if !allows_backup(context) {
        let text = commands::failure(name, "Rate limited");
        return json(StatusCode::TOO_MANY_REQUESTS, text).into_response();
    }
    // Reading and sending the whole state may take longer than the limit for other requests.
    long_request.0.store(true, Relaxed);
    let backup = match context.consensus.backup(leaderless).await {
        Ok(backup) => backup,
        Err(why @ BackupError::NoLeader) => {
            tracing::warn!(reason = %why, "backup request rejected");
            let text = commands::failure(
                name,
                &format!("{why}; use `--stale` or `stale=true` to accept what this member has"),
            );
            return json(StatusCode::SERVICE_UNAVAILABLE, text).into_response();
        }
        Err(BackupError::Fault(fault)) => {
            tracing::error!(%fault, "backup failed");
            let text = commands::failure(name, &fault.to_string());
            return json(StatusCode::INTERNAL_SERVER_ERROR, text).into_response();
        }
    };
    let (zxid, bytes, stale) = (backup.zxid(), backup.bytes(), backup.is_stale());
    tracing::info!(%zxid, bytes, streaming, stale, "sending a backup");
    let headers = [("last_zxid", zxid.to_string()), ("snapshot_size", bytes.to_string())];
    if !streaming {
        return (headers, json(StatusCode::OK, commands::success(name, serde_json::json!({}))))
            .into_response();
    }
    let kind = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
    ];
    let mut chunks = backup.stream();
    let chunks = futures_util::stream::poll_fn(move |cx| chunks.poll_recv(cx));
    (headers, kind, Body::from_stream(chunks)).into_response()
}

/// Returns whether the rate limit allows a backup now. If so, the backup counts as requested.
fn allows_backup(context: &ServerContext) -> bool {
    let interval = context.config.admin.as_ref().map_or(Duration::ZERO, |admin| admin.backup_interval);
    let mut last = context.last_backup.lock();
    let is_allowed = last.is_none_or(|last| last.elapsed() >= interval);
    if is_allowed {
        *last = Some(Instant::now());
    }
    is_allowed
}

/// A query parameter. Nothing is decoded, because all values are numbers or plain words.
fn query_parameter<'a>(arguments: &'a str, name: &str) -> Option<&'a str> {
    arguments.split('&').find_map(|argument| argument.strip_prefix(name)?.strip_prefix('='))
}

fn streamed_body(listing: StreamedListing) -> Body {
    Body::from_stream(futures_util::stream::iter(listing.map(Ok::<_, Infallible>)))
}

async fn metrics(State(context): State<Arc<ServerContext>>) -> Response {
    let report = Report::collect(&context);
    let text = prometheus::metrics(&report);
    ([(header::CONTENT_TYPE, prometheus::content_type(&report))], text).into_response()
}

impl HttpServer {
    /// Binds the address. Connections are not accepted yet.
    ///
    /// # Errors
    /// Errors of name resolution and of the socket.
    pub(crate) async fn bind(listen: &ListenAddress, routes: Router) -> io::Result<Self> {
        let listener = consensus::listen((listen.host.as_str(), listen.port), LISTEN_BACKLOG).await?;
        Ok(Self { listener, routes })
    }

    /// The local address.
    ///
    /// # Errors
    /// Errors of the socket.
    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts connections until `ending` is cancelled. Each runs in its own task in `tasks`.
    pub(crate) async fn accept(self, tasks: TaskTracker, ending: CancellationToken) {
        let permits = Arc::new(Semaphore::new(ADMIN_CONNECTIONS_MAX));
        loop {
            let accepted = async {
                let permit = permits.clone().acquire_owned().await;
                (permit, self.listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                accepted = accepted => accepted,
                () = ending.cancelled() => return,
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
            let peer = ClientIp(peer.ip().to_canonical());
            let is_local = stream.local_addr().is_ok_and(|own| LOCALHOST.contains(&own.ip().to_canonical()));
            let long_request = LongRequest::default();
            let routes = self
                .routes
                .clone()
                .layer(Extension(peer))
                .layer(Extension(IsLocal(is_local)))
                .layer(Extension(long_request.clone()));
            let ending = ending.clone();
            tasks.spawn(async move {
                let _place = permit;
                tokio::select! {
                    () = serve(stream, routes, &long_request) => {}
                    () = ending.cancelled() => {}
                }
            });
        }
    }
}

/// Answers one request. Each connection has only one, so the connection's time limit also bounds
/// how long an answer stays in memory when the client reads slowly.
async fn serve(stream: TcpStream, routes: Router, long_request: &LongRequest) {
    let service = TowerToHyperService::new(routes);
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
