//! Keeps a sequence of deletions, and knows how far back it is complete.
//!
//! The tree shows when a znode was created and last written, but a deleted znode leaves no trace.
//! So deletions are the only changes that must outlast the history, for a watcher that has fallen
//! behind it.

use std::collections::VecDeque;
use std::sync::Arc;

use proto::{EventKind, ZnodePath, Zxid};

use crate::command::WatchKind;
use crate::event_id::EventId;
use crate::packed_events::{PackedEvents, WatchEvent};

/// Says which deletions a log has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DeletionScope {
    /// Those from before the other logs began: of the ZooKeeper ensemble that this one has
    /// replaced, or of a lower feature level. A client that lacks one of them is reported, but
    /// never expires.
    Imported,
    /// Those that a persistent or recursive watch at this path receives.
    Watched(ZnodePath, WatchKind),
}

/// One chunk of a log, as it is stored on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletionsRecord {
    /// Its log.
    pub scope: DeletionScope,
    /// Its place in that log.
    pub number: u64,
    /// The last deletion before this chunk. Its zxid is zero if there was none.
    pub follows: EventId,
    /// The deletions. Only the last chunk of a log may be empty.
    pub deletions: Arc<PackedEvents>,
}

/// Deletions in the order of their ids. The oldest ones may have been forgotten.
#[derive(Clone, Debug, Default)]
pub struct DeletionLog {
    /// The chunks, oldest first, with consecutive numbers.
    chunks: VecDeque<Chunk>,
    /// The number of the first chunk.
    first_number: u64,
    /// The number of deletions in all chunks.
    len: usize,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Chunk {
    /// As in [`DeletionsRecord`].
    follows: EventId,
    deletions: Arc<PackedEvents>,
}

impl DeletionLog {
    /// Estimated memory in bytes; 0 without deletions.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The id of the newest deletion.
    pub fn last_id(&self) -> Option<EventId> {
        self.chunks.back()?.deletions.last_id()
    }

    /// Appends a deletion that is later than all others.
    pub fn push(&mut self, deletion: WatchEvent<'_>) {
        if !self.chunks.back().is_some_and(|last| last.deletions.has_room(deletion.id.zxid)) {
            self.begin_chunk();
        }

        let Some(last) = self.chunks.back_mut() else { return };
        self.bytes -= last.deletions.bytes();
        Arc::make_mut(&mut last.deletions).push(deletion);
        self.bytes += last.deletions.bytes();
        self.len += 1;
    }

    /// Forgets the oldest chunk, but not more than the older half of the log. The newest deletions
    /// are the ones that a watcher may have lost with its connection.
    pub fn forget_oldest(&mut self) {
        if !self.shorten_first_chunk(self.len.div_ceil(2)) {
            self.forget_first_chunk();
        }
    }

    /// Forgets the deletions up to `zxid`. A few may stay, if the rest of their chunk is needed.
    pub(crate) fn forget_until(&mut self, zxid: Zxid) {
        let end = EventId::first_after(zxid);
        while let Some(first) = self.chunks.front() {
            match first.deletions.position(end) {
                0 => break,
                all if all == first.deletions.len() => self.forget_first_chunk(),
                count => {
                    self.shorten_first_chunk(count);
                    break;
                }
            }
        }
    }

    /// Forgets the first `count` deletions of the first chunk. Returns `false`, and changes
    /// nothing, unless some would remain and fit into a chunk.
    fn shorten_first_chunk(&mut self, count: usize) -> bool {
        let has_rest = |first: &&mut Chunk| (1..first.deletions.len()).contains(&count);
        let Some(first) = self.chunks.front_mut().filter(has_rest) else { return false };
        let Some(rest) = first.deletions.tail_from(count) else { return false };

        self.bytes = self.bytes - first.deletions.bytes() + rest.bytes();
        self.len -= count;
        *first = Chunk { follows: first.deletions.id(count - 1), deletions: Arc::new(rest) };
        true
    }

    fn forget_first_chunk(&mut self) {
        // An empty chunk stays behind, to record how far the log has forgotten.
        if self.chunks.len() == 1 {
            self.begin_chunk();
        }
        if let Some(oldest) = self.chunks.pop_front() {
            self.first_number += 1;
            self.bytes -= oldest.deletions.bytes();
            self.len -= oldest.deletions.len();
        }
    }

    /// All chunks as records, in order.
    pub fn records(&self, scope: DeletionScope) -> impl Iterator<Item = DeletionsRecord> {
        self.numbers().filter_map(move |number| self.record(&scope, number))
    }

    /// The newest deletion that was forgotten. Its zxid is zero if none was.
    pub(crate) fn forgotten_to(&self) -> EventId {
        let none = EventId { zxid: Zxid::ZERO, ordinal: 0, kind: EventKind::Deleted };
        self.chunks.front().map_or(none, |first| first.follows)
    }

    /// The number of deletions that it still has.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The deletion that the newer half of the log follows, which may be a forgotten one.
    pub(crate) fn middle(&self) -> EventId {
        let Some(mut index) = (self.len / 2).checked_sub(1) else { return self.forgotten_to() };
        for Chunk { deletions, .. } in &self.chunks {
            match index.checked_sub(deletions.len()) {
                Some(rest) => index = rest,
                None => return deletions.id(index),
            }
        }
        self.forgotten_to()
    }

    /// The first deletion at or after `place`. Its path is put together in `buffer`.
    pub(crate) fn first_from<'a>(&'a self, place: EventId, buffer: &'a mut String) -> Option<WatchEvent<'a>> {
        let is_before = |chunk: &Chunk| chunk.deletions.last_id().is_some_and(|last| last < place);
        let deletions = &self.chunks.get(self.chunks.partition_point(is_before))?.deletions;
        (!deletions.is_empty()).then(|| deletions.get(deletions.position(place), buffer))
    }

    /// The numbers of its chunks.
    pub(crate) fn numbers(&self) -> std::ops::Range<u64> {
        self.first_number..self.first_number + self.chunks.len() as u64
    }

    /// The chunk with this number.
    pub(crate) fn record(&self, scope: &DeletionScope, number: u64) -> Option<DeletionsRecord> {
        let index = usize::try_from(number.checked_sub(self.first_number)?).ok()?;
        let Chunk { follows, deletions } = self.chunks.get(index)?.clone();
        Some(DeletionsRecord { scope: scope.clone(), number, follows, deletions })
    }

    /// Adds the next chunk. Returns `false` if it does not continue the log.
    #[must_use]
    pub(crate) fn restore(&mut self, record: &DeletionsRecord) -> bool {
        if self.chunks.is_empty() {
            self.first_number = record.number;
        } else if record.number != self.numbers().end || self.last_id() != Some(record.follows) {
            return false;
        }

        self.bytes += record.deletions.bytes();
        self.len += record.deletions.len();
        self.chunks.push_back(Chunk { follows: record.follows, deletions: record.deletions.clone() });
        true
    }

    fn begin_chunk(&mut self) {
        let follows = self.last_id().unwrap_or(self.forgotten_to());
        self.chunks.push_back(Chunk { follows, deletions: Arc::default() });
    }
}
