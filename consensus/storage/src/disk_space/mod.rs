//! Keeps a member running when its disks fill up.
//!
//! Each disk has a *reserve*: free space for what is in flight, for compactions and for deletes.
//! Four defenses take effect in turn as the free space shrinks.
//!
//! 1. Log and state are sized by their disk. The log takes at most a quarter of it. RocksDB writes
//!    in *units* of about 1/64 of the reserve ([`SpaceGuard::unit`]), so that its work fits there.
//! 2. Below its reserve a disk is *low*. The member compacts its log, compacts deleted data away
//!    (`state/reclaim.rs`), and tells the leader, which may reject writes that add data
//!    (`leader/disk_limit.rs`).
//! 3. Another program can take the reserve too. So log and state each hold a [`ballast`], a file
//!    that only occupies space, and shrink it when they need that space. The state's ballast grows
//!    when a compaction of RocksDB is overdue.
//! 4. A write that still finds no space waits for some ([`guard`]). It is not acknowledged
//!    meanwhile, so nothing is lost.

mod ballast;
mod guard;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use proto::limits::{
    DISK_CHECK_INTERVAL, DISK_RESERVE_DIVISOR, DISK_UNIT_BYTES_MAX, DISK_UNIT_BYTES_MIN,
    DISK_UNITS_PER_RESERVE, LOG_DISK_DIVISOR, LOW_DISK_LOG_BYTES_MIN, LOW_DISK_LOG_DIVISOR,
};
use rustix::fs::statvfs;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

pub(crate) use self::guard::SpaceGuard;
use runtime::{Config, LogRetention};

/// The free space of this member's disks, as last measured. Without disks, as in simulations, it is
/// never low.
#[derive(Debug, Default)]
pub struct DiskSpace {
    /// The disk of the state, and then the log's disk if it is a different one.
    disks: Vec<Disk>,
    /// The configured reserve in bytes.
    reserve: u64,
    /// Bytes that the log may take of its disk, if the size of the disk is known.
    log_bytes_max: Option<u64>,
    is_low: watch::Sender<bool>,
    /// Guards the writes of the log.
    pub log: Arc<SpaceGuard>,
    /// Guards the writes of the state.
    pub state: Arc<SpaceGuard>,
}

/// One file system.
#[derive(Debug)]
struct Disk {
    dir: PathBuf,
    has_log: bool,
    has_state: bool,
    /// Free bytes; `u64::MAX` until the first measurement.
    free: AtomicU64,
    /// Bytes that may be used before the disk is low.
    headroom: AtomicU64,
    is_low: AtomicBool,
    /// Whether half of its reserve is used up.
    is_running_out: AtomicBool,
}

/// The free space of a member's disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// Free bytes of the fuller disk; `None` if they are unknown.
    pub free_bytes: Option<u64>,
    /// Whether a disk has less free space than it should keep.
    pub is_low: bool,
    /// Whether a write of the log or the state waits for space.
    pub is_full: bool,
}

/// What the state needs of its disk.
#[derive(Clone, Copy, Debug)]
pub struct StateSize {
    /// Its estimated bytes in memory.
    pub bytes: u64,
    /// Bytes that its largest due compaction writes before it frees any.
    pub compaction_bytes: u64,
}

/// One measurement of a file system, in bytes.
struct Usage {
    size: u64,
    free: u64,
    /// The free space that it should keep.
    reserve: u64,
}

impl DiskSpace {
    /// Sizes log and state by the disks of their directories, which must exist. Makes room to open
    /// the state if its disk is full.
    pub fn of(config: &Config, log_dir: &Path, state_dir: &Path) -> Self {
        let disk = |dir: &Path, has_log, has_state| Disk {
            dir: dir.to_owned(),
            has_log,
            has_state,
            free: AtomicU64::new(u64::MAX),
            headroom: AtomicU64::new(u64::MAX),
            is_low: AtomicBool::default(),
            is_running_out: AtomicBool::default(),
        };
        let disks = if device(log_dir) == device(state_dir) {
            vec![disk(state_dir, true, true)]
        } else {
            vec![disk(state_dir, false, true), disk(log_dir, true, false)]
        };

        let log_usage = Usage::of(log_dir, config.disk_reserve);
        let state_usage = Usage::of(state_dir, config.disk_reserve);
        let unit = |usage: &Option<Usage>| usage.as_ref().map_or(DISK_UNIT_BYTES_MAX, Usage::unit);
        let log = Arc::new(SpaceGuard::new(log_dir, unit(&log_usage)));
        let state = Arc::new(SpaceGuard::new(state_dir, unit(&state_usage)));
        if state_usage.is_some_and(|usage| usage.is_nearly_full(0)) {
            state.ballast.release(u64::MAX);
        }

        let log_bytes_max = log_usage.map(|usage| usage.size / LOG_DISK_DIVISOR);
        if let Some(bytes) = log_bytes_max.filter(|bytes| *bytes < config.retention.bytes_max) {
            let directory = log_dir.display();
            info!(%directory, bytes, "the log is limited to a quarter of its disk, below corral.logMaxMiB");
        }

        Self {
            disks,
            reserve: config.disk_reserve,
            log_bytes_max,
            is_low: watch::Sender::default(),
            log,
            state,
        }
    }

