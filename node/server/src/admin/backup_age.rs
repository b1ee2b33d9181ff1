//! Tracks when a backup from this member was last saved, across restarts.
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use node_telemetry::metrics::Metrics;

/// Holds the time of the last backup. Until there is one, it holds the time of the first start, so
/// that a member that was never backed up also becomes overdue.
const SINCE_FILE: &str = "last-backup";

/// The file with the time of the last backup, if there was one.
const SAVED_FILE: &str = "last-saved-backup";

/// The age of this member's last backup.
pub(super) struct BackupAge {
    directory: PathBuf,
    since_ms: AtomicI64,
    metrics: Arc<Metrics>,
}

impl BackupAge {
    /// Loads the timestamps from `directory`.
    pub(super) fn read(directory: &Path, metrics: Arc<Metrics>) -> Self {
        let read = |name| fs::read_to_string(directory.join(name)).ok()?.trim().parse::<i64>().ok();
        let known = read(SINCE_FILE);
        *metrics.last_backup.lock() = read(SAVED_FILE);

        let since_ms = known.unwrap_or_else(runtime::wall);
        let age = Self { directory: directory.to_owned(), since_ms: since_ms.into(), metrics };
        if known.is_none() {
            age.write(&[SINCE_FILE], since_ms);
        }

        age
    }

    /// The age in seconds. If the clock was set back, a timestamp in the future also counts as old.
    pub(super) fn seconds(&self) -> u64 {
        runtime::wall().abs_diff(self.since_ms.load(Relaxed)) / 1_000
    }

    /// Records that a backup has just been saved. Does not wait for the disk.
    pub(super) fn reset(&self) {
        let now = runtime::wall();
        self.since_ms.store(now, Relaxed);
        *self.metrics.last_backup.lock() = Some(now);
        self.write(&[SINCE_FILE, SAVED_FILE], now);
    }

    fn write(&self, names: &'static [&str], time: i64) {
        let directory = self.directory.clone();
        let write =
            move || names.iter().try_for_each(|name| fs::write(directory.join(name), format!("{time}\n")));

        // Errors are ignored: at worst, the age is wrong after the next restart.
        let _ = std::thread::Builder::new().spawn(write);
    }
}
