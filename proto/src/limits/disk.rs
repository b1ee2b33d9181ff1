//! Defines the limits for log and state on disk.
//!
//! The log is a sequence of *segment* files, and each write to it is a *frame*. The state is stored
//! in RocksDB. Each disk should keep a *reserve* of free space, and is *low* with less. A *unit* is
//! a fixed part of that reserve, by which RocksDB's writes are sized. *Ballast* is a file that
//! reserves space, so that deletes succeed on a full disk.

use std::time::Duration;

// --- the log on disk -----------------------------------------------------------------------------

/// Bytes of the newest log entries in memory, and bytes of entries that are not yet on disk.
/// At the limit: older entries are read from disk, and new ones wait until the disk has caught up.
pub const LOG_CACHE_BYTES_MAX: usize = 4 << 20;

/// That cache may grow by this factor to keep the entries that are not applied yet.
/// At the limit: each read waits for the older ones, because it cannot tell what they change.
pub const UNAPPLIED_CACHE_FACTOR: usize = 4;

/// Jobs that the log writer combines into one synced write, and jobs queued for it.
/// At the limit: Raft waits.
pub const LOG_JOBS_PER_SYNC_MAX: usize = 4_096;

/// Bytes of entries in one synced write; a single larger job is allowed.
/// At the limit: the rest waits for the next write.
pub const LOG_BYTES_PER_SYNC_MAX: usize = 8 << 20;

/// Time without a write after which the log writer adds a frame with the commit index. Only a
/// frame that follows distinguishes a damaged frame from an interrupted write. The writer adds four
/// times the duration of its last sync, so that the next write rarely waits for it on a slow disk.
/// On timeout: the frame is written, which costs one sync after each burst of writes.
pub const LOG_IDLE_FRAME_DELAY: Duration = Duration::from_millis(100);

/// Bytes of the log's first segment file. Each further one is twice as large, up to
/// [`LOG_SEGMENT_BYTES_MAX`]. Compaction deletes whole segments only.
pub const LOG_SEGMENT_BYTES_MIN: usize = 256 << 10;

/// Bytes of the log's largest segment files. With a small `corral.logMaxMiB` they stay smaller.
/// At the limit: the log continues in the next segment.
pub const LOG_SEGMENT_BYTES_MAX: usize = 16 << 20;

/// Average bytes of the log's recent writes from which they count as large.
/// Above it: new segment files are not filled with zeros in advance.
pub const LOG_LARGE_FRAME_BYTES: usize = 64 << 10;

/// Segment files kept for reuse after compaction. At the limit: further ones are deleted.
pub const LOG_SPARE_SEGMENTS_MAX: usize = 2;

/// Bytes written to a file before the kernel is asked to flush them. A sync of the log waits for
/// all other flushes on the disk, so that a large one would delay it.
/// At the limit: the bytes are flushed.
pub const DIRTY_BYTES_MAX: u64 = 1 << 20;

// --- disk space ----------------------------------------------------------------------------------

/// Free bytes that each disk should keep. Key: `corral.diskReserveMiB`.
/// Below it: the disk is low. Its member reports that to the leader, and no longer counts towards
/// the majority that writes with new data need. Without that majority, such writes fail with
/// `corral.limitError`.
pub const DISK_RESERVE_BYTES: u64 = 512 << 20;

/// Part of a disk that the reserve may take: the size of the disk divided by this.
/// At the limit: the reserve is smaller than configured.
pub const DISK_RESERVE_DIVISOR: u64 = 4;

/// Part of its disk that the log may take: the size of the disk divided by this.
/// At the limit: the log is smaller than `corral.logMaxMiB`.
pub const LOG_DISK_DIVISOR: u64 = 4;

/// Size of the log while a disk is low: `corral.logMaxMiB` divided by this.
/// At the limit: the log is compacted. A member that needs older entries receives a snapshot.
pub const LOW_DISK_LOG_DIVISOR: u64 = 8;

/// Bytes that the log may have even while a disk is low. With less, a follower that is a few
/// entries behind would need a snapshot, for which it has no space.
pub const LOW_DISK_LOG_BYTES_MIN: u64 = 8 << 20;

/// Units into which the reserve is divided. RocksDB flushes one unit at a time, and compacts about
/// 24. The free space is measured after each unit that the log writes.
pub const DISK_UNITS_PER_RESERVE: u64 = 64;

