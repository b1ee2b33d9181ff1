//! Collects changes of the log that are written atomically.

use openraft::entry::RaftEntry;

use super::record::{self, EncodedEntry};
use crate::raft::types::Entry;

/// Changes of the log, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct LogBatch {
    changes: Vec<LogChange>,
}

/// One change of the log.
#[derive(Clone, Debug)]
pub(super) enum LogChange {
    /// Sets a metadata record.
    Put { key: &'static [u8], value: Vec<u8> },
    /// Deletes a metadata record.
    Delete { key: &'static [u8] },
    /// Appends an entry.
    Entry { index: u64, record: EncodedEntry },
    /// Removes the entries from `from` on.
    Truncate { from: u64 },
    /// Removes the entries before `end`.
    Purge { end: u64 },
}

impl LogBatch {
    /// Sets a metadata record.
    pub(super) fn put(&mut self, key: &'static [u8], value: impl Into<Vec<u8>>) {
        self.changes.push(LogChange::Put { key, value: value.into() });
    }

    /// Deletes a metadata record.
    pub(super) fn delete(&mut self, key: &'static [u8]) {
        self.changes.push(LogChange::Delete { key });
    }

    /// Appends entries.
    pub(super) fn put_entries(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.put_record(entry.index(), record::encode(entry));
        }
    }

    /// Appends an encoded entry.
    pub(super) fn put_record(&mut self, index: u64, record: EncodedEntry) {
        self.changes.push(LogChange::Entry { index, record });
    }

    /// Removes the entries from `from` on.
    pub(super) fn truncate(&mut self, from: u64) {
        self.changes.push(LogChange::Truncate { from });
    }

    /// Removes the entries before `end`.
    pub(super) fn purge(&mut self, end: u64) {
        self.changes.push(LogChange::Purge { end });
    }

    /// The changes, in order.
    pub(super) fn changes(&self) -> &[LogChange] {
        &self.changes
    }
}
