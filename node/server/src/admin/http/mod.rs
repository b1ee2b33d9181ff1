//! Routes the HTTP requests of the AdminServer and of the metrics.
mod access;
mod browsers;
mod console;
mod server;
mod slots;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{Path, RawQuery, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use consensus::{BackupError, StaleBackup};
use node_config::AdminConfig;
pub(crate) use server::HttpServer;
use slots::{Slot, Stage};

use super::commands::{self, CommandAnswer, CommandRequest};
use super::credentials::{Caller, check_credentials, claimed_user};
use super::dump::SessionDump;
use super::report::Report;
use super::streamed_listing::{StreamedListing, stream_listing};
use super::watch_listing::{Chunks, WatchListing};
use super::{maintenance, prometheus};
use crate::admin::AdminState;
use crate::admin::ServerIdentity;

/// The routes of the AdminServer: commands below `commands_url`, the metrics, and the console.
pub(crate) fn admin_routes(context: Arc<AdminState>, config: &AdminConfig) -> Router {
    let console = console::Console::new(context.clone());
    let commands_url = &config.commands_url;
    let links = commands::links(commands_url);
    let index = get(async move || Html(links));
    Router::new()
        .route(commands_url, index.clone())
        .route(&format!("{commands_url}/"), index)
        .route(&format!("{commands_url}/{{*name}}"), get(command).post(command))
        .with_state(context.clone())
        .merge(metrics_routes(context.clone()))
        .layer(middleware::from_fn_with_state(context.clone(), access::restrict))
        // As the fallback, so that no `admin.commandURL` can collide with its routes.
        .fallback(move |request: Request| console.serve(request))
        .layer(middleware::from_fn(answer_by_method))
        .layer(middleware::map_response(browsers::add_protective_headers))
        .layer(middleware::map_response_with_state(context, add_identity))
}

async fn add_identity(State(context): State<Arc<AdminState>>, mut response: Response) -> Response {
    let identity = ServerIdentity::of(&context.config, &context.consensus.status().borrow());
    if let Ok(value) = identity.to_string().try_into() {
        response.headers_mut().insert(ServerIdentity::HEADER, value);
    }
    response
}

/// The route of the metrics.
pub(crate) fn metrics_routes(context: Arc<AdminState>) -> Router {
    Router::new().route("/metrics", get(metrics).options(async || allowed_methods())).with_state(context)
}

/// Answers TRACE and OPTIONS before all other checks, as ZooKeeper does. HAProxy's health check
/// sends OPTIONS by default.
async fn answer_by_method(request: Request, next: Next) -> Response {
    match *request.method() {
        Method::TRACE => StatusCode::FORBIDDEN.into_response(),
        Method::OPTIONS => allowed_methods(),
        _ => next.run(request).await,
    }
}

fn allowed_methods() -> Response {
    [(header::ALLOW, "GET, HEAD, POST, OPTIONS")].into_response()
}

async fn command(
    State(context): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Extension(slot): Extension<Slot>,
    Path(name): Path<String>,
    RawQuery(arguments): RawQuery,
    method: Method,
    headers: HeaderMap,
) -> Response {
    let parameters = CommandRequest {
        is_post: method == Method::POST,
        streaming: arguments.as_deref().and_then(|text| query_parameter(text, "streaming")),
        stale: arguments.as_deref().and_then(|text| query_parameter(text, "stale")),
        trace_mask: arguments.as_deref().and_then(|text| query_parameter(text, "traceMask")),
        credentials: check_credentials(&context, &headers, &caller),
    };
    let answer = commands::answer(&name, parameters, &Report::collect(&context));
    let (status, body) = match answer {
        CommandAnswer::Json(status, text) => (status, Body::from(text)),
        CommandAnswer::Action(action, text) => {
            action.perform(&context);
            (200, Body::from(text))
        }
        CommandAnswer::Watching(name, format) => (
            200,
            streamed_body(
                stream_listing(context, move |context| WatchListing::of_replica(context).json(name, format))
                    .await,
            ),
        ),
        CommandAnswer::Dump(name) => {
            let dump = move |context: &AdminState| -> Chunks {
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
            let caller = (caller.address, claimed_user(&headers, &caller));
            let saved = arguments.as_deref().and_then(|text| query_parameter(text, "saved"));
            if saved != Some("true") {
                return snapshot(
                    &context,
                    name,
                    streaming,
                    leaderless,
                    saved == Some("later"),
                    caller,
                    &slot,
                )
                .await;
            }
            context.backup_age.reset();
            (200, Body::from(commands::success(name, serde_json::json!({}))))
        }
        CommandAnswer::Maintenance(name, task) => {
            let query = arguments.as_deref().unwrap_or_default();
            match maintenance::perform(context, task, query, &headers, &caller).await {
                Ok(body) => (200, Body::from(commands::success(name, body))),
                Err(rejection) => (rejection.status, Body::from(commands::failure(name, &rejection.text))),
            }
        }
        CommandAnswer::MethodNotAllowed => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Answers with a backup or only its headers, which are ZooKeeper's. A backup counts as saved when
/// it is sent, unless its receiver will confirm that.
async fn snapshot(
    context: &AdminState,
    name: &'static str,
    streaming: bool,
    leaderless: StaleBackup,
    will_confirm: bool,
    (from, user): (IpAddr, Option<String>),
    slot: &Slot,
) -> Response {
    let json =
        |status: StatusCode, text: String| (status, [(header::CONTENT_TYPE, "application/json")], text);
    let permit = context.backup_permits.clone().try_acquire_owned();
    if permit.is_err() || !allows_backup(context) {
        let text = commands::failure(name, "Rate limited");
        return json(StatusCode::TOO_MANY_REQUESTS, text).into_response();
    }
    // Reading and sending the whole state may take longer than the limit for other requests.
    slot.enter(Stage::Backup);
    let backup = match context.consensus.backup(leaderless).await {
        Ok(backup) => backup,
        Err(error @ BackupError::NoLeader) => {
            tracing::warn!(reason = %error, "backup request rejected");
            let text = commands::failure(
                name,
                &format!("{error}; use `--stale` or `stale=true` to accept what this member has"),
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
    tracing::info!(%from, user, %zxid, bytes, streaming, stale, "sending a backup");
    let headers = [("last_zxid", zxid.to_string()), ("snapshot_size", bytes.to_string())];
    if !streaming {
        return (headers, json(StatusCode::OK, commands::success(name, serde_json::json!({}))))
            .into_response();
    }
    let content_headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
        (
            header::HeaderName::from_static("corral_saved"),
            if will_confirm { "later" } else { "true" }.to_owned(),
        ),
    ];
    let (mut chunks, mut left, age) = (backup.stream(), bytes, context.backup_age.clone());
    let chunks = futures_util::stream::poll_fn(move |cx| {
        let _until_sent = &permit;
        chunks.poll_recv(cx).map_ok(|chunk| {
            left = left.saturating_sub(chunk.len() as u64);
            if left == 0 && !will_confirm && !stale {
                age.reset();
            }
            chunk
        })
    });
    (headers, content_headers, Body::from_stream(chunks)).into_response()
}

/// Returns whether the rate limit allows a backup now. If so, the backup counts as requested.
fn allows_backup(context: &AdminState) -> bool {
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

async fn metrics(State(context): State<Arc<AdminState>>) -> Response {
    let report = Report::collect(&context);
    let text = prometheus::metrics(&report);
    ([(header::CONTENT_TYPE, prometheus::content_type(&report))], text).into_response()
}
