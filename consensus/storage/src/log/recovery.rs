//! Loads the log when it is opened: verifies all entries, and decodes the metadata records.
//!
//! Despite its name, this file does not implement *voter recovery*, in which a member that starts
//! with an empty log regains its vote. It only loads the flags that record the progress of that
//! procedure. See `docs/internals/voter-recovery.md`.

use std::ops::Range;

use openraft::entry::RaftEntry;
use prost::Message;
use proto::{ClusterId, MemberId, log, state};
use runtime::Fault;

use super::entry_cache::{EntryCache, Ticket};
use super::keys;
use super::record::{self, RECOVERY_HINT};
use crate::incarnations::{Incarnation, IncarnationTable};
use crate::lineage::EntryFingerprints;
use crate::raft::convert;
use crate::raft::types::{Entry, LogId, Vote};

/// The ticket of all entries that are loaded from disk. The cache uses tickets to track which
/// appends are saved, and those of new appends start at 1.
const LOADED_TICKET: Ticket = 0;

/// A log on disk, real or simulated.
pub(super) trait LogReader {
    /// The metadata record with this key, if it exists.
    fn metadata(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fault>;

    /// The entries from `from` on, in order.
    fn entries(&self, from: u64) -> Box<dyn Iterator<Item = Result<Entry, Fault>> + '_>;
}

/// The content of a log, as read from disk.
pub(super) struct LogContents {
    /// The newest entries, and the bounds of the log.
    pub(super) cache: EntryCache,
    /// A hash of each entry, by which members detect diverged logs.
    pub(super) fingerprints: EntryFingerprints,
    pub(super) vote: Option<Vote>,
    /// The last commit index that was saved.
    pub(super) committed: Option<LogId>,
    /// Voter recovery has not finished. The next four flags are set only during it.
    pub(super) is_recovering: bool,
    /// This log replaces one with which this member may have voted.
    pub(super) may_have_lost_votes: bool,
    /// This member knows the terms of enough peers, so its acknowledgements may count toward a
    /// quorum.
    pub(super) may_promise: bool,
    /// This log is known to lack no acknowledged write, although it is new. The name does not mean
    /// that it was emptied.
    pub(super) is_cleared: bool,
    /// This log was created without a state, so all its content comes from a leader.
    pub(super) began_empty: bool,
    /// The cluster id, if this member knows it.
    pub(super) cluster: Option<ClusterId>,
    /// The highest known incarnation of each member, which orders the logs of one member id.
    pub(super) incarnations: IncarnationTable,
    /// The server lines in `zoo.cfg` at the last start, and which of them an operator has edited so
    /// that they override the addresses in the log. See `membership/file_edits.rs`.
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
        // The commit index is written after the entries that it covers, so it is normally not ahead
        // of them. The `min` is a safeguard, because openraft could not start with such an index.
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
/// Returns a cache with the newest `memory` bytes of them, and the fingerprints of all.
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

        // The entry is already on disk, so mark it as saved, which allows the cache to evict it.
        cache.append([entry], LOADED_TICKET);
        cache.saved(LOADED_TICKET);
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

/// Reads the incarnations, which are stored as pairs of big-endian numbers: member id, incarnation.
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

/// The index of the entry after this one, or 0 for `None`.
pub(super) fn next_index(purged: Option<LogId>) -> u64 {
    purged.map_or(0, |purged| purged.index() + 1)
}

/// The fault for a log in which entry `found` comes in place of entry `expected`.
pub(super) fn gap(expected: u64, found: u64) -> Fault {
    Fault::Damaged(format!(
        "the log has a gap: entry {expected} is missing, the next one is {found}. {RECOVERY_HINT}"
    ))
}

fn invalid_metadata(key: &[u8]) -> Fault {
    Fault::newer_build(format_args!("metadata record {key:?} of the log cannot be decoded"))
}