    /// Whether there is anything to measure.
    pub fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// Measures the disks regularly, and whenever the log has grown by a unit: at full speed,
    /// clients fill a small reserve in less than a second. `state_size` may block.
    pub async fn run(self: Arc<Self>, state_size: impl Fn() -> StateSize + Clone + Send + 'static) {
        loop {
            let _elapsed = timeout(DISK_CHECK_INTERVAL, self.log.wait_for_growth()).await;
            let space = self.clone();
            let state_size = state_size.clone();
            // A disk that hangs blocks the call. The last values then remain in effect.
            let measured = runtime::blocking(move || {
                space.measure(state_size());
                Ok(())
            });
            if measured.await.is_err() {
                return;
            }
        }
    }

    /// The last measurement.
    pub fn status(&self) -> DiskStatus {
        let free = self.disks.iter().map(|disk| disk.free.load(Ordering::Relaxed)).min();
        DiskStatus {
            free_bytes: free.filter(|free| *free < u64::MAX),
            is_low: self.is_low(),
            is_full: self.log.is_waiting() || self.state.is_waiting(),
        }
    }

    /// Whether a disk has less free space than it should keep.
    pub fn is_low(&self) -> bool {
        *self.is_low.borrow()
    }

    /// Whether a disk has used up half of its reserve.
    pub fn is_running_out(&self) -> bool {
        self.disks.iter().any(|disk| disk.is_running_out.load(Ordering::Relaxed))
    }

    /// Bytes that the state may grow by before its disk is low.
    pub(crate) fn state_headroom(&self) -> u64 {
        let disk = self.disks.iter().find(|disk| disk.has_state);
        disk.map_or(u64::MAX, |disk| disk.headroom.load(Ordering::Relaxed))
    }

    /// Watches [`Self::is_low`].
    pub fn watch_low(&self) -> watch::Receiver<bool> {
        self.is_low.subscribe()
    }

    /// The size limit of the log in bytes. It is smaller while a disk is low, because old entries
    /// serve only members that were down.
    pub fn log_bytes_max(&self, retention: &LogRetention) -> u64 {
        let usual = retention.bytes_max.min(self.log_bytes_max.unwrap_or(u64::MAX));
        let while_low = (usual / LOW_DISK_LOG_DIVISOR).max(LOW_DISK_LOG_BYTES_MIN).min(usual);
        if self.is_low() { while_low } else { usual }
    }

    /// Fails the writes that wait for space, so that the member can stop.
    pub fn stop_waiting(&self) {
        self.log.stop_waiting();
        self.state.stop_waiting();
    }

    /// Measures the disks, and fits the ballast to the state. Waits for the disks.
    pub fn measure(&self, state: StateSize) {
        for disk in &self.disks {
            let Some(usage) = Usage::of(&disk.dir, self.reserve) else { continue };
            let spare = self.fit_ballasts(disk, &usage, state);

            disk.record(&usage, spare);
        }

        let is_low = self.disks.iter().any(|disk| disk.is_low.load(Ordering::Relaxed));
        self.is_low.send_if_modified(|was_low| std::mem::replace(was_low, is_low) != is_low);
    }

    /// Resizes the ballasts on a disk. Returns the bytes that would be free if they were complete.
    fn fit_ballasts(&self, disk: &Disk, usage: &Usage, state: StateSize) -> u64 {
        let compaction_bytes = if disk.has_state { state.compaction_bytes } else { 0 };
        // RocksDB takes seconds to recover from a failed write, so it gets its space in advance.
        if disk.has_state && usage.is_nearly_full(compaction_bytes) {
            self.state.ballast.release(u64::MAX);
        }

        // `spare` is the free space less what the ballasts lack. Space that they have released must
        // not count as free, or the disk would no longer count as low.
        let mut spare = usage.free;
        let mut fit = |guard: &SpaceGuard, wanted: u64| {
            let missing = wanted.saturating_sub(guard.ballast.bytes());
            spare = spare.saturating_sub(missing);
            // A ballast may always shrink, but it grows only if that leaves enough room.
            if missing == 0 || spare >= usage.reserve / 2 + compaction_bytes {
                guard.ballast.resize(wanted);
            }
        };

        if disk.has_log {
            fit(&self.log, usage.log_ballast());
        }
        if disk.has_state {
            fit(&self.state, usage.state_ballast(state));
        }
        spare
    }
}

