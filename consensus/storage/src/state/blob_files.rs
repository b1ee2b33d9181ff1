//! Keeps large records in blob files, and frees the space of those that are garbage.
//!
//! A compaction rewrites every record that it meets, so a large value would be written five times
//! on its way through the levels. RocksDB can write it once, to a blob file, and compact only a
//! reference. A blob file is deleted when all its records are overwritten or deleted.
//!
//! A single live record keeps its whole file on disk, so the live records of the oldest files must
//! sometimes be moved. RocksDB would move a fixed share of all files in every compaction, which
//! writes more than it saves, and needs more space than the reserve has. So [`collect_garbage`]
//! enables this only while it pays off, and for a few files at a time.
//!
//! Sizes here are measured in the disk's *unit*, which is between 512 KiB and 8 MiB
//! (`SpaceGuard::unit`). The *reserve* is the free space that the disk should keep.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proto::limits::{BLOB_BYTES_MIN, DISK_CHECK_INTERVAL};
use rocksdb::{DBCompressionType, Options};
use tokio::time::sleep;
use tracing::warn;

use super::StateStore;
use crate::disk_space::DiskSpace;

/// How many files one compaction may empty of live records. Each file has at most one unit.
const FILES_PER_COMPACTION_MAX: u64 = 8;

/// Units of garbage that are never worth a collection.
const GARBAGE_UNITS_MIN: u64 = 2;

/// How soon a collection notices that it can end.
const COLLECTING_INTERVAL: Duration = Duration::from_millis(50);

/// The blob files of a database.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BlobFiles {
    pub(super) count: u64,
    pub(super) bytes: u64,
    /// Bytes of the records that compactions have found overwritten or deleted.
    pub(super) garbage_bytes: u64,
}

impl BlobFiles {
    /// Bytes that are not known to be garbage.
    pub(super) const fn live_bytes(self) -> u64 {
        self.bytes.saturating_sub(self.garbage_bytes)
    }

    /// The share of the files, starting with the oldest, that each compaction should empty.
    /// `headroom` is the number of bytes that can be written before the disk is low.
    pub(super) fn share_to_collect(self, unit: u64, headroom: u64) -> f64 {
        // Tolerate as much garbage as there is live data, so that a collection moves at most one
        // byte per freed byte. On a disk that is filling up, tolerate less, because garbage must
        // not cause writes to be rejected.
        let live = self.live_bytes();
        let tolerated = if headroom == 0 { 0 } else { (headroom / 4).clamp(live / 16, live) };
        if self.garbage_bytes <= tolerated + GARBAGE_UNITS_MIN * unit {
            return 0.0;
        }

        // The count is rounded, because RocksDB writes a file at each change of the share.
        (FILES_PER_COMPACTION_MAX as f64 / self.count.next_power_of_two() as f64).min(1.0)
    }
}

/// Lets a database write blob files of `unit` bytes each. Every released build reads them.
pub(super) fn enable(options: &mut Options, unit: u64) {
    options.set_enable_blob_files(true);
    options.set_min_blob_size(BLOB_BYTES_MIN as u64);
    options.set_blob_file_size(unit);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    options.set_enable_blob_gc(true);
    options.set_blob_gc_age_cutoff(0.0);
    // While the share is above zero, RocksDB starts compactions for it by itself.
    options.set_blob_gc_force_threshold(0.0);
}

/// Periodically adjusts the garbage collection of blob files, until the member stops.
pub async fn collect_garbage(store: StateStore, disk_space: Arc<DiskSpace>) {
    let mut is_collecting = false;
    let mut has_failed = false;
    loop {
        sleep(if is_collecting { COLLECTING_INTERVAL } else { DISK_CHECK_INTERVAL }).await;

        let store = store.clone();
        let unit = disk_space.state.unit();
        let headroom = disk_space.state_headroom();
        let adjust = move || {
            let Some(database) = store.database() else { return Ok(false) };
            let share = database.blob_files().share_to_collect(unit, headroom);
            database.collect_blob_files(share).map(|()| share > 0.0)
        };

        // After an error, the next round retries. If the disk has failed, the next flush reports
        // it.
        let adjusted = runtime::blocking(adjust).await;
        if let Err(error) = &adjusted
            && !has_failed
        {
            warn!(%error, "cannot adjust the collection of blob files; their garbage may stay on disk");
        }
        is_collecting = matches!(adjusted, Ok(true));
        has_failed = adjusted.is_err();
    }
}

/// Reads the blob files in `dir` into the kernel's cache. A scan reads their records one by one in
/// the order of the keys, which would take many times as long on a disk with few IOPS.
pub(super) fn read_ahead(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "blob") {
            io::copy(&mut io::BufReader::with_capacity(1 << 19, File::open(path)?), &mut io::sink())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_are_collected_and_only_while_it_pays() {
        // In units: all files, garbage, and the files to empty on a large, a tight and a low disk.
        for (count, garbage_bytes, expected) in [
            (0, 0, [0.0, 0.0, 0.0]),
            (3, 2, [0.0, 0.0, 0.0]),
            (5, 4, [5.0, 5.0, 5.0]),
            (128, 3, [0.0, 0.0, 8.0]),
            (128, 13, [0.0, 8.0, 8.0]),
            (128, 65, [0.0, 8.0, 8.0]),
            (128, 66, [8.0, 8.0, 8.0]),
            (640, 600, [5.0, 5.0, 5.0]),
        ] {
            let files = BlobFiles { count, bytes: count, garbage_bytes };
            let found = [1_000, 40, 0].map(|headroom| files.share_to_collect(1, headroom) * count as f64);
            assert!(found.iter().zip(expected).all(|(a, b)| (a - b).abs() < 0.01), "{files:?}: {found:?}");
        }
    }
}
