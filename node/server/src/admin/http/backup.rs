//! Sends backups, and records when one was saved.
//!
//! The metrics show the age of the last saved backup, but a backup that was sent may still fail to
//! reach the receiver's disk. So `corral backup` makes two requests: it downloads with
//! `saved=later`, and then confirms with `saved=true`.
use std::net::IpAddr;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{HeaderName, header};
use axum::response::{IntoResponse, Response};
use consensus::{BackupError, StaleBackup};
use serde_json::json;

use super::response::json_response;
use super::slots::{Slot, Stage};
use crate::admin::{AdminState, commands};

/// Tells the receiver whether this member expects a confirmation.
const SAVED: HeaderName = HeaderName::from_static("corral_saved");

/// What the caller of the command `snapshot` wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackupStep {
    /// A backup that counts as saved once it is sent. Tools written for ZooKeeper request this.
    Download,
    /// A backup that counts as saved only after the caller confirms it.
    DownloadThenConfirm,
    /// The confirmation that the caller has saved its download. No backup is sent.
    Confirm,
}

/// A request for the `snapshot` command from an authorized caller.
pub(super) struct BackupRequest {
    /// The name of the command in the answer.
    pub(super) name: &'static str,
    /// Whether the data is wanted, or only the headers.
    pub(super) streaming: bool,
    /// Whether a member without a leader may send its possibly stale state.
    pub(super) leaderless: StaleBackup,
    pub(super) step: BackupStep,
    /// The caller's address and user name, for the log.
    pub(super) from: IpAddr,
    pub(super) user: Option<String>,
}

/// Answers a download or a confirmation.
pub(super) async fn answer(context: &AdminState, request: BackupRequest, slot: &Slot) -> Response {
    match request.step {
        BackupStep::Download | BackupStep::DownloadThenConfirm => send(context, request, slot).await,
        BackupStep::Confirm => {
            context.backup_age.reset();
            success(request.name)
        }
    }
}

async fn send(context: &AdminState, request: BackupRequest, slot: &Slot) -> Response {
    let BackupRequest { name, streaming, leaderless, step, from, user } = request;
    let permit = context.backup_permits.clone().try_acquire_owned();
    if permit.is_err() || !allows_backup(context) {
        return json_response(429, commands::failure(name, "Rate limited"));
    }

    // Reading and sending the whole state may take longer than the limit for other requests.
    slot.enter(Stage::Backup);
    let backup = match context.consensus.backup(leaderless).await {
        Ok(backup) => backup,
        Err(error) => return failure(name, &error),
    };

    let zxid = backup.zxid();
    let bytes = backup.bytes();
    let stale = backup.is_stale();
    let user = user.as_deref().unwrap_or("the holder of the token");
    tracing::info!(%from, user, %zxid, bytes, streaming, stale, "sending a backup");
    let zookeeper_headers = [("last_zxid", zxid.to_string()), ("snapshot_size", bytes.to_string())];
    if !streaming {
        return (zookeeper_headers, success(name)).into_response();
    }

    let will_confirm = step == BackupStep::DownloadThenConfirm;
    let content_headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
        (SAVED, if will_confirm { "later" } else { "true" }.to_owned()),
    ];

    let mut chunks = backup.stream();
    let mut unsent_bytes = bytes;
    let backup_age = context.backup_age.clone();
    let body = futures_util::stream::poll_fn(move |cx| {
        // The stream owns the permit, so that the permit lasts as long as the transfer.
        let _until_sent = &permit;
        chunks.poll_recv(cx).map_ok(|chunk| {
            unsent_bytes = unsent_bytes.saturating_sub(chunk.len() as u64);
            if unsent_bytes == 0 && !will_confirm && !stale {
                backup_age.reset();
            }
            chunk
        })
    });
    (zookeeper_headers, content_headers, Body::from_stream(body)).into_response()
}

fn success(name: &str) -> Response {
    json_response(200, commands::success(name, json!({})))
}

fn failure(name: &str, error: &BackupError) -> Response {
    match error {
        BackupError::NoLeader => {
            tracing::warn!(reason = %error, "backup request rejected");
            let text = format!("{error}; use `--stale` or `stale=true` to accept what this member has");
            json_response(503, commands::failure(name, &text))
        }
        BackupError::Fault(fault) => {
            tracing::error!(%fault, "backup failed");
            json_response(500, commands::failure(name, &fault.to_string()))
        }
    }
}

/// Returns whether the rate limit allows a backup now, and if so counts this one against it.
fn allows_backup(context: &AdminState) -> bool {
    let interval = context.config.admin.as_ref().map_or(Duration::ZERO, |admin| admin.backup_interval);
    let mut last = context.last_backup.lock();
    let is_allowed = last.is_none_or(|last| last.elapsed() >= interval);
    if is_allowed {
        *last = Some(Instant::now());
    }
    is_allowed
}
