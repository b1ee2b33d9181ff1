//! Retries a write that has failed because the disk is full.
//!
//! The guard first frees space from its *ballast*, a file that only reserves disk space. When that
//! is used up, it waits and retries until the write succeeds or the member stops. See
//! [`disk_space`](super) for the other defenses against a full disk.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use proto::limits::{DISK_UNIT_BYTES_MAX, FULL_DISK_RETRY_DELAY};
use runtime::Fault;
use runtime::work_clock::WorkClock;
use tokio::sync::Notify;
use tracing::{error, info};

use super::ballast::Ballast;

/// Bytes of ballast that are freed for each attempt. The ballast is freed in small steps, because a
/// program that keeps filling the disk takes whatever the write leaves.
const RELEASE_BYTES: u64 = 1 << 20;

/// Guards the writes of the log, or those of the state. The default is for commands that work on a
/// stopped member: it has no ballast, and waits for nothing.
#[derive(Debug)]
pub struct SpaceGuard {
    pub(super) ballast: Ballast,
    /// See [`Self::unit`].
    unit: u64,
    /// Whether a write may wait for space. It is cleared when the member stops.
    may_wait: AtomicBool,
    /// The number of writes that are waiting for space.
    waiting_writes: AtomicUsize,
    written_bytes: AtomicU64,
    /// Notified each time `written_bytes` reaches another multiple of `unit`.
    growth: Notify,
    /// Times the running writes, including their waits.
    writes: WorkClock,
}

impl Default for SpaceGuard {
    fn default() -> Self {
        Self {
            ballast: Ballast::default(),
            unit: DISK_UNIT_BYTES_MAX,
            may_wait: AtomicBool::new(false),
            waiting_writes: AtomicUsize::default(),
            written_bytes: AtomicU64::default(),
            growth: Notify::new(),
            writes: WorkClock::default(),
        }
    }
}

impl SpaceGuard {
    /// Guards the files in `dir`.
    pub(super) fn new(dir: &Path, unit: u64) -> Self {
        Self { ballast: Ballast::open(dir), unit, may_wait: AtomicBool::new(true), ..Self::default() }
    }

    /// The size in bytes of one step of writing, such as a flush of RocksDB. It is 1/64 of the free
    /// space that the disk should keep, but between 512 KiB and 8 MiB.
    pub(crate) fn unit(&self) -> u64 {
        self.unit
    }

    /// Calls `write` until it no longer fails for lack of space: first with space from the ballast,
    /// then at intervals. `write` must write and fsync all its data again each time, because a
    /// failed fsync leaves that data undefined.
    pub fn retry<T>(&self, mut write: impl FnMut() -> Result<T, Fault>) -> Result<T, Fault> {
        let _running = self.writes.begin();
        let mut result = write();
        while is_disk_full(&result) && self.ballast.release(RELEASE_BYTES) {
            result = write();
        }

        let fault = match &result {
            Err(fault) if fault.is_disk_full() && self.may_wait.load(Relaxed) => fault,
            _ => return result,
        };
        if self.waiting_writes.fetch_add(1, Relaxed) == 0 {
            error!(%fault, "disk full: waiting for free space; this member may fall behind");
        }

        while is_disk_full(&result) && self.may_wait.load(Relaxed) {
            std::thread::sleep(FULL_DISK_RETRY_DELAY);
            result = write();
        }
        if self.waiting_writes.fetch_sub(1, Relaxed) == 1 && result.is_ok() {
            info!("disk no longer full; resuming");
        }
        result
    }

    /// The writes that [`retry`](Self::retry) runs.
    pub(crate) fn writes(&self) -> &WorkClock {
        &self.writes
    }

    /// Counts bytes that were written.
    pub(crate) fn record_write(&self, bytes: u64) {
        let before = self.written_bytes.fetch_add(bytes, Relaxed);
        if before / self.unit != (before + bytes) / self.unit {
            self.growth.notify_one();
        }
    }

    /// Returns when another unit was written.
    pub(super) async fn wait_for_growth(&self) {
        self.growth.notified().await;
    }

    /// Whether a write waits for space.
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting_writes.load(Relaxed) > 0
    }

    /// Makes current and future writes fail instead of waiting.
    pub(super) fn stop_waiting(&self) {
        self.may_wait.store(false, Relaxed);
    }
}

fn is_disk_full<T>(result: &Result<T, Fault>) -> bool {
    result.as_ref().is_err_and(Fault::is_disk_full)
}

#[cfg(test)]
mod tests {
    use std::io::{self, ErrorKind};

    use super::*;

    fn failure(kind: ErrorKind) -> Result<(), Fault> {
        Err(Fault::disk("write", io::Error::from(kind)))
    }

    #[test]
    fn write_takes_only_the_ballast_that_it_needs() {
        let dir = tempfile::tempdir().unwrap();
        let guard = SpaceGuard::new(dir.path(), DISK_UNIT_BYTES_MAX);
        guard.ballast.resize(5 * RELEASE_BYTES);

        let fits = || guard.ballast.bytes() <= 3 * RELEASE_BYTES;
        guard.retry(|| if fits() { Ok(()) } else { failure(ErrorKind::StorageFull) }).unwrap();

        assert_eq!(guard.ballast.bytes(), 3 * RELEASE_BYTES);
    }

    #[test]
    fn write_waits_for_space_until_the_member_stops_and_for_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let guard = SpaceGuard::new(dir.path(), DISK_UNIT_BYTES_MAX);
        assert!(guard.retry(|| failure(ErrorKind::PermissionDenied)).is_err());

        let result = guard.retry(|| {
            if guard.is_waiting() {
                guard.stop_waiting();
            }
            failure(ErrorKind::QuotaExceeded)
        });

        assert!(is_disk_full(&result) && !guard.is_waiting());
    }
}
