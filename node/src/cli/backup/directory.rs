//! Manages a directory of timestamped backups, and decides which old ones to delete.
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;

/// A directory with files such as `corral-2027-01-31T09.00.00Z.backup`. Other files are left alone.
pub(super) struct BackupDirectory<'a> {
    path: &'a Path,
    _lock: File,
}

impl<'a> BackupDirectory<'a> {
    /// Creates the directory, and locks it against other backups until the result is dropped.
    pub(super) fn lock(path: &'a Path) -> anyhow::Result<Self> {
        let lock = fs::create_dir_all(path).and_then(|()| File::open(path));
        let lock = lock.with_context(|| format!("cannot use {} as a directory", path.display()))?;
        // Ignore other errors, which come from network file systems that do not support locks.
        let is_busy = matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
        anyhow::ensure!(!is_busy, "another backup into {} is in progress", path.display());
        Ok(Self { path, _lock: lock })
    }

    /// The staging file for a backup in progress. The name is fixed, so that failed attempts do not
    /// fill the disk.
    pub(super) fn staging_file(&self) -> PathBuf {
        self.path.join("corral.part")
    }

    /// The file for a backup taken at `time`. The name has no colons, which `scp` and `tar` would
    /// read as a host separator.
    pub(super) fn file_at(&self, time: SystemTime) -> PathBuf {
        self.path.join(format!("corral-{}.backup", humantime::format_rfc3339_seconds(time)).replace(':', "."))
    }

    /// The time until the newest backup is `interval` old. Backups from the future do not count.
    pub(super) fn time_until_due(&self, interval: Duration, now: SystemTime) -> anyhow::Result<Duration> {
        let age = self.backups()?.into_keys().filter_map(|time| now.duration_since(time).ok()).min();
        Ok(interval.saturating_sub(age.unwrap_or(interval)))
    }

    /// The backups besides `latest`, newest first. The clock may have gone back, so some of them
    /// can look newer than `latest`.
    pub(super) fn others(&self, latest: &Path) -> anyhow::Result<Vec<PathBuf>> {
        Ok(self.backups()?.into_values().rev().filter(|file| file != latest).collect())
    }

    fn backups(&self) -> anyhow::Result<BTreeMap<SystemTime, PathBuf>> {
        let files =
            fs::read_dir(self.path).with_context(|| format!("cannot list {}", self.path.display()))?;
        Ok(files
            .flatten()
            .filter_map(|file| Some((time_of(file.file_name().to_str()?)?, file.path())))
            .collect())
    }
}

/// Selects the backups to delete from `others`, which is sorted newest first. Keeps the newest
/// `count`, and the first backup of each of the last `days` days that have one. Days begin at
/// midnight UTC.
pub(super) fn surplus(others: &[PathBuf], count: usize, days: usize) -> impl Iterator<Item = &PathBuf> {
    let day = |file: &PathBuf| Some(file.file_name()?.to_str()?.split_once('T')?.0.to_owned());
    let daily = Vec::from_iter(
        others.chunk_by(|one, other| day(one) == day(other)).take(days).filter_map(<[_]>::last),
    );
    others.iter().skip(count).filter(move |file| !daily.contains(file))
}

fn time_of(name: &str) -> Option<SystemTime> {
    humantime::parse_rfc3339(&name.strip_prefix("corral-")?.strip_suffix(".backup")?.replace('.', ":")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hourly_backups_of_a_month_leave_a_day_of_hours_and_a_week_of_days() {
        let name = |hour: u32| {
            PathBuf::from(format!("corral-2027-01-{:02}T{:02}.00.00Z.backup", 1 + hour / 24, hour % 24))
        };

        let mut kept = Vec::new();
        for hour in 0..30 * 24 {
            let deleted = Vec::from_iter(surplus(&kept, 23, 8).cloned());
            kept.retain(|file| !deleted.contains(file));
            kept.insert(0, name(hour));
        }

        assert_eq!(
            kept,
            Vec::from_iter((22..29).map(|day| 24 * day).chain(29 * 24..30 * 24).rev().map(name))
        );
    }

    fn hour(number: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_hours(number)
    }

    fn with_three_backups(path: &Path) -> BackupDirectory<'_> {
        let directory = BackupDirectory::lock(path).unwrap();
        let backups = [1, 2, 3].map(|number| directory.file_at(hour(number)));
        for file in
            backups.into_iter().chain([directory.staging_file(), path.join("corral-before-upgrade.backup")])
        {
            fs::write(file, "").unwrap();
        }
        directory
    }

    #[test]
    fn other_backups_are_listed_newest_first() {
        let dir = tempfile::tempdir().unwrap();
        let directory = with_three_backups(dir.path());
        let file = |number| directory.file_at(hour(number));

        assert_eq!(file(1), dir.path().join("corral-1970-01-01T01.00.00Z.backup"));
        assert_eq!(directory.others(&file(3)).unwrap(), [2, 1].map(file));
        assert_eq!(directory.others(&file(1)).unwrap(), [3, 2].map(file), "the clock went back");
    }

    #[test]
    fn schedule_continues_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let directory = with_three_backups(dir.path());
        let due = |now| directory.time_until_due(Duration::from_hours(4), hour(now)).unwrap();
        assert_eq!([0, 4, 9].map(due), [0, 3, 0].map(Duration::from_hours));
    }

    #[test]
    fn directory_takes_one_backup_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let _first = BackupDirectory::lock(dir.path()).unwrap();
        assert!(BackupDirectory::lock(dir.path()).is_err());
    }
}
