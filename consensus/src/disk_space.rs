//! Measures the free space of the disks with the log and the state.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use proto::limits::{DISK_CHECK_INTERVAL, DISK_RESERVE_DIVISOR, LOW_DISK_LOG_DIVISOR};
use rustix::fs::statvfs;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use crate::{Config, LogRetention, runtime};

/// The free space of this member's disks, as last measured. Without disks, as in simulations, it is
/// never low.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    disks: Vec<Disk>,
    /// Free bytes below which a disk is low.
    reserve: u64,
}

/// One file system.
#[derive(Debug)]
struct Disk {
    dir: PathBuf,
    free: AtomicU64,
    is_low: AtomicBool,
}

/// The free space of a member's disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// Free bytes of the fuller disk; `None` if they are unknown.
    pub free_bytes: Option<u64>,
    /// Whether a disk has less free space than it should keep.
    pub is_low: bool,
}

impl DiskSpace {
    /// Measures the disks of a member for the first time.
    pub(crate) fn of(config: &Config) -> Self {
        let mut dirs = vec![&config.data_dir];
        if device(&config.log_dir) != device(&config.data_dir) {
            dirs.push(&config.log_dir);
        }
        let disk = |dir: &PathBuf| Disk {
            dir: dir.clone(),
            free: AtomicU64::new(u64::MAX),
            is_low: AtomicBool::default(),
        };
        let space = Self { disks: dirs.into_iter().map(disk).collect(), reserve: config.disk_reserve };
        space.measure();
        space
    }

    /// Measures the disks regularly.
    pub(crate) async fn run(self: Arc<Self>) {
        if self.disks.is_empty() {
            return;
        }
        let mut ticks = tokio::time::interval(DISK_CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let space = self.clone();
            // A disk that hangs blocks the call. Then the last values remain.
            let measured = runtime::blocking(move || {
                space.measure();
                Ok(())
            });
            if measured.await.is_err() {
                return;
            }
        }
    }

    /// The last measurement.
    pub(crate) fn status(&self) -> DiskStatus {
        let free = self.disks.iter().map(|disk| disk.free.load(Ordering::Relaxed)).min();
        DiskStatus { free_bytes: free.filter(|free| *free < u64::MAX), is_low: self.is_low() }
    }

    /// Whether a disk has less free space than it should keep.
    pub(crate) fn is_low(&self) -> bool {
        self.disks.iter().any(|disk| disk.is_low.load(Ordering::Relaxed))
    }

    /// The size limit of the log in bytes. It is smaller while a disk is low, because old entries
    /// serve only members that were away.
    pub(crate) fn log_bytes_max(&self, retention: &LogRetention) -> u64 {
        if self.is_low() { retention.bytes_max / LOW_DISK_LOG_DIVISOR } else { retention.bytes_max }
    }

    /// Warns if the log can grow until its disk is full. `state_bytes` is the approximate size of
    /// the state.
    pub(crate) fn warn_if_small(&self, config: &Config, state_bytes: u64) {
        let dir = &config.log_dir;
        let Ok(disk) = statvfs(dir) else { return };
        let bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
        let state_bytes = if device(dir) == device(&config.data_dir) { state_bytes } else { 0 };
        let needed = config.retention.bytes_max.saturating_mul(2).saturating_add(state_bytes);
        if bytes < needed {
            warn!(
                directory = %dir.display(), bytes, needed,
                "the disk is too small for the log: enlarge it, or reduce corral.logMaxMiB"
            );
        }
    }

    fn measure(&self) {
        for disk in &self.disks {
            disk.measure(self.reserve);
        }
    }
}

impl Disk {
    fn measure(&self, reserve: u64) {
        let Ok(stats) = statvfs(&self.dir) else { return };
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);
        // A small disk would otherwise be low from the beginning.
        let reserve = reserve.min(stats.f_blocks.saturating_mul(stats.f_frsize) / DISK_RESERVE_DIVISOR);
        self.free.store(free, Ordering::Relaxed);
        let was_low = self.is_low.load(Ordering::Relaxed);
        let is_low = is_low(was_low, free, reserve);
        self.is_low.store(is_low, Ordering::Relaxed);
        let directory = self.dir.display();
        match (was_low, is_low) {
            (false, true) => warn!(
                %directory, free, reserve,
                "disk space low: the leader rejects writes that add data if most voters have low disks"
            ),
            (true, false) => info!(%directory, free, reserve, "disk space sufficient again"),
            _ => {}
        }
    }
}

/// The gap between the two thresholds keeps a disk from changing its state every second.
fn is_low(was_low: bool, free: u64, reserve: u64) -> bool {
    free < if was_low { reserve + reserve / 8 } else { reserve }
}

fn device(dir: &Path) -> Option<u64> {
    fs::metadata(dir).map(|metadata| metadata.dev()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_low_until_it_has_more_than_the_reserve() {
        let mut state = false;
        for (free, expected) in
            [(800, false), (799, true), (800, true), (899, true), (900, false), (800, false), (0, true)]
        {
            state = is_low(state, free, 800);
            assert_eq!(state, expected, "{free} bytes");
        }
        assert!(!is_low(false, 0, 0) && !is_low(true, 0, 0), "without a reserve no disk is low");
    }
}
