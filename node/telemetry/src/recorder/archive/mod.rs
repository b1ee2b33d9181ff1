//! Keeps rare records for a week, also through restarts.
//!
//! A ring drops its oldest record, so light load displaces last night's deletion within an hour.
//! The archive drops records of the group that has the most instead: a queue whose items are
//! deleted all day displaces only its own items.
//!
//! 1. Apply puts a deletion, an ACL change or an expiry into the [`inbox`], which only appends.
//! 2. Every second, and before each search, [`Archive::settle`] makes [`record`]s of the inbox.
//!    If they no longer fit, [`thinning`] chooses those that stay.
//! 3. A thread of its own copies the records to the [`mod@file`], and reads it after a start.
//!
//! Searches read the memory, and nobody waits for the file. So a disk that is slow, full or damaged
//! costs records after a restart, and nothing else.
//!
//! Any record may be missing here. So a record proves what it says, and its absence proves nothing.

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
    /// Lock it before the inbox. Apply never locks it.
    kept: Mutex<Kept>,
    bytes_max: usize,
}

/// The records in the order of their arrival.
#[derive(Debug, Default)]
struct Kept {
    entries: Vec<Arc<Entry>>,
    bytes: usize,
    thinnings: u64,
}

/// How far a copy of the archive reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    thinnings: u64,
    entries: usize,
}

impl Archive {
    pub(super) fn new(share: usize) -> Self {
        Self { inbox: Mutex::new(Inbox::new(share)), kept: Mutex::default(), bytes_max: 16 * share }
    }

    /// The inbox. Apply waits while it is locked.
    pub(super) fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock()
    }

    /// Keeps the content of the inbox and these records. It blocks while it thins the archive.
    pub fn settle(&self, records: Vec<Record>, now: Millis) {
        let mut kept = self.kept.lock();
        let arrived = self.inbox().take();
        for entry in arrived.into_records().chain(records).map(Entry::new) {
            kept.bytes += entry.bytes;
            kept.entries.push(Arc::new(entry));
        }
        if kept.bytes > self.bytes_max {
            // The free quarter spreads the cost of thinning, and of a new file, over many records.
            let frequent = thinning::thin(&mut kept.entries, self.bytes_max / 4 * 3, now);
            kept.bytes = kept.entries.iter().map(|entry| entry.bytes).sum();
            kept.thinnings += 1;
            self.inbox().set_frequent(frequent);
        }
    }

    /// Returns what `select` makes of at most `count` records, newest first. It blocks. After a
    /// crash, a record may occur twice.
    pub fn search<T>(&self, count: usize, mut select: impl FnMut(&Record) -> Option<T>) -> Vec<T> {
        self.settle(Vec::new(), consensus::wall());
        self.kept.lock().entries.iter().rev().filter_map(|entry| select(&entry.record)).take(count).collect()
    }

    /// Puts the entries of earlier runs before those of this one, and returns where they end.
    fn restore(&self, earlier: Vec<Arc<Entry>>) -> Position {
        let mut kept = self.kept.lock();
        let position = Position { thinnings: kept.thinnings, entries: earlier.len() };
        kept.bytes += earlier.iter().map(|entry| entry.bytes).sum::<usize>();
        kept.entries.splice(..0, earlier);
        position
    }

    /// Returns the entries that a copy lacks, and where they end. They are all entries if the copy
    /// has some that were dropped.
    fn entries_after(&self, copied: Option<Position>) -> (Vec<Arc<Entry>>, Position) {
        let kept = self.kept.lock();
        let first = copied.filter(|it| it.thinnings == kept.thinnings).map_or(0, |it| it.entries);
        (kept.entries[first..].to_vec(), Position { thinnings: kept.thinnings, entries: kept.entries.len() })
    }
}

#[cfg(test)]
mod tests;
