//! Remembers when a backup from this member was last saved, also through restarts.
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// The time of the last backup, or else of the first start. A member without any backup must grow
/// overdue too.
pub(super) struct BackupAge {
    file: PathBuf,
    since_ms: AtomicI64,
}

impl BackupAge {
    /// Reads the time from a folder of the member.
    pub(super) fn read(folder: &Path) -> Self {
        let file = folder.join("last-backup");
        let known: Option<i64> = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok());
        let age = Self { file, since_ms: known.unwrap_or_default().into() };
        if known.is_none() {
            age.reset();
        }
        age
    }

    /// The age in seconds. After the clock was set back, a time in the future counts as old.
    pub(super) fn seconds(&self) -> u64 {
        consensus::wall().abs_diff(self.since_ms.load(Relaxed)) / 1_000
    }

    /// Notes that a backup was saved now. It does not wait for the disk.
    pub(super) fn reset(&self) {
        let (file, now) = (self.file.clone(), consensus::wall());
        self.since_ms.store(now, Relaxed);
        // Without the thread or the file, only a restart makes the age wrong.
        let _ = std::thread::Builder::new().spawn(move || fs::write(file, format!("{now}\n")));
    }
}
