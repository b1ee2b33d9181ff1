//! Saves backups into a directory, once or at an interval.
#![expect(clippy::disallowed_methods, reason = "commands never run in simulated time")]
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use storage::offline::ensemble_of_backup;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::description::print_backup;
use super::directory::{BackupDirectory, surplus};
use super::{BackupOptions, download};
use crate::cli::output::{print, print_error};

/// The longest wait before a failed backup is retried.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Parses the value of `--every`. It must be at least a second, the resolution of the backups' file
/// names.
pub(super) fn parse_interval(text: &str) -> Result<Duration, &'static str> {
    let interval = humantime::parse_duration(text).ok().filter(|interval| interval.as_secs() > 0);
    interval.ok_or("must be a time of at least one second, such as `15m`, `1h` or `1d`")
}

/// Saves backups until SIGTERM or SIGINT. A failed one is reported and tried again.
pub(super) async fn repeat(options: &BackupOptions, interval: Duration) -> anyhow::Result<()> {
    // PID 1 of a container ignores the signals that it does not handle.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    // Continue the schedule, or frequent restarts would replace all backups with identical ones.
    let mut delay = BackupDirectory::lock(&options.path)?.time_until_due(interval, SystemTime::now())?;
    if !delay.is_zero() {
        print(format_args!("the next backup is due in {} s", delay.as_secs()));
    }

    loop {
        let next = async {
            sleep(delay).await;
            let start = Instant::now();
            save_and_prune(options).await.map(|()| interval.saturating_sub(start.elapsed()))
        };
        delay = tokio::select! {
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
            saved = next => saved.unwrap_or_else(|error| {
                let retry = interval.min(RETRY_DELAY);
                print_error(format_args!("{error:#}; trying again in {} s", retry.as_secs()));
                retry
            }),
        };
    }
}

/// Saves one backup, and deletes old ones once it is verified and durable. Only backups of the same
/// ensemble are deleted, because members that have lost all data form a new, empty ensemble.
pub(super) async fn save_and_prune(options: &BackupOptions) -> anyhow::Result<()> {
    let directory = BackupDirectory::lock(&options.path)?;
    let file = directory.file_at(SystemTime::now());
    let backup = download::save(options, &directory.staging_file(), &file).await?;
    print_backup(&backup);
    print(format_args!("saved       {}", file.display()));

    let Some(keep) = options.keep else { return Ok(()) };
    let is_own = |old: &PathBuf| ensemble_of_backup(old).is_ok_and(|id| id.is_some() && id == backup.cluster);
    let (own, foreign): (Vec<_>, Vec<_>) = directory.others(&file)?.into_iter().partition(is_own);
    if let Some(newest) = foreign.first() {
        print(format_args!(
            "kept        {} of another or an unknown ensemble, the newest is {}",
            foreign.len(),
            newest.display()
        ));
    }

    let days = options.keep_daily.filter(|days| *days > 0).map_or(0, |days| days.saturating_add(1));
    for old in surplus(&own, keep.get() - 1, days) {
        std::fs::remove_file(old).with_context(|| format!("cannot delete {}", old.display()))?;
        print(format_args!("deleted     {}", old.display()));
    }
    Ok(())
}
