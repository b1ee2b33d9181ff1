//! Computes a checksum of the replicated state, for comparison between members.
//!
//! Each record is hashed by itself, and the hashes are added up, so the order of the records does
//! not matter. The hash function is standardised and has no seed, because members of different
//! releases compare the results.
//!
//! The [deletion logs](crate::watch::Deletions) are left out, because they may differ.

use proto::{Acl, ClusterId, Zxid};
use xxhash_rust::xxh3::xxh3_64;

use crate::event_id::ChangeId;
use crate::history::HistoryRecord;
use crate::level::FeatureLevel;
use crate::outcome::ChangeKind;
use crate::records::{Record, ZnodeRecord};
use crate::session::Session;
use crate::watch::WatchRecord;
use crate::znode::ZnodeKind;

/// The checksum of records that are added one by one, in any order. Over all records of a state, it
/// is the checksum of the state.
#[derive(Debug, Default)]
pub struct Digest {
    encoder: RecordEncoder,
    sum: u64,
}

impl Digest {
    /// Adds a record.
    pub fn add(&mut self, record: &Record) {
        if !record.is_in_digest() {
            return;
        }
        self.encoder.buffer.clear();
        self.encoder.record(record);
        self.sum = self.sum.wrapping_add(xxh3_64(&self.encoder.buffer));
    }

    /// The checksum of all added records.
    pub const fn get(&self) -> u64 {
        self.sum
    }
}

/// The checksum of these records.
pub(crate) fn of(records: impl Iterator<Item = Record>) -> u64 {
    let mut digest = Digest::default();
    records.for_each(|record| digest.add(&record));
    digest.get()
}

/// Encodes a record for hashing: all its fields, so that different records have different bytes.
/// The encoding is never stored or sent.
#[derive(Debug, Default)]
struct RecordEncoder {
    buffer: Vec<u8>,
}

impl RecordEncoder {
    fn record(&mut self, record: &Record) {
        match record {
            Record::Globals(globals) => {
                self.tag(0);
                self.number(globals.last_zxid.get());
                self.signed(globals.now);
                self.number(globals.pruned_to.get());
                self.number(globals.cluster.map_or(0, ClusterId::get));
                // Builds from before feature levels compute the digest without it.
                if globals.feature_level != FeatureLevel::FIRST {
                    self.number(u64::from(globals.feature_level.number()));
                }
            }
            Record::Session(session) => {
                self.tag(1);
                self.session(session);
            }
            Record::Znode(znode) => {
                self.tag(2);
                self.znode(znode);
            }
            Record::History(history) => {
                self.tag(3);
                self.history(history);
            }
            Record::Watch(record) => {
                self.tag(4);
                self.watch(record);
            }
            Record::Reconfiguration(record) => {
                self.tag(5);
                self.signed(record.session.to_wire());
                self.number(record.attachment.get());
                self.number(record.seq.get());
                for line in &record.lines {
                    self.bytes(line.as_bytes());
                }
            }
            Record::Deletions(_) => {}
        }
    }

    fn session(&mut self, session: &Session) {
        self.signed(session.id.to_wire());
        self.bytes(&session.password);
        self.number(u64::from(session.timeout_ms));
        self.number(session.attachment.get());
        self.number(session.next_seq.get());
        self.number(session.connection.member.get());
        self.number(session.connection.boot);
        self.number(session.connection.number);
        self.bytes(session.address.as_bytes());
        self.number(session.seen_at_reconnect.len() as u64);
        for seen in &session.seen_at_reconnect {
            self.number(seen.get());
        }
        // Older releases have neither field. Both are zero in their states, and then must not
        // change the hash.
        if (session.received, session.last_watch_update) != (Zxid::ZERO, 0) {
            self.number(session.received.get());
            self.number(session.last_watch_update);
        }
        // The same holds for this field below level 5.
        if session.sent_until != ChangeId::default() {
            self.tag(1);
            self.number(session.sent_until.zxid.get());
            self.number(session.sent_until.ordinal.into());
        }
    }

    fn znode(&mut self, znode: &ZnodeRecord) {
        self.bytes(znode.path.as_bytes());
        match &znode.data {
            None => self.tag(0),
            Some(data) => {
                self.tag(1);
                self.bytes(data);
            }
        }
        self.acl(&znode.acl);
        for zxid in [znode.czxid, znode.mzxid, znode.pzxid] {
            self.number(zxid.get());
        }
        for time in [znode.ctime, znode.mtime] {
            self.signed(time);
        }
        for count in [znode.version, znode.aversion, znode.children_created] {
            self.signed(i64::from(count));
        }
        match znode.kind {
            ZnodeKind::Persistent => self.tag(0),
            ZnodeKind::Ephemeral(owner) => {
                self.tag(1);
                self.signed(owner.to_wire());
            }
            ZnodeKind::Container => self.tag(2),
            ZnodeKind::Ttl(ttl) => {
                self.tag(3);
                self.signed(ttl);
            }
        }
    }

    fn history(&mut self, history: &HistoryRecord) {
        self.number(history.zxid.get());
        for change in &history.changes {
            self.bytes(change.path.as_bytes());
            self.tag(match change.kind {
                ChangeKind::Created => 1,
                ChangeKind::Deleted => 2,
                ChangeKind::DataChanged => 3,
            });
            match &change.acls {
                None => self.tag(0),
                Some(acls) => {
                    self.tag(1);
                    self.acl(&acls.own);
                    self.acl(&acls.parent);
                }
            }
        }
    }

    fn watch(&mut self, record: &WatchRecord) {
        self.signed(record.session.to_wire());
        self.bytes(record.path.as_bytes());
        for watch in &record.watches {
            self.tag(watch.kind as u8);
            self.number(watch.set_at.get());
            match (watch.fired, watch.missed_deletion) {
                (None, None) => self.tag(0),
                (None, Some(deletion)) => {
                    self.tag(2);
                    self.number(deletion.get());
                }
                (Some(fired), _) => {
                    self.tag(1);
                    self.number(fired.zxid.get());
                    self.signed(i64::from(fired.kind.to_wire()));
                }
            }
        }
        for tombstone in &record.tombstones {
            // A separator: no kind of watch has the number 0.
            self.tag(0);
            self.tag(tombstone.kind as u8);
            self.number(tombstone.by.attachment.get());
            self.number(tombstone.by.number);
        }
    }

    fn acl(&mut self, acl: &[Acl]) {
        self.number(acl.len() as u64);
        for Acl { permissions, id } in acl {
            self.signed(i64::from(permissions.bits()));
            self.bytes(id.scheme.as_bytes());
            self.bytes(id.id.as_bytes());
        }
    }

    /// Adds the byte that tells the variants of an enum apart.
    fn tag(&mut self, tag: u8) {
        self.buffer.push(tag);
    }

    fn number(&mut self, number: u64) {
        self.buffer.extend_from_slice(&number.to_le_bytes());
    }

    fn signed(&mut self, number: i64) {
        self.buffer.extend_from_slice(&number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.buffer.extend_from_slice(bytes);
    }
}