impl Disk {
    /// Records a measurement. `spare` is what would be free with the whole ballast.
    fn record(&self, &Usage { free, reserve, .. }: &Usage, spare: u64) {
        self.free.store(free, Ordering::Relaxed);
        let was_low = self.is_low.load(Ordering::Relaxed);
        let is_low = is_low(was_low, spare, reserve);
        self.is_low.store(is_low, Ordering::Relaxed);
        self.is_running_out.store(spare < reserve / 2, Ordering::Relaxed);
        self.headroom.store(if is_low { 0 } else { spare - reserve }, Ordering::Relaxed);

        let directory = self.dir.display();
        match (was_low, is_low) {
            (false, true) => warn!(
                %directory, free, spare, reserve,
                "disk space low: the leader rejects writes that add data if most voters are low on disk space"
            ),
            (true, false) => info!(%directory, free, reserve, "disk space sufficient again"),
            _ => {}
        }
    }
}

impl Usage {
    /// `None` if the file system reports no size.
    fn of(dir: &Path, configured_reserve: u64) -> Option<Self> {
        let stats = statvfs(dir).ok().filter(|stats| stats.f_blocks > 0)?;
        let size = stats.f_blocks.saturating_mul(stats.f_frsize);
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);
        // A small disk would otherwise be low from the beginning.
        Some(Self { size, free, reserve: configured_reserve.min(size / DISK_RESERVE_DIVISOR) })
    }

    /// Whether less than a quarter of the reserve would be left during a compaction of this size.
    fn is_nearly_full(&self, compaction_bytes: u64) -> bool {
        self.free < self.reserve / 4 + compaction_bytes
    }

    /// See [`SpaceGuard::unit`].
    fn unit(&self) -> u64 {
        match self.reserve {
            0 => DISK_UNIT_BYTES_MAX,
            reserve => (reserve / DISK_UNITS_PER_RESERVE).clamp(DISK_UNIT_BYTES_MIN, DISK_UNIT_BYTES_MAX),
        }
    }

    /// The size of the log's ballast.
    fn log_ballast(&self) -> u64 {
        DISK_UNIT_BYTES_MAX.min(self.reserve / 8)
    }

    /// The size of the state's ballast: room for one compaction.
    ///
    /// A usual compaction writes neither more than the state nor much more than 24 units. If a
    /// larger one is due, RocksDB does nothing else until it fits. The ballast then covers that
    /// compaction, and the flushes that come before it.
    fn state_ballast(&self, state: StateSize) -> u64 {
        if self.reserve == 0 {
            return 0;
        }

        let unit = self.unit();
        let usual_units = (state.bytes.div_ceil(unit) + 1).min(24);
        let usual = (unit * usual_units).min(self.reserve / 2);
        let largest_due = state.compaction_bytes / unit * unit;
        let flushes = usual / 2;
        usual.max(largest_due + flushes)
    }
}

/// Whether a disk is low. It becomes low below its reserve, and recovers only at 9/8 of it. This
/// hysteresis keeps it from changing its state every second.
fn is_low(was_low: bool, free: u64, reserve: u64) -> bool {
    let threshold = if was_low { reserve + reserve / 8 } else { reserve };
    free < threshold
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

    #[test]
    fn unit_and_ballast_follow_the_reserve_and_the_state() {
        // In KiB: reserve, state, compaction, unit, ballast of the log, ballast of the state.
        for [reserve, bytes, compaction_bytes, unit, of_log, of_state] in [
            [512 << 10, 1, 1, 8 << 10, 8 << 10, 16 << 10],
            [512 << 10, 10 << 20, 90 << 10, 8 << 10, 8 << 10, 192 << 10],
            [512 << 10, 10 << 20, 800 << 10, 8 << 10, 8 << 10, 896 << 10],
            [32 << 10, 64 << 10, 0, 512, 4 << 10, 12 << 10],
            [1 << 10, 64 << 10, 0, 512, 128, 512],
            [0, 64 << 10, 64 << 10, 8 << 10, 0, 0],
        ]
        .map(|row| row.map(|kibibytes: u64| kibibytes << 10))
        {
            let usage = Usage { size: u64::MAX, free: 0, reserve };
            let found = [
                usage.unit(),
                usage.log_ballast(),
                usage.state_ballast(StateSize { bytes, compaction_bytes }),
            ];
            assert_eq!(found, [unit, of_log, of_state]);
        }
    }
}
