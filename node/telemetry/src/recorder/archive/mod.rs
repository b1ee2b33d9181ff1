//! Keeps rare records, such as deletions and expiries, for a week and across restarts.
//!
//! A ring buffer drops its oldest record, so even light load would evict last night's deletion
//! within an hour. The archive instead drops records from the group that has the most. A queue
//! whose items are deleted all day therefore evicts only its own records.
//!
//! 1. Apply puts a deletion, an ACL change or an expiry into the [`inbox`], which only appends.
//! 2. Every second, and before each search, [`Archive::settle`] turns the inbox into [`record`]s.
//!    If the archive is then too large, it is *thinned*: [`thinning`] chooses the records to keep.
//! 3. A dedicated thread saves the records to the [`mod@file`], and loads it at startup.
//!
//! Searches read from memory, and nothing waits for the file. A slow, full or damaged disk can only
//! cause records to be missing after a restart.
//!
//! Any record may be missing here. So a record proves what it says, but a missing record proves
//! nothing.

pub mod file;
mod inbox;
mod record;
mod thinning;

use std::sync::Arc;

pub(super) use inbox::Inbox;
use machine::Millis;
use parking_lot::{Mutex, MutexGuard};
pub(crate) use record::Expiry;
pub use record::{RareChange, Record, StaleClient};
use thinning::Entry;

/// The rare records of this member.
#[derive(Debug)]
pub struct Archive {
    inbox: Mutex<Inbox>,
    /// Lock this before the inbox. Apply never locks it.
    kept: Mutex<Kept>,
    bytes_max: usize,
}

/// The records in the order of their arrival.
#[derive(Debug, Default)]
struct Kept {
    entries: Vec<Arc<Entry>>,
    bytes: usize,
    /// How often the archive has been thinned.
    thinnings: u64,
}

/// How much of the archive has been saved to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    /// How often the archive had been thinned. After another thinning, `entries` means nothing.
    thinnings: u64,
    /// The number of saved entries.
    entries: usize,
}

impl Archive {
    /// Creates an empty archive. `share` is the unit in which the recorder divides its bytes.
    pub(super) fn new(share: usize) -> Self {
        Self { inbox: Mutex::new(Inbox::new(share)), kept: Mutex::default(), bytes_max: 16 * share }
    }

    /// The inbox. Apply waits while it is locked.
    pub(super) fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock()
    }

    /// Moves the content of the inbox, and `records`, into the archive. Blocks while it thins the
    /// archive.
    pub fn settle(&self, records: Vec<Record>, now: Millis) {
        let mut kept = self.kept.lock();
        let pending = self.inbox().take();
        for entry in pending.into_records().chain(records).map(Entry::new) {
            kept.bytes += entry.bytes;
            kept.entries.push(Arc::new(entry));
        }

        if kept.bytes > self.bytes_max {
            // Freeing a quarter amortizes the cost of thinning and rewriting the file over many
            // records.
            let frequent = thinning::thin(&mut kept.entries, self.bytes_max / 4 * 3, now);
            kept.bytes = kept.entries.iter().map(|entry| entry.bytes).sum();
            kept.thinnings += 1;
            self.inbox().set_frequent(frequent);
        }
    }

    /// Returns up to `count` values that `select` extracts from the records, newest first. It
    /// blocks. After a crash, a record may occur twice.
    pub fn search<T>(&self, count: usize, mut select: impl FnMut(&Record) -> Option<T>) -> Vec<T> {
        self.settle(Vec::new(), runtime::wall());
        self.kept.lock().entries.iter().rev().filter_map(|entry| select(&entry.record)).take(count).collect()
    }

    /// Inserts the entries of earlier runs before those of this run, and returns where they end.
    fn restore(&self, earlier: Vec<Arc<Entry>>) -> Position {
        let mut kept = self.kept.lock();
        let position = Position { thinnings: kept.thinnings, entries: earlier.len() };
        kept.bytes += earlier.iter().map(|entry| entry.bytes).sum::<usize>();
        kept.entries.splice(..0, earlier);
        position
    }

    /// Returns the entries that the file lacks, and the position after them. If the archive has
    /// been thinned since it was saved, it returns all entries.
    fn entries_after(&self, saved_up_to: Option<Position>) -> (Vec<Arc<Entry>>, Position) {
        let kept = self.kept.lock();
        let first = match saved_up_to {
            Some(saved) if saved.thinnings == kept.thinnings => saved.entries,
            _ => 0,
        };
        (kept.entries[first..].to_vec(), Position { thinnings: kept.thinnings, entries: kept.entries.len() })
    }
}

#[cfg(test)]
mod tests;
