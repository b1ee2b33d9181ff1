//! Packs the history of many transactions into one record on disk.
//!
//! The *history* is the recent changes, from which clients receive the watch events that they have
//! missed. Each write adds one transaction to it. None is changed later, and the oldest are deleted
//! in order. As individual records, they would be most of what RocksDB sorts, writes and compacts
//! under load. Snapshots do contain them as individual records.

use bytes::Bytes;
use machine::{Record, RecordKey};
use prost::Message;
use proto::limits::BLOB_BYTES_MIN;
use proto::{Zxid, state};
use runtime::Fault;

use super::keys;
use super::record;

/// Bytes of history after which a record is full. It is small, because the record stays until its
/// last transaction is deleted, and should not go into a blob file.
const RECORD_BYTES: usize = BLOB_BYTES_MIN / 2;

/// Packs the history of transactions, which come in order. Returns keys and values.
pub(super) fn pack<'a>(transactions: impl Iterator<Item = (Zxid, &'a Record)>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut packs = Vec::new();
    let mut past = state::Past::default();
    let mut bytes = 0;

    let mut transactions = transactions.peekable();
    while let Some((zxid, transaction)) = transactions.next() {
        let history = Bytes::from(record::encode(transaction));
        bytes += history.len();
        past.transactions.push(state::PastTransaction { zxid: zxid.get(), history });
        if bytes >= RECORD_BYTES || transactions.peek().is_none() {
            packs.push((keys::packed_history(zxid), past.encode_to_vec()));
            past = state::Past::default();
            bytes = 0;
        }
    }
    packs
}

/// Unpacks the transactions newer than `pruned_to`, each as an encoded record.
///
/// # Errors
/// A [`Fault`] if the record cannot be decoded.
pub(super) fn unpack(
    pack: Bytes,
    pruned_to: Zxid,
) -> Result<impl Iterator<Item = (RecordKey, Bytes)> + use<>, Fault> {
    let past = state::Past::decode(pack).map_err(|error| {
        Fault::newer_build(format_args!("the history in the state cannot be decoded ({error})"))
    })?;

    let transactions = past.transactions.into_iter().map(|past| (Zxid::new(past.zxid), past.history));
    Ok(transactions
        .filter(move |(zxid, _)| *zxid > pruned_to)
        .map(|(zxid, history)| (RecordKey::History(zxid), history)))
}

#[cfg(test)]
mod tests {
    use machine::{ChangeKind, HistoryChange, HistoryRecord};
    use proto::ZnodePath;

    use super::*;

    fn transaction(zxid: u64) -> (Zxid, Record) {
        let path = ZnodePath::parse(&format!("/{}/{zxid}", "x".repeat(100))).unwrap();
        let changes = [HistoryChange { path, kind: ChangeKind::Created, acls: None }].into_iter().collect();
        (Zxid::new(zxid), Record::History(HistoryRecord { zxid: Zxid::new(zxid), changes }))
    }

    #[test]
    fn unpack_returns_all_but_deleted_transactions() {
        let transactions: Vec<_> = (1..=1_000).map(transaction).collect();
        let packs = pack(transactions.iter().map(|(zxid, record)| (*zxid, record)));

        assert!(packs.len() > 1 && packs.iter().all(|(_, pack)| pack.len() < BLOB_BYTES_MIN));
        assert_eq!(
            packs[packs.len() - 1].0,
            keys::packed_history(Zxid::new(1_000)),
            "the key contains the last transaction"
        );

        let unpacked = packs.into_iter().flat_map(|(_, pack)| unpack(pack.into(), Zxid::new(7)).unwrap());
        let unpacked: Vec<_> =
            unpacked.map(|(key, history)| (record::decode(key.clone(), history).unwrap(), key)).collect();
        let expected: Vec<_> = transactions
            .into_iter()
            .skip(7)
            .map(|(zxid, record)| (record, RecordKey::History(zxid)))
            .collect();
        assert_eq!(unpacked, expected);
    }

    #[test]
    fn invalid_pack_is_that_of_a_newer_build() {
        assert!(matches!(unpack(Bytes::from_static(b"\x0a\xff"), Zxid::ZERO).err(), Some(Fault::Other(_))));
        assert_eq!(pack(std::iter::empty()), []);
    }
}
