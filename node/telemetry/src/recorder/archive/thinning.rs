//! Chooses the records to keep when the archive is full.
//!
//! Records belong to nested groups: a kind contains top-level znodes, these contain their children,
//! and so on. At each level, the groups are served round-robin, each with its newest record first.
//! So a group loses a record only if no sibling group holds more bytes, and space that one group
//! does not need goes to the others.
//!
//! For example, if one group has the records a1 to a4 and another has only b1, all of one size,
//! then a1 is dropped first, then a2, then a3. b1 stays, even if it is the oldest of all.
use std::cmp::Reverse;
use std::sync::Arc;

use machine::Millis;
use proto::limits::ARCHIVE_AGE;

use super::file::encode;
use super::record::{Groups, Record};

/// The approximate memory that a record takes in addition to the length of its line in the file.
const ENTRY_BYTES: usize = 128;

/// A record in the archive.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) record: Record,
    /// At least its size in the file, and about its size in memory.
    pub(super) bytes: usize,
    groups: Groups,
}

/// The priority of an entry when the archive is thinned.
struct Rank {
    groups: Groups,
    /// The bytes of the entries that rank ahead of it within its group at the current level.
    ahead: usize,
    /// The index of the entry, which follows the arrival order.
    index: usize,
}

impl Entry {
    pub(super) fn new(record: Record) -> Self {
        Self { bytes: encode(&record).len() + ENTRY_BYTES, groups: record.groups(), record }
    }
}

/// Drops the entries older than a week, and then more until the rest fits into `bytes`. Returns the
/// groups of the entries that were dropped for lack of space.
pub(super) fn thin(entries: &mut Vec<Arc<Entry>>, bytes: usize, now: Millis) -> Vec<Groups> {
    entries.retain(|entry| now.saturating_sub(entry.record.time()) <= ARCHIVE_AGE.as_millis() as Millis);

    let mut ranks = rank_all(entries);
    let fitting = ranks.partition_point(|rank| rank.ahead + entries[rank.index].bytes <= bytes);
    let dropped = ranks.drain(fitting..).map(|rank| rank.groups).collect();

    ranks.sort_unstable_by_key(|rank| rank.index);
    *entries = ranks.iter().map(|rank| entries[rank.index].clone()).collect();
    dropped
}

/// Orders the entries by priority, highest first.
fn rank_all(entries: &[Arc<Entry>]) -> Vec<Rank> {
    let ranks =
        entries.iter().enumerate().map(|(index, entry)| Rank { groups: entry.groups, ahead: 0, index });
    let mut ranks: Vec<Rank> = ranks.collect();

    // This makes every group contiguous, at every level.
    ranks.sort_unstable_by_key(|rank| rank.groups);

    // From the narrowest groups up to the one that has all entries.
    for depth in (0..=Groups::default().len()).rev() {
        for group in ranks.chunk_by_mut(|one, other| one.groups[..depth] == other.groups[..depth]) {
            interleave_subgroups(group, entries);
        }
    }
    ranks
}

/// Interleaves the subgroups by their bytes, and recomputes `ahead` for the whole group.
fn interleave_subgroups(group: &mut [Rank], entries: &[Arc<Entry>]) {
    group.sort_by_key(|rank| (rank.ahead, Reverse(rank.index)));

    let mut ahead = 0;
    for rank in group {
        rank.ahead = ahead;
        ahead += entries[rank.index].bytes;
    }
}