/// Bytes of the smallest unit. With a reserve of less than 64 of them, a compaction may fill the
/// disk.
pub const DISK_UNIT_BYTES_MIN: u64 = 512 << 10;

/// Bytes of the largest unit, and of the ballast of the log.
pub const DISK_UNIT_BYTES_MAX: u64 = 8 << 20;

/// Pause between two attempts to write to a full disk. RocksDB itself tries every 5 s.
pub const FULL_DISK_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Bytes of applied changes that wait in memory while the disk of the state is full.
/// At the limit: apply waits, so the member falls behind and stops serving clients.
pub const FULL_DISK_BACKLOG_BYTES_MAX: usize = 64 << 20;

/// Interval at which the free space is measured, and judged by the leader.
pub const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes of log that may be kept for returning members, however small the state is. Beside a larger
/// state, the limit is the log whose replay costs as much as a snapshot.
/// Beyond it: the older half is purged, and a member that needs it receives a snapshot.
pub const REPLAY_BYTES_MIN: u64 = 16 << 20;

/// The cost of replaying one operation besides its bytes: a snapshot transfers this much of the
/// state's estimated memory in the same time.
pub const REPLAY_OPERATION_BYTES: u64 = 1 << 10;

/// Time for which a leader's disk may be low, unless half of its reserve is used up.
/// On timeout: it transfers its leadership to a voter that has space.
pub const LOW_DISK_LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Time without a report from a voter, in units of `tickTime`. Members report in each of them.
/// On timeout: if the disk of another voter is low, this one counts as low too.
pub const DISK_REPORT_TICKS_MAX: u32 = 10;

// --- the state on disk, and snapshots ------------------------------------------------------------

/// Time that applied changes stay in memory before the state on disk gets them. Records that change
/// again meanwhile are written once. A start after a crash applies that much more of the log.
/// On timeout: the next log entry passes them on.
pub const PERSIST_DELAY_MAX: Duration = Duration::from_millis(500);

/// Bytes of a record from which it is stored in a blob file, where compactions do not move it.
pub const BLOB_BYTES_MIN: usize = 8 << 10;

/// Files of the state that stay open.
/// At the limit: the file that was not used for the longest time is closed, and opened again when
/// it is needed.
pub const STATE_FILES_OPEN_MAX: i32 = 128;

/// Memtables of the state, of one unit each. At the limit: the next write waits for a flush.
pub const MEMTABLES_MAX: i32 = 3;

/// Range deletions in one memtable. At the limit: the memtable is flushed.
pub const MEMTABLE_RANGE_DELETIONS_MAX: u32 = 2_048;

/// Flushed files that wait for their first compaction, which opens all of them.
/// At the limit: the next write waits for that compaction.
pub const LEVEL_0_FILES_MAX: i32 = 256;

/// Bytes of RocksDB's MANIFEST, unless a sixth of them is still needed.
/// At the limit: RocksDB begins a new one.
pub const MANIFEST_BYTES_MAX: usize = 1 << 20;

/// Estimated bytes of one batch of changes; the changes of a single apply may be more.
/// At the limit: the batch is queued.
pub const PERSIST_BATCH_BYTES_MAX: usize = 4 << 20;

/// Batches of changes queued for the state on disk.
/// At the limit: the next batch grows to its largest size, and then apply waits.
pub const PERSIST_BATCHES_MAX: usize = 16;

/// Records in one write to the state on disk; a single larger batch is allowed.
/// At the limit: the rest waits for the next write.
pub const PERSIST_RECORDS_PER_WRITE_MAX: usize = 32_768;

/// Bytes of records in one file of a received snapshot. A file is flushed at once, and the log's
/// syncs wait for that.
/// At the limit: the rest goes into the next file.
pub const SST_FILE_BYTES: usize = 4 << 20;

/// Bytes of one chunk of a snapshot. At the limit: the next record begins another chunk.
pub const SNAPSHOT_CHUNK_BYTES: usize = 512 << 10;

/// Chunks of a snapshot that are read before the network takes them. At the limit: reading waits.
pub const SNAPSHOT_CHUNKS_AHEAD_MAX: usize = 4;

/// Time between two log lines about the progress of a snapshot.
pub const SNAPSHOT_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Terms whose beginning a state remembers. At the limit: the oldest is forgotten. A member whose
/// last entry is older and purged receives a snapshot, and its log is not checked for divergence.
pub const TERMS_REMEMBERED_MAX: usize = 64;
