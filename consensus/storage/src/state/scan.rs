//! Reads all records of the state in the order of their keys, in batches.

use bytes::Bytes;
use rocksdb::{DB, IterateBounds, ReadOptions, SnapshotWithThreadMode};
use runtime::Fault;

use super::record::RECOVERY_HINT;

/// Bytes of a batch.
const BATCH_BYTES: usize = 256 << 10;

/// Consecutive records in one buffer.
pub(super) struct RecordBatch {
    bytes: Vec<u8>,
    /// The end of each key and of its value.
    ends: Vec<(usize, usize)>,
}

impl RecordBatch {
    /// Keys and values, which share the buffer.
    pub(super) fn records(self) -> impl ExactSizeIterator<Item = (Bytes, Bytes)> {
        let bytes = Bytes::from(self.bytes);
        let mut begin = 0;
        self.ends.into_iter().map(move |(key_end, end)| {
            let record = (bytes.slice(begin..key_end), bytes.slice(key_end..end));
            begin = end;
            record
        })
    }
}

/// Reads the records with these keys. An error is the last item.
pub(super) fn scan(
    snapshot: &SnapshotWithThreadMode<'_, DB>,
    keys: impl IterateBounds,
) -> impl Iterator<Item = Result<RecordBatch, Fault>> {
    let mut options = ReadOptions::default();
    options.set_iterate_range(keys);
    // Each file of level 0 gets a buffer of this size.
    options.set_readahead_size(BATCH_BYTES);
    let mut iterator = snapshot.raw_iterator_opt(options);
    iterator.seek_to_first();

    let mut remaining = Some(iterator);
    std::iter::from_fn(move || {
        let iterator = remaining.as_mut()?;
        let mut batch = RecordBatch { bytes: Vec::with_capacity(BATCH_BYTES), ends: Vec::new() };
        while let Some((key, value)) = iterator.item() {
            if !batch.ends.is_empty() && batch.bytes.len() + key.len() + value.len() > BATCH_BYTES {
                return Some(Ok(batch));
            }
            batch.bytes.extend_from_slice(key);
            let key_end = batch.bytes.len();
            batch.bytes.extend_from_slice(value);
            batch.ends.push((key_end, batch.bytes.len()));
            iterator.next();
        }

        let status = iterator.status();
        remaining = None;
        match status {
            Ok(()) => (!batch.ends.is_empty()).then_some(Ok(batch)),
            Err(error) => Some(Err(read_error(&error))),
        }
    })
}

pub(super) fn read_error(error: &rocksdb::Error) -> Fault {
    rejected_data("the state cannot be read", error)
}

/// The fault for data that RocksDB rejects: damage, or a file format of a newer build.
pub(super) fn rejected_data(finding: &str, error: &rocksdb::Error) -> Fault {
    // RocksDB has the same error code for both.
    if error.as_ref().contains("unsupported format_version") {
        return Fault::newer_build(format_args!("{finding} ({error})"));
    }

    // RocksDB repeats the kind of an error that it has wrapped.
    let error = error.as_ref().replace("Corruption: Corruption: ", "Corruption: ");
    Fault::Damaged(format!("{finding} ({error}). {RECOVERY_HINT}"))
}
