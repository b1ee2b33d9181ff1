//! Encodes and decodes log entries.
//!
//! `crc:u32le term:u64le kind:u8 payload`. The checksum covers the index of the entry and all bytes
//! after the checksum. So it detects a record that is damaged, truncated or stored under another
//! index, whatever the disk reports.

use bytes::{Buf, BufMut, Bytes};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use prost::Message;
use proto::state;
use runtime::Fault;

use crate::raft::convert;
use crate::raft::types::{Batch, Entry, LogId};

const BLANK: u8 = 0;
const BATCH: u8 = 1;
const MEMBERSHIP: u8 = 2;

const CRC_BYTES: usize = 4;

/// The bytes of the checksum, the term and the kind.
const HEADER: usize = CRC_BYTES + 8 + 1;

/// The estimated size of one member in a membership entry.
const MEMBER_BYTES: usize = 64;

/// An encoded entry. It shares a batch with its entry, because copying a large one is slow.
#[derive(Clone, Debug)]
pub(super) struct EncodedEntry {
    header: [u8; HEADER],
    payload: Bytes,
}

impl EncodedEntry {
    /// The bytes of the record, in order.
    pub(super) fn parts(&self) -> [&[u8]; 2] {
        [&self.header, &self.payload]
    }
}

/// Encodes an entry.
pub(super) fn encode(entry: &Entry) -> EncodedEntry {
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => (BLANK, Bytes::new()),
        EntryPayload::Normal(Batch(bytes)) => (BATCH, bytes.clone()),
        EntryPayload::Membership(membership) => {
            (MEMBERSHIP, convert::encode_membership(membership).encode_to_vec().into())
        }
    };

    let mut header = [0; HEADER];
    let mut fields = &mut header[CRC_BYTES..];
    fields.put_u64_le(**entry.log_id.committed_leader_id());
    fields.put_u8(kind);

    let crc = checksum(entry.index(), &[&header[CRC_BYTES..], &payload]);
    header[..CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
    EncodedEntry { header, payload }
}

/// Decodes the entry at `index`.
pub(super) fn decode(index: u64, record: &[u8]) -> Result<Entry, Fault> {
    if record.len() < HEADER {
        return Err(damaged(index, "it is truncated"));
    }

    let mut rest = record;
    let stored_crc = rest.get_u32_le();
    if stored_crc != checksum(index, &[rest]) {
        return Err(damaged(index, "its checksum does not match"));
    }

    let log_id = LogId::new_term_index(rest.get_u64_le(), index);
    let payload = match rest.get_u8() {
        BLANK => EntryPayload::Blank,
        BATCH => EntryPayload::Normal(Batch(Bytes::copy_from_slice(rest))),
        MEMBERSHIP => {
            let stored = state::Membership::decode(rest).map_err(|_| unknown(index, "membership"))?;
            EntryPayload::Membership(convert::decode_membership(stored)?)
        }
        _ => return Err(unknown(index, "kind")),
    };
    Ok(RaftEntry::new(log_id, payload))
}

/// Approximate size of an entry in bytes, in memory or on the network.
pub fn size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(Batch(bytes)) => bytes.len(),
        EntryPayload::Membership(membership) => membership.nodes().count() * MEMBER_BYTES,
    };
    size_of::<Entry>() + payload
}

fn checksum(index: u64, covered: &[&[u8]]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&index.to_le_bytes());
    covered.iter().for_each(|part| crc.update(part));
    crc.finalize()
}

fn damaged(index: u64, reason: &str) -> Fault {
    Fault::Damaged(format!("log entry {index} is damaged: {reason}. {RECOVERY_HINT}"))
}

/// The checksum is correct, so a build has written the entry like this.
fn unknown(index: u64, part: &str) -> Fault {
    Fault::newer_build(format_args!("log entry {index} has an unknown {part}"))
}

/// Instructions to the operator for a damaged log.
pub(super) const RECOVERY_HINT: &str = "This member must not vote with a damaged log. If the other members have a quorum, \
     run `corral recover` with this member's configuration, and start it again: it receives a snapshot. Otherwise \
     move only its directory `log` away, and start it again";

#[cfg(test)]
mod tests {
    use openraft::BasicNode;
    use proto::MemberId;

    use super::*;
    use crate::raft::types::Membership;
    use crate::raft::types::member_ids;

    fn entries() -> Vec<Entry> {
        let members = Membership::new_with_defaults(vec![member_ids([1, 2, 3])], [MemberId::new(4)]);
        assert_eq!(members.get_node(&MemberId::new(4)), Some(&BasicNode::default()));
        [
            EntryPayload::Blank,
            EntryPayload::Normal(Batch(Bytes::from_static(b"some transactions"))),
            EntryPayload::Normal(Batch(Bytes::new())),
            EntryPayload::Membership(members),
        ]
        .into_iter()
        .enumerate()
        .map(|(at, payload)| RaftEntry::new(LogId::new_term_index(7, at as u64), payload))
        .collect()
    }

    #[test]
    fn entry_survives_a_round_trip() {
        for entry in entries() {
            let record = encode(&entry).parts().concat();
            assert_eq!(decode(entry.index(), &record).unwrap(), entry);
        }
    }

    #[test]
    fn flipped_bit_is_detected() {
        for entry in entries() {
            let record = encode(&entry).parts().concat();
            for bit in 0..record.len() * 8 {
                let mut flipped = record.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(matches!(decode(entry.index(), &flipped), Err(Fault::Damaged(_))), "bit {bit}");
            }
        }
    }

    #[test]
    fn unknown_entry_with_a_correct_checksum_is_not_damage() {
        for (kind, payload, part) in
            [(MEMBERSHIP + 1, &b"new"[..], "kind"), (MEMBERSHIP, b"\xff", "membership")]
        {
            let mut record = vec![0; HEADER];
            record[HEADER - 1] = kind;
            record.extend_from_slice(payload);
            let crc = checksum(7, &[&record[4..]]);
            record[..4].copy_from_slice(&crc.to_le_bytes());

            let fault = decode(7, &record).unwrap_err();
            assert!(matches!(fault, Fault::Other(_)), "{fault:?}");
            let expected =
                format!("log entry 7 has an unknown {part}: written by a newer build. Start that build");
            assert_eq!(fault.to_string(), expected);
        }
    }

    #[test]
    fn entry_at_the_wrong_index_is_detected() {
        let record = encode(&entries()[1]).parts().concat();
        let fault = decode(2, &record).unwrap_err().to_string();
        assert!(fault.starts_with("log entry 2 is damaged: its checksum does not match."), "{fault}");
        assert!(decode(1, &record[..record.len() - 1]).is_err());
    }
}
