//! Defines the keys of the state on disk and in snapshots.
//!
//! The first byte of a key is its *tag*. Each comment below gives the layout of a key, and then its
//! value, which is mostly a message of `proto/state.proto`. Tags are permanent: never reuse or
//! renumber one.

use std::ops::{Range, RangeInclusive};

use machine::{DeletionScope, RecordKey, WatchKind};
use proto::{SessionId, ZnodePath, Zxid};

/// The formats that this version reads. Format 1 has no packed history, and format 3 has a feature
/// level above 0.
pub(super) const FORMATS: RangeInclusive<u64> = 1..=3;

/// The format that this version writes, on disk and in snapshots.
pub(super) const FORMAT: u64 = 3;

/// The `format_version` of RocksDB's table files. Fixed, because a new RocksDB may write a newer
/// one by default, which released builds cannot open.
pub(super) const SST_FORMAT: i32 = 7;

/// `tag` → format version: u64be
pub(super) const FORMAT_KEY: [u8; 1] = [1];

/// `tag` → `state.Progress`
pub(super) const PROGRESS_KEY: [u8; 1] = [2];

/// `tag` → `state.World`
const GLOBAL: u8 = 16;

/// `tag session:i64be` → `state.Session`
const SESSION: u8 = 17;

/// `tag path` → `state.Znode`
const ZNODE: u8 = 18;

/// `tag zxid:u64be` → `state.History`
const HISTORY: u8 = 19;

/// `tag session:i64be path` → `state.Watch`
const WATCH: u8 = 20;

/// `tag` → `state.Reconfiguration`
const RECONFIGURATION: u8 = 21;

/// `tag zxid:u64be` → `state.Past`, with the zxid of its last transaction; on disk only
const PACKED_HISTORY: u8 = 22;

/// `tag kind:u8 path 0:u8 number:u64be` → `state.Deletions`, from feature level 4 on. The deletions
/// of ZooKeeper have the kind 0 and an empty path.
const DELETIONS: u8 = 23;

/// The key of a record as bytes.
pub(super) fn encode(key: &RecordKey) -> Vec<u8> {
    match key {
        RecordKey::Globals => vec![GLOBAL],
        RecordKey::Session(session) => tagged(SESSION, &session.to_wire().to_be_bytes()),
        RecordKey::Znode(path) => tagged(ZNODE, path.as_str().as_bytes()),
        RecordKey::History(zxid) => tagged(HISTORY, &zxid.get().to_be_bytes()),
        RecordKey::Watch(session, path) => {
            let mut key = tagged(WATCH, &session.to_wire().to_be_bytes());
            key.extend_from_slice(path.as_str().as_bytes());
            key
        }
        RecordKey::WatchesOf(session) => tagged(WATCH, &session.to_wire().to_be_bytes()),
        RecordKey::Reconfiguration => vec![RECONFIGURATION],
        RecordKey::Deletions(scope, number) => {
            let (kind, path) = match scope {
                DeletionScope::Imported => (0, ""),
                DeletionScope::Watched(path, kind) => (*kind as u8, path.as_str()),
            };
            [&[DELETIONS, kind], path.as_bytes(), &[0], &number.to_be_bytes()].concat()
        }
    }
}

