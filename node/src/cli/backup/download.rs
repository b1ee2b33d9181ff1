//! Downloads one backup from an AdminServer and verifies it.
//!
//! 1. [`request`] asks one member after the other, and waits out an election.
//! 2. [`receive`] writes the backup to a temporary file.
//! 3. The file is verified, and then renamed ([`save`]) or copied to standard output ([`stream`]).
//! 4. [`confirm`] tells the member that the backup is safe, so that its metrics count it. A *stale*
//!    backup, which a member without a leader has sent, is not confirmed.
use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use indicatif::{ProgressBar, ProgressStyle};
use node_server::admin::RefusalReason;
use proto::limits::BACKUP_TIMEOUT;
use storage::offline::{self, BackupDescription};
use tokio::time::{sleep, timeout};

use super::BackupOptions;
use crate::cli::admin_client::{LOGIN_ADVICE, authorization, get, read_json};
use crate::cli::admin_discovery::first_admin_server;
use crate::cli::output::print_error;
use crate::cli::scratch::{path_of, scratch_file};

/// How long to wait for a leader. An election takes less, even between distant members.
const ELECTION_WAIT: Duration = Duration::from_secs(10);

/// How long to wait out a member's rate limit, which is 300 ms by default.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Downloads a backup to `staging_file`, verifies it, and renames it to `file`. A file with the
/// final name is therefore always a complete backup.
pub(super) async fn save(
    options: &BackupOptions,
    staging_file: &Path,
    file: &Path,
) -> anyhow::Result<BackupDescription> {
    anyhow::ensure!(!file.is_dir(), "{} is a directory: name a file in it, or add --keep", file.display());
    anyhow::ensure!(!file.exists(), "{} already exists", file.display());

    let create = || {
        // Backups contain session passwords, and an existing file would keep its old mode. If the
        // removal fails, the creation reports it.
        let _ = fs::remove_file(staging_file);
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(staging_file)
    };

    let member = download(options, staging_file, create).await?;
    let backup = offline::check_backup(staging_file)?;
    runtime::durable::rename(staging_file, file)?;
    if !backup.stale {
        confirm(options, member).await;
    }
    Ok(backup)
}

/// Writes a backup to standard output, once it is verified.
pub(super) async fn stream(options: &BackupOptions) -> anyhow::Result<BackupDescription> {
    anyhow::ensure!(!io::stdout().is_terminal(), "a backup is binary: redirect the output, or name a file");

    let file = scratch_file().context("cannot create a temporary file: set TMPDIR")?;
    let member = download(options, Path::new("a temporary file in TMPDIR"), || file.try_clone()).await?;
    let path = path_of(&file);
    let backup = offline::check_backup(&path)?;

    // A closed pipe is a failure here, because the reader is missing part of the backup.
    io::copy(&mut File::open(path)?, &mut io::stdout())
        .and_then(|_| io::stdout().flush())
        .context("cannot write the backup")?;

    if !backup.stale {
        confirm(options, member).await;
    }
    Ok(backup)
}

/// Tells the member that sent the backup that it was saved, which resets the member's backup age.
/// `member` is `None` if the sender expects no confirmation.
async fn confirm(options: &BackupOptions, member: Option<String>) {
    let Some(address) = member else { return };
    let report = async {
        let path = format!("{}/snapshot?saved=true", options.url);
        read_json(
            get(&address, &path, &authorization(options.auth.as_deref(), options.server.as_deref())?).await?,
        )
        .await
    };
    if !matches!(timeout(ELECTION_WAIT, report).await, Ok(Ok(_))) {
        print_error(format_args!("the backup is saved, but the metrics of {address} do not count it"));
    }
}

