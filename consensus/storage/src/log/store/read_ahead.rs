//! Bounds the memory of the entries that wait for apply.
//!
//! openraft reads up to 1,024 entries while an earlier apply is still running, whatever their size.
//! Behind a slow state store, that could take a gigabyte. So it receives large entries without
//! their transactions, and apply reads each of them again when it gets there.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use proto::limits::{APPEND_BYTES_MAX, READ_AHEAD_ENTRY_BYTES_MAX};

use super::LogStore;
use crate::raft::types::{Batch, Entry, Payload};

impl LogStore {
    /// Reads these entries, and leaves the batches of the large ones empty.
    pub(super) async fn read_ahead(&self, mut range: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        while !range.is_empty() {
            let mut part = self.read(range.clone(), APPEND_BYTES_MAX).await?;
            let Some(last) = part.last() else { break };
            range.start = last.log_id.index() + 1;

            empty_large_batches(&mut part);
            if entries.is_empty() {
                entries = part;
            } else {
                entries.append(&mut part);
            }
        }
        Ok(entries)
    }

    /// Returns a committed entry with its transactions, even if it was read ahead without them.
    pub async fn complete(&self, entry: Entry) -> io::Result<Entry> {
        if !matches!(&entry.payload, Payload::Normal(Batch(batch)) if batch.is_empty()) {
            return Ok(entry);
        }

        let index = entry.log_id.index();
        match self.read(index..index + 1, usize::MAX).await?.pop() {
            Some(whole) if whole.log_id == entry.log_id => Ok(whole),
            _ => Err(io::Error::other(format!("the committed log entry {index} is missing"))),
        }
    }
}

fn empty_large_batches(entries: &mut [Entry]) {
    let bytes_max = READ_AHEAD_ENTRY_BYTES_MAX;
    #[cfg(any(test, feature = "simulation"))]
    let bytes_max = runtime::tiny_stores::limit_or(bytes_max, 100);
    let is_large =
        |entry: &Entry| matches!(&entry.payload, Payload::Normal(Batch(batch)) if batch.len() > bytes_max);
    if !entries.iter().any(is_large) {
        return;
    }

    for entry in entries {
        if let Payload::Normal(Batch(batch)) = &mut entry.payload {
            // A small batch is copied, because it may share its buffer with a large one.
            *batch = if batch.len() > bytes_max { Bytes::new() } else { Bytes::copy_from_slice(batch) };
        }
    }
}
