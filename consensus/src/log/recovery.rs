//! Reads and verifies a whole log when it is opened.

use std::ops::Range;

use openraft::entry::RaftEntry;
use prost::Message;
use proto::{ClusterId, MemberId, log, state};

use super::entry_cache::EntryCache;
use super::keys;
use super::record::{self, RECOVERY_HINT};
use crate::Fault;
use crate::lineage::EntryFingerprints;
use crate::membership::incarnations::{Incarnation, IncarnationTable};
use crate::raft::convert;
use crate::raft::types::{Entry, LogId, Vote};

/// A log on disk, real or simulated.
pub(super) trait LogReader {
    /// The metadata record with this key, if it exists.
    fn metadata(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fault>;

    /// The entries from `from` on, in order.
    fn entries(&self, from: u64) -> Box<dyn Iterator<Item = Result<Entry, Fault>> + '_>;
}

/// The content of a log, as read from disk.
pub(super) struct LogContents {
    pub(super) cache: EntryCache,
    pub(super) fingerprints: EntryFingerprints,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// Voter recovery has not finished.
    pub(super) is_recovering: bool,
    /// This log replaces one with which this member may have voted.
    pub(super) may_have_lost_votes: bool,
    /// This member knows the terms of enough peers to follow a leader.
    pub(super) may_promise: bool,
    /// This log is new, but lacks no acknowledged write.
    pub(super) is_cleared: bool,
    /// This log was created without a state.
    pub(super) began_empty: bool,
    /// The cluster id, if this member knows it.
    pub(super) cluster: Option<ClusterId>,
    pub(super) incarnations: IncarnationTable,
    pub(super) file_edits: Option<log::FileEdits>,
}

/// Reads the whole log once, and keeps up to `memory` bytes of it in memory. This finds damage
/// before the member votes, not when a follower needs the entry.
pub(super) fn load(log: &dyn LogReader, memory: usize) -> Result<LogContents, Fault> {
    let purged = purge_point(log)?;
    let (cache, fingerprints) = check_sequence(purged, log.entries(next_index(purged)), memory)?;
    let committed =
        decode_metadata::<state::Position>(log, &keys::COMMITTED_KEY)?.map(convert::decode_log_id);
    let recovery_record = log.metadata(&keys::RECOVERY_KEY)?;
    let flags = recovery_record.as_deref().and_then(<[u8]>::first).copied().unwrap_or(0);
    let has_flag = |flag: u8| flags & flag != 0;

    Ok(LogContents {
        is_recovering: recovery_record.is_some(),
        may_have_lost_votes: has_flag(keys::MAY_HAVE_LOST_VOTES),
        may_promise: has_flag(keys::MAY_PROMISE),
        is_cleared: has_flag(keys::CLEARED),
        began_empty: has_flag(keys::BEGAN_EMPTY),
        file_edits: decode_metadata(log, &keys::FILE_EDITS_KEY)?,
        cluster: metadata_number(log, &keys::CLUSTER_KEY)?.and_then(ClusterId::new),
        incarnations: decode_incarnations(log)?,
        vote: decode_metadata::<state::Vote>(log, &keys::VOTE_KEY)?.map(convert::decode_vote),
        // Records reach the disk in one order, so this changes nothing. If they did not,
        // openraft could not start.
        committed: committed.min(cache.last()),
        cache,
        fingerprints,
    })
}

/// The last entry that was purged.
pub(super) fn purge_point(log: &dyn LogReader) -> Result<Option<LogId>, Fault> {
    Ok(decode_metadata::<state::Position>(log, &keys::PURGED_KEY)?.map(convert::decode_log_id))
}

/// Reads all entries after `purged`, and checks that they have no gap and that no log id decreases.
fn check_sequence(
    purged: Option<LogId>,
    entries: impl Iterator<Item = Result<Entry, Fault>>,
    memory: usize,
) -> Result<(EntryCache, EntryFingerprints), Fault> {
    let mut cache = EntryCache::new(purged, None, memory);
    let mut fingerprints = EntryFingerprints::after(purged);
    for (expected, entry) in (next_index(purged)..).zip(entries) {
        let entry = entry?;
        if entry.index() != expected {
            return Err(gap(expected, entry.index()));
        }
        if Some(entry.log_id()) < cache.last() {
            return Err(Fault::Damaged(format!(
                "log entry {expected} has an older term than the entry before it. {RECOVERY_HINT}"
            )));
        }

        fingerprints.push(&entry);
        cache.append([entry], 0);
        cache.saved(0);
    }
    Ok((cache, fingerprints))
}

/// Reads `range`. A missing entry is a fault. Stops once `bytes_max` is reached, but returns at
/// least one entry.
pub(super) fn read_range(
    log: &dyn LogReader,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<Entry>, Fault> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in log.entries(range.start) {
        let expected = range.start + entries.len() as u64;
        if bytes >= bytes_max || expected >= range.end {
            return Ok(entries);
        }

        let entry = entry?;
        if entry.index() != expected {
            return Err(gap(expected, entry.index()));
        }
        bytes += record::size(&entry);
        entries.push(entry);
    }

    let next = range.start + entries.len() as u64;
    if next < range.end && bytes < bytes_max {
        return Err(Fault::Damaged(format!("log entry {next} is missing. {RECOVERY_HINT}")));
    }
    Ok(entries)
}

/// Reads a metadata record that is a number.
pub(super) fn metadata_number(log: &dyn LogReader, key: &[u8]) -> Result<Option<u64>, Fault> {
    let Some(value) = log.metadata(key)? else { return Ok(None) };
    let value = value.as_slice().try_into().map_err(|_| invalid_metadata(key))?;
    Ok(Some(u64::from_be_bytes(value)))
}

fn decode_incarnations(log: &dyn LogReader) -> Result<IncarnationTable, Fault> {
    let value = log.metadata(&keys::INCARNATIONS_KEY)?.unwrap_or_default();
    let (numbers, extra_bytes) = value.as_chunks::<8>();
    let (pairs, extra_numbers) = numbers.as_chunks::<2>();
    if !extra_bytes.is_empty() || !extra_numbers.is_empty() {
        return Err(invalid_metadata(&keys::INCARNATIONS_KEY));
    }

    let pairs = pairs.iter().map(|pair| pair.map(u64::from_be_bytes));
    Ok(pairs.map(|[member, incarnation]| (MemberId::new(member), Incarnation(incarnation))).collect())
}

fn decode_metadata<M: Message + Default>(log: &dyn LogReader, key: &[u8]) -> Result<Option<M>, Fault> {
    let Some(value) = log.metadata(key)? else { return Ok(None) };
    M::decode(value.as_slice()).map(Some).map_err(|_| invalid_metadata(key))
}

pub(super) fn next_index(purged: Option<LogId>) -> u64 {
    purged.map_or(0, |purged| purged.index() + 1)
}

pub(super) fn gap(expected: u64, found: u64) -> Fault {
    Fault::Damaged(format!(
        "the log has a gap: entry {expected} is missing, the next one is {found}. {RECOVERY_HINT}"
    ))
}

fn invalid_metadata(key: &[u8]) -> Fault {
    Fault::newer_build(format_args!("metadata record {key:?} of the log cannot be decoded"))
}