/// Decodes a key; `None` if it does not belong to the replicated state.
pub(super) fn decode(key: &[u8]) -> Option<RecordKey> {
    let (tag, rest) = key.split_first()?;
    match *tag {
        GLOBAL if rest.is_empty() => Some(RecordKey::Globals),
        SESSION => Some(RecordKey::Session(SessionId::from_wire(i64::from_be_bytes(rest.try_into().ok()?)))),
        ZNODE => Some(RecordKey::Znode(ZnodePath::parse(std::str::from_utf8(rest).ok()?).ok()?)),
        HISTORY => Some(RecordKey::History(Zxid::new(u64::from_be_bytes(rest.try_into().ok()?)))),
        WATCH => {
            let (session, path) = rest.split_first_chunk()?;
            let path = ZnodePath::parse(std::str::from_utf8(path).ok()?).ok()?;
            Some(RecordKey::Watch(SessionId::from_wire(i64::from_be_bytes(*session)), path))
        }
        RECONFIGURATION if rest.is_empty() => Some(RecordKey::Reconfiguration),
        DELETIONS => {
            let (scope, number) = rest.split_last_chunk()?;
            let scope = match scope {
                [0, 0] => DeletionScope::Imported,
                [kind, path @ .., 0] => {
                    let path = ZnodePath::parse(std::str::from_utf8(path).ok()?).ok()?;
                    DeletionScope::Watched(path, WatchKind::from_number((*kind).into())?)
                }
                _ => return None,
            };
            Some(RecordKey::Deletions(scope, u64::from_be_bytes(*number)))
        }
        _ => None,
    }
}

/// The key of packed history whose last transaction is `last`.
pub(super) fn packed_history(last: Zxid) -> Vec<u8> {
    tagged(PACKED_HISTORY, &last.get().to_be_bytes())
}

/// All keys of history from `first` up to and including `last`, packed or not.
pub(super) fn history_between(first: Zxid, last: Zxid) -> [Range<Vec<u8>>; 2] {
    let key = |tag, zxid: Zxid| tagged(tag, &zxid.get().to_be_bytes());
    [HISTORY, PACKED_HISTORY].map(|tag| key(tag, first)..key(tag, last.next()))
}

/// All keys of history that is not packed, as in a snapshot.
pub(super) fn unpacked_history() -> Range<Vec<u8>> {
    vec![HISTORY]..vec![HISTORY + 1]
}

/// All keys of the deletions that have left the history.
pub(super) fn deletions() -> Range<Vec<u8>> {
    vec![DELETIONS]..vec![DELETIONS + 1]
}

/// All keys of the watches of a session.
pub(super) fn watches_of(session: SessionId) -> Range<Vec<u8>> {
    let start = encode(&RecordKey::WatchesOf(session));
    // Every path begins with a slash.
    let end = [&start[..], &[b'/' + 1]].concat();
    start..end
}

/// Whether the key belongs to packed history.
pub(super) fn is_packed_history(key: &[u8]) -> bool {
    key.first() == Some(&PACKED_HISTORY)
}

/// Whether the record describes the database, not the replicated state.
pub(super) fn is_metadata(key: &[u8]) -> bool {
    key == FORMAT_KEY || key == PROGRESS_KEY
}

fn tagged(tag: u8, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + rest.len());
    key.push(tag);
    key.extend_from_slice(rest);
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_survives_a_round_trip() {
        for key in [
            RecordKey::Globals,
            RecordKey::Session(SessionId::from_wire(0x0100_0000_0000_0007)),
            RecordKey::Znode(ZnodePath::root()),
            RecordKey::Znode(ZnodePath::parse("/a/b").unwrap()),
            RecordKey::History(Zxid::new(0x1_0000_0007)),
            RecordKey::Watch(SessionId::from_wire(7), ZnodePath::root()),
            RecordKey::Reconfiguration,
            RecordKey::Deletions(DeletionScope::Imported, 0),
            RecordKey::Deletions(DeletionScope::Watched(ZnodePath::root(), WatchKind::Recursive), 256),
        ] {
            assert_eq!(decode(&encode(&key)), Some(key));
        }

        assert_eq!(decode(&FORMAT_KEY), None);
        assert_eq!(decode(&packed_history(Zxid::new(7))), None);
        assert!(
            is_packed_history(&packed_history(Zxid::new(7)))
                && !is_packed_history(&encode(&RecordKey::History(Zxid::new(7))))
        );
        assert_eq!(decode(&[SESSION, 1, 2]), None);
        assert_eq!(decode(&[HISTORY, 1, 2]), None);
        assert_eq!(decode(&[WATCH, 0, 0, 0, 0, 0, 0, 0, 7]), None);
        assert_eq!(decode(b"\x12no/slash"), None);
    }
}
