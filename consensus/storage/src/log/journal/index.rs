//! Indexes a journal in memory: the metadata records, and the position of each entry.
//!
//! The journal is a sequence of files, its *segments*. Each write is one *frame* with changes, such
//! as new entries or a new vote. The index is the result of applying all frames in order. See
//! [`journal`](super).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use runtime::Fault;

use super::frame::{self, DecodedChange};
use super::segment::Segment;
use crate::log::recovery::gap;

/// The metadata records and the positions of the entries.
///
/// Invariants:
/// * the entries are consecutive;
/// * their positions in the segments increase, so that the first segment can be deleted first.
#[derive(Debug, Default)]
pub(super) struct JournalIndex {
    /// The current value of each metadata record, such as the vote.
    metadata: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Index of the first entry.
    first: u64,
    /// Where each entry is stored, starting with `first`.
    positions: VecDeque<RecordPosition>,
    /// The segments in use, oldest first.
    segments: VecDeque<Arc<Segment>>,
    /// Number of deleted segments before these.
    deleted_segments: u32,
}

/// Position of the length field of an entry's record.
#[derive(Clone, Copy, Debug)]
struct RecordPosition {
    /// Number of the segment, counted since this process opened the journal.
    segment: u32,
    /// Offset in that segment.
    at: u32,
}

impl JournalIndex {
    /// The metadata records.
    pub(super) fn metadata(&self) -> &BTreeMap<Vec<u8>, Vec<u8>> {
        &self.metadata
    }

    /// Index of the first entry, or of the next one if there is none.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// The segment and the offset of an entry, if the journal has it.
    pub(super) fn position(&self, index: u64) -> Option<(Arc<Segment>, usize)> {
        let entries_before = usize::try_from(index.checked_sub(self.first)?).ok()?;
        let position = self.positions.get(entries_before)?;
        let segment = self.segments.get((position.segment - self.deleted_segments) as usize)?;
        Some((segment.clone(), position.at as usize))
    }

    /// Whether any entry is left.
    pub(super) fn has_entries(&self) -> bool {
        !self.positions.is_empty()
    }

    /// All segments, oldest first.
    pub(super) fn segments(&self) -> Vec<Arc<Segment>> {
        self.segments.iter().cloned().collect()
    }

    /// The segment that is being written.
    pub(super) fn last_segment(&self) -> Option<&Arc<Segment>> {
        self.segments.back()
    }

    /// Continues in a new segment.
    pub(super) fn add_segment(&mut self, segment: Arc<Segment>) {
        self.segments.push_back(segment);
    }

    /// Adds the changes of a frame, which start at offset `start` in the last segment. The frame's
    /// checksum was correct, so an unknown change comes from a newer build.
    pub(super) fn add_frame(&mut self, changes: &[u8], start: usize) -> Result<(), Fault> {
        let segment = self.deleted_segments + (self.segments.len() as u32).saturating_sub(1);
        for change in frame::changes(changes) {
            match change.ok_or_else(unknown_change)? {
                DecodedChange::Put { key, value } => {
                    drop(self.metadata.insert(key.to_owned(), value.to_owned()));
                }
                DecodedChange::Delete { key } => drop(self.metadata.remove(key)),
                DecodedChange::Entry { index, at } => {
                    let next = self.first + self.positions.len() as u64;
                    if self.positions.is_empty() {
                        self.first = index;
                    } else if index != next {
                        return Err(gap(next, index));
                    }
                    let at = u32::try_from(start + at).map_err(|_| unknown_change())?;
                    self.positions.push_back(RecordPosition { segment, at });
                }
                DecodedChange::Truncate { from } => self.positions.truncate(self.count_before(from)),
                DecodedChange::Purge { end } => {
                    let purged = self.count_before(end);
                    self.positions.drain(..purged);
                    self.first += purged as u64;
                }
            }
        }
        Ok(())
    }

    /// The number of entries before `index`.
    fn count_before(&self, index: u64) -> usize {
        let count = usize::try_from(index.saturating_sub(self.first)).unwrap_or(usize::MAX);
        count.min(self.positions.len())
    }

    /// Removes and returns the first segment, if it has no entry that is still needed and is not
    /// the one being written.
    pub(super) fn remove_unused_segment(&mut self) -> Option<Arc<Segment>> {
        let needed = self.positions.front().map_or(u32::MAX, |position| position.segment);
        if self.segments.len() < 2 || needed <= self.deleted_segments {
            return None;
        }
        self.deleted_segments += 1;
        self.segments.pop_front()
    }
}

fn unknown_change() -> Fault {
    Fault::newer_build("the log contains a change of an unknown kind")
}