/// Asks each member for a backup until one sends it, and retries while an election may be in
/// progress. Returns that member's address and its response.
async fn request(options: &BackupOptions) -> anyhow::Result<(String, Response<Incoming>)> {
    let authorization = authorization(options.auth.as_deref(), options.server.as_deref())?;
    let stale = if options.stale { "&stale=true" } else { "" };
    let path = format!("{}/snapshot?streaming=true&saved=later{stale}", options.url);
    let lacks_leader = AtomicBool::new(false);
    let ask = async |address: &str| {
        let response = get_within_rate_limit(address, &path, &authorization).await?;
        let status = response.status();
        let kind = response.headers().get(hyper::header::CONTENT_TYPE);
        if status == StatusCode::OK && kind.is_some_and(|kind| kind == BACKUP_CONTENT_TYPE) {
            return Ok(Ok((address.to_owned(), response)));
        }

        let (reason, why) = read_refusal(response).await?;
        // A member returns 503 if it lost its leader while preparing the backup.
        if status == StatusCode::SERVICE_UNAVAILABLE || reason == RefusalReason::NotServing {
            lacks_leader.store(true, Relaxed);
        }

        // An outer error moves on to the next member, which may have a leader. An inner error ends
        // the search, because a client error such as wrong credentials would only repeat.
        anyhow::ensure!(status.is_client_error(), why);
        let needs_login = reason == RefusalReason::LoginNeeded;
        let remedy = if needs_login { format!(". {LOGIN_ADVICE}") } else { String::new() };
        anyhow::Ok(Err(anyhow::anyhow!("{address} answered {status}: {why}{remedy}")))
    };

    // The wait for an election begins when a member first says that it has no leader.
    let mut deadline = None;
    loop {
        let answer = first_admin_server(options.server.as_deref(), &ask).await;
        let is_too_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if answer.is_ok() || !lacks_leader.swap(false, Relaxed) || is_too_late {
            return answer?;
        }
        if deadline.is_none() {
            print_error(format_args!("no leader is known; waiting up to {ELECTION_WAIT:?} for an election"));
            deadline = Some(Instant::now() + ELECTION_WAIT);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends the request, and retries for a while if it is rate-limited: the member has just begun
/// another backup, which may have failed.
async fn get_within_rate_limit(
    address: &str,
    path: &str,
    authorization: &str,
) -> anyhow::Result<Response<Incoming>> {
    let deadline = Instant::now() + RATE_LIMIT_WAIT;
    loop {
        let response = get(address, path, authorization).await?;
        if response.status() != StatusCode::TOO_MANY_REQUESTS || Instant::now() >= deadline {
            return Ok(response);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Downloads a backup into the file that `create` opens. Returns the sender's address if it expects
/// a confirmation.
async fn download(
    options: &BackupOptions,
    name: &Path,
    create: impl FnOnce() -> io::Result<File>,
) -> anyhow::Result<Option<String>> {
    let received = timeout(BACKUP_TIMEOUT, receive(options, name, create)).await;
    received.context("the member stopped sending").and_then(|result| result).context("no backup was saved")
}

async fn receive(
    options: &BackupOptions,
    staging_file: &Path,
    create: impl FnOnce() -> io::Result<File>,
) -> anyhow::Result<Option<String>> {
    let (address, response) = request(options).await?;
    let length = response.headers().get(hyper::header::CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
    let awaits_confirmation = response.headers().get("corral_saved").is_some_and(|value| value == "later");

    let mut body = response.into_body();
    let mut file = create().with_context(|| format!("cannot write {}", staging_file.display()))?;
    let bar = ProgressBar::new(length.unwrap_or_default()).with_style(progress_style());
    while let Some(frame) = body.frame().await {
        let frame =
            frame.with_context(|| format!("the transfer from {address} was interrupted: try again"))?;
        let Ok(data) = frame.into_data() else { continue };
        file.write_all(&data).with_context(|| format!("cannot write {}", staging_file.display()))?;
        bar.inc(data.len() as u64);
    }

    bar.finish_and_clear();
    file.sync_all().with_context(|| format!("cannot sync {}", staging_file.display()))?;
    Ok(awaits_confirmation.then_some(address))
}

/// Reads a response that is not a backup. Returns the reason, and the error text with advice.
async fn read_refusal(response: Response<Incoming>) -> anyhow::Result<(RefusalReason, String)> {
    let status = response.status();
    let (head, body) = response.into_parts();
    let body = body.collect().await?.to_bytes();
    let answer: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let Some(why) = answer["error"].as_str() else {
        return Ok((RefusalReason::Other, format!("{status}, but no backup")));
    };

    let reason = RefusalReason::of_response(status.as_u16(), &head.headers, why);
    let advice = match status {
        StatusCode::TOO_MANY_REQUESTS => ". Another backup has just begun there: try again",
        _ if reason == RefusalReason::NotServing => ". Name a member that has a leader, or add --stale",
        _ => "",
    };
    Ok((reason, format!("{why}{advice}")))
}

/// Content type of a backup.
const BACKUP_CONTENT_TYPE: &str = "application/octet-stream";

/// Style of the progress bar, which only a terminal shows.
fn progress_style() -> ProgressStyle {
    ProgressStyle::with_template("{wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}")
        .unwrap_or_else(|_| ProgressStyle::default_bar())
}
