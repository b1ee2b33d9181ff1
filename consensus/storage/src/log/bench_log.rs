//! Writes a log without a member, for benchmarks.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use proto::MemberId;
use runtime::Fault;

use super::disk::{Disk, LogLimits};
use super::journal::JournalWriter;
use super::open::open_journal;
use super::write_batch::LogBatch;
use crate::raft::types::{Batch, Entry, LogId};

/// A log without a member, to measure the cost of writes.
pub struct BenchLog {
    writer: JournalWriter,
    next: u64,
}

impl BenchLog {
    /// Creates a log in an empty directory, for at most `bytes_max`.
    ///
    /// # Errors
    /// A [`Fault`] if the disk fails.
    pub fn new(dir: &Path, bytes_max: u64) -> Result<Self, Fault> {
        let (writer, _) = open_journal(dir, MemberId::new(1), Duration::ZERO, LogLimits::for_log(bytes_max))?;
        Ok(Self { writer, next: 1 })
    }

    /// Appends entries with one fsync, and purges all before them.
    ///
    /// # Errors
    /// A [`Fault`] if the disk fails.
    pub fn append(&mut self, entries: &[Bytes]) -> Result<(), Fault> {
        let mut changes = LogBatch::default();

        let entries: Vec<Entry> = (self.next..)
            .zip(entries)
            .map(|(index, entry)| {
                let payload = EntryPayload::Normal(Batch(entry.clone()));
                RaftEntry::new(LogId::new_term_index(1, index), payload)
            })
            .collect();
        changes.put_entries(&entries);
        changes.purge(self.next);
        self.next += entries.len() as u64;

        self.writer.write(changes, true)?;
        self.writer.free()
    }
}
