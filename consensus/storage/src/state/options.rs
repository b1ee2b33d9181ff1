//! Sets the options of RocksDB.
//!
//! Its defaults suit a large database with many point reads. This one is written in batches, and
//! is read only as a whole. So it needs no cache, and a backlog of compactions harms no request.

use proto::limits::{
    DIRTY_BYTES_MAX, LEVEL_0_FILES_MAX, MANIFEST_BYTES_MAX, MEMTABLE_RANGE_DELETIONS_MAX, MEMTABLES_MAX,
    STATE_FILES_OPEN_MAX,
};
use rocksdb::{BlockBasedOptions, DBCompressionType, Options};

use super::{blob_files, keys};

/// The options of every database, and of the files that it ingests.
pub(super) fn common() -> Options {
    let mut options = Options::default()
        .get_options_from_string(format!("memtable_max_range_deletions={MEMTABLE_RANGE_DELETIONS_MAX}"))
        .expect("RocksDB has this option, and only its Rust crate lacks a setter");
    options.set_paranoid_checks(true);

    // One thread flushes, and one compacts.
    options.set_max_background_jobs(2);
    options.set_max_open_files(STATE_FILES_OPEN_MAX);
    options.set_bytes_per_sync(DIRTY_BYTES_MAX);
    options.set_max_manifest_file_size(MANIFEST_BYTES_MAX);

    // The log files of RocksDB itself, called LOG.
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(1 << 20);

    options.set_compression_type(DBCompressionType::Lz4);
    let mut tables = BlockBasedOptions::default();
    tables.set_format_version(keys::SST_FORMAT);
    tables.disable_cache();
    options.set_block_based_table_factory(&tables);
    options
}

/// The options of a database that is written. Its sizes are multiples of `unit` bytes, which grows
/// with the disk's *reserve*, the free space that it should keep (`SpaceGuard::unit`).
pub(super) fn for_writing(unit: u64) -> Options {
    let mut options = common();
    // A compaction needs space for its whole output before it frees its input. With these sizes,
    // that is less than half of the reserve unless compactions are behind: see
    // `Database::compaction_bytes`.
    options.set_write_buffer_size(unit as usize);
    options.set_target_file_size_base(2 * unit);
    options.set_max_bytes_for_level_base(8 * unit);
    options.set_max_compaction_bytes(24 * unit);
    options.set_manifest_preallocation_size(unit as usize / 8);

    disable_throttle(&mut options);
    blob_files::enable(&mut options, unit);
    options
}

/// Removes the three conditions under which RocksDB limits the rate of writes. It lowers that rate
/// step by step to 16 KiB/s, at which one batch takes minutes, and the member stops serving.
fn disable_throttle(options: &mut Options) {
    const { assert!(MEMTABLES_MAX <= 3, "with more memtables, RocksDB throttles the last one") };
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    // A negative number is documented to turn this off, but `SanitizeCfOptions` raises it to 4.
    options.set_level_zero_slowdown_writes_trigger(LEVEL_0_FILES_MAX);
    options.set_level_zero_stop_writes_trigger(LEVEL_0_FILES_MAX);
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
}
