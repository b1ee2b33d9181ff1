//! Caches the term and fingerprint of each log entry, so that no check waits for the disk.
//!
//! A *fingerprint* is a hash that tells apart entries with the same term and index, so that
//! diverged logs can be detected ([`lineage`](crate::lineage)).

use std::collections::VecDeque;

use super::fingerprint::Fingerprint;
use crate::raft::types::{Entry, LogId, term_of};

/// The fingerprints of consecutive entries, at 16 bytes each.
#[derive(Debug, Default)]
pub(crate) struct EntryFingerprints {
    /// The index of the first one.
    start: u64,
    /// The term and the fingerprint of each entry.
    entries: VecDeque<(u64, Fingerprint)>,
}

impl EntryFingerprints {
    /// Begins a log after its purge point.
    pub(crate) fn after(purged: Option<LogId>) -> Self {
        purged.map_or_else(Self::default, |purged| Self::only(purged, Fingerprint::UNKNOWN))
    }

    /// A log with a single entry.
    pub(super) fn only(at: LogId, fingerprint: Fingerprint) -> Self {
        Self { start: at.index(), entries: VecDeque::from([(term_of(Some(at)), fingerprint)]) }
    }

    /// Adds the next entry of the log.
    pub(crate) fn push(&mut self, entry: &Entry) {
        // The log may continue after a snapshot.
        if entry.log_id.index() != self.end() {
            *self = Self { start: entry.log_id.index(), entries: VecDeque::new() };
        }
        let previous = self.entries.back().map_or(Fingerprint::UNKNOWN, |(_, previous)| *previous);
        self.entries.push_back((term_of(Some(entry.log_id)), previous.next(entry)));
    }

    /// The index of the first entry.
    pub(super) fn start(&self) -> u64 {
        self.start
    }

    /// The index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    /// The entry at `index`.
    pub(super) fn get(&self, index: u64) -> Option<(LogId, Fingerprint)> {
        let (term, fingerprint) = self.entries.get(usize::try_from(index.checked_sub(self.start)?).ok()?)?;
        Some((LogId::new_term_index(*term, index), *fingerprint))
    }

    /// Whether the log has this entry.
    pub(super) fn contains(&self, at: LogId) -> bool {
        self.get(at.index()).is_some_and(|(found, _)| found == at)
    }

    /// Removes the entries from `index` on.
    pub(super) fn truncate(&mut self, index: u64) {
        self.entries.truncate(usize::try_from(index.saturating_sub(self.start)).unwrap_or(usize::MAX));
    }

    /// Removes the entries before `index`.
    pub(super) fn purge(&mut self, index: u64) {
        let count = index.min(self.end()).saturating_sub(self.start);
        self.entries.drain(..usize::try_from(count).unwrap_or(0));
        self.start += count;
    }
}
