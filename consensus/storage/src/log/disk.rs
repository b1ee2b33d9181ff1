//! Defines what the log needs from a disk.

use std::ops::Range;

use proto::MemberId;
use proto::limits::{LOG_CACHE_BYTES_MAX, LOG_SEGMENT_BYTES_MAX, LOG_SEGMENT_BYTES_MIN};
use runtime::Fault;

use super::keys;
use super::write_batch::LogBatch;
use crate::raft::types::Entry;

/// The storage that the log thread writes to: the journal, or in tests a disk that fails or waits.
pub(super) trait Disk: Send + 'static {
    /// Writes all changes of the batch or none. With `sync`, they are durable on return.
    fn write(&mut self, batch: LogBatch, sync: bool) -> Result<(), Fault>;

    /// Rewrites the files that another program deleted while they were open.
    fn restore_deleted_files(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    /// Frees the disk space of purged entries.
    fn free(&mut self) -> Result<(), Fault>;
}

/// Reads entries that are no longer in memory.
pub(super) trait EntryReader: Send + Sync + 'static {
    /// Reads `range`. A missing entry is a fault. Stops once `bytes_max` is reached, but returns at
    /// least one entry.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Fault>;

    /// Whether [`Disk::restore_deleted_files`] has anything to do. Waits for the disk.
    fn has_deleted_files(&self) -> bool {
        false
    }
}

/// Limits of a log in memory and on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogLimits {
    /// Bytes of newest entries that stay in memory.
    pub(super) memory: usize,
    /// Largest size of a segment in bytes. Purged entries are deleted from disk in whole segments.
    pub(super) segment: usize,
}

impl LogLimits {
    /// For a log that is hardly used.
    pub(super) const MINIMAL: Self = Self { memory: 0, segment: LOG_SEGMENT_BYTES_MIN };

    /// For a log that keeps at most `bytes_max` of entries.
    pub(super) fn for_log(bytes_max: u64) -> Self {
        // About 32 segments per log.
        let segment = usize::try_from(bytes_max / 32).unwrap_or(usize::MAX);
        let segment = segment.clamp(LOG_SEGMENT_BYTES_MIN, LOG_SEGMENT_BYTES_MAX);
        Self { memory: LOG_CACHE_BYTES_MAX, segment }
    }
}

/// The first records of a new log: its format and its member.
pub(super) fn initial_records(member: MemberId) -> LogBatch {
    let mut batch = LogBatch::default();
    batch.put(&keys::FORMAT_KEY, keys::FORMAT.to_be_bytes());
    batch.put(&keys::MEMBER_KEY, member.get().to_be_bytes());
    batch
}
