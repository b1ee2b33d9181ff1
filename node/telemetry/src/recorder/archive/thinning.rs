//! Chooses the records that stay when the archive is full.
//!
//! Groups nest: a kind has top-level znodes, these have children, and so on. At each level, the
//! groups take turns, each with its newest record first. So a group loses a record only if no group
//! beside it has more bytes, and space that one does not need goes to the others.
use std::cmp::Reverse;
use std::sync::Arc;

use machine::Millis;
use proto::limits::ARCHIVE_AGE;

use super::file::encode;
use super::record::{Groups, Record};

/// What a record takes in memory beyond the length of its line in the file, roughly.
const ENTRY_BYTES: usize = 128;

/// A record in the archive.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) record: Record,
    /// At least its size in the file, and about its size in memory.
    pub(super) bytes: usize,
    groups: Groups,
}

/// The place of an entry in the order in which entries stay.
struct Rank {
    groups: Groups,
    /// The bytes of the entries that come before it in its group of the present level.
    ahead: usize,
    /// Its index, which follows the order of arrival.
    index: usize,
}

impl Entry {
    pub(super) fn new(record: Record) -> Self {
        Self { bytes: encode(&record).len() + ENTRY_BYTES, groups: record.groups(), record }
    }
}

/// Drops entries that are older than a week, and then others until the rest has at most `bytes`.
/// Returns the groups of these others.
pub(super) fn thin(entries: &mut Vec<Arc<Entry>>, bytes: usize, now: Millis) -> Vec<Groups> {
    entries.retain(|entry| now.saturating_sub(entry.record.time()) <= ARCHIVE_AGE.as_millis() as Millis);

    let mut ranks = rank_all(entries);
    let fitting = ranks.partition_point(|rank| rank.ahead + entries[rank.index].bytes <= bytes);
    let dropped = ranks.drain(fitting..).map(|rank| rank.groups).collect();

    ranks.sort_unstable_by_key(|rank| rank.index);
    *entries = ranks.iter().map(|rank| entries[rank.index].clone()).collect();
    dropped
}

/// Orders the entries by their claim to stay, the strongest first.
fn rank_all(entries: &[Arc<Entry>]) -> Vec<Rank> {
    let ranks =
        entries.iter().enumerate().map(|(index, entry)| Rank { groups: entry.groups, ahead: 0, index });
    let mut ranks: Vec<Rank> = ranks.collect();

    // After this, the members of each group of each level are neighbours.
    ranks.sort_unstable_by_key(|rank| rank.groups);

    // From the narrowest groups up to the one that has all entries.
    for depth in (0..=Groups::default().len()).rev() {
        for group in ranks.chunk_by_mut(|one, other| one.groups[..depth] == other.groups[..depth]) {
            interleave_subgroups(group, entries);
        }
    }
    ranks
}

/// Lets the subgroups take turns by their bytes, and counts `ahead` again for the whole group.
fn interleave_subgroups(group: &mut [Rank], entries: &[Arc<Entry>]) {
    group.sort_by_key(|rank| (rank.ahead, Reverse(rank.index)));

    let mut ahead = 0;
    for rank in group {
        rank.ahead = ahead;
        ahead += entries[rank.index].bytes;
    }
}
