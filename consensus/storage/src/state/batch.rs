//! Encodes changes of the state for one atomic write.
//!
//! A change is a key with its new record, or with `None` for a removal. Most changes become one put
//! or delete in RocksDB. The *history*, which is the recent transactions that watches replay, is
//! the exception. New transactions are packed several to a record ([`history_pack`]). For those
//! that were *pruned* from it, the batch only notes the newest zxid, and `Database::write` deletes
//! them as a range.

use std::collections::HashSet;
use std::ops::Range;

use foldhash::fast::RandomState;
use machine::{Record, RecordKey};
use proto::Zxid;
use rocksdb::WriteBatch;

use super::write_buffer::{Changes, data_bytes};
use super::{history_pack, keys, record};

/// Changes that are written atomically.
#[derive(Default)]
pub(super) struct StateBatch {
    /// The changes in RocksDB's format, encoded on demand. `None` at first, and after an attempt to
    /// write has taken it.
    encoded: Option<WriteBatch>,
    /// The source of `encoded`, kept for a retry. The changes share their data with the tree.
    added: Vec<Changes>,
    /// The key of one of the last znodes that the batch deletes. `reclaim.rs` begins to compact
    /// there.
    pub(super) last_deleted: Option<Vec<u8>>,
    /// The newest transaction that has left the history. All older ones have left it too.
    pub(super) pruned_to: Option<Zxid>,
}

impl StateBatch {
    /// Size of the changes in bytes.
    pub(super) fn bytes(&mut self) -> usize {
        self.encoded().size_in_bytes()
    }

    /// The changes for one attempt to write them.
    pub(super) fn take_write_batch(&mut self) -> WriteBatch {
        let batch = std::mem::take(self.encoded());
        self.encoded = None;
        batch
    }

    /// Adds the changes of log entries.
    pub(super) fn add(&mut self, changes: Changes) {
        let deleted =
            changes.iter().rfind(|(key, record)| record.is_none() && matches!(key, RecordKey::Znode(_)));
        if let Some((key, _)) = deleted {
            self.last_deleted = Some(keys::encode(key));
        }
        self.pruned_to = self.pruned_to.max(pruned_to(&changes));

        if let Some(batch) = &mut self.encoded {
            encode(&changes, batch);
        }
        self.added.push(changes);
    }

    fn encoded(&mut self) -> &mut WriteBatch {
        self.encoded.get_or_insert_with(|| {
            // Allocate up front: a growing batch would copy its large values several times.
            let data: usize = self.added.iter().flatten().map(data_bytes).sum();
            let mut batch = WriteBatch::with_capacity_bytes(data + data / 8);
            self.added.iter().for_each(|changes| encode(changes, &mut batch));
            batch
        })
    }
}

fn encode(changes: &[(RecordKey, Option<Record>)], batch: &mut WriteBatch) {
    for (key, record) in last_changes(changes) {
        if let Some(Record::Globals(_)) = record {
            // The state may have been opened in an earlier format.
            batch.put(keys::FORMAT_KEY, keys::FORMAT.to_be_bytes());
        }

        if let RecordKey::WatchesOf(session) = key {
            let Range { start, end } = keys::watches_of(*session);
            batch.delete_range(start, end);
            continue;
        }

        let encoded = keys::encode(key);
        match record {
            Some(record) => batch.put(encoded, record::encode(record)),
            None => batch.delete(encoded),
        }
    }

    encode_history(changes, batch);
}

/// Adds the transactions that are still in the history after these changes.
fn encode_history(changes: &[(RecordKey, Option<Record>)], batch: &mut WriteBatch) {
    let pruned_to = pruned_to(changes);
    let is_kept = |zxid: Zxid| pruned_to.is_none_or(|pruned_to| zxid > pruned_to);
    let kept = changes.iter().filter_map(|change| match change {
        (RecordKey::History(zxid), Some(record)) if is_kept(*zxid) => Some((*zxid, record)),
        _ => None,
    });

    for (key, pack) in history_pack::pack(kept) {
        batch.put(key, pack);
    }
}

/// The newest transaction that these changes remove from the history. The history is pruned in
/// order, so this removal stands for all earlier ones.
fn pruned_to(changes: &[(RecordKey, Option<Record>)]) -> Option<Zxid> {
    changes.iter().rev().find_map(|change| match change {
        (RecordKey::History(zxid), None) => Some(*zxid),
        _ => None,
    })
}

/// The last change of each key, sorted by key, because RocksDB inserts faster if each record
/// follows the previous one. Leaves out the history, which is never overwritten.
fn last_changes(changes: &[(RecordKey, Option<Record>)]) -> Vec<&(RecordKey, Option<Record>)> {
    let mut seen = HashSet::with_hasher(RandomState::default());
    let changes = changes.iter().rev().filter(|(key, _)| !matches!(key, RecordKey::History(_)));
    let mut last: Vec<_> = changes.filter(|(key, _)| seen.insert(key)).collect();
    last.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    last
}
