//! Encodes and decodes frames, the atomic writes of the journal.
//!
//! ```text
//! number:u64le  length:u64le  front:u32le  check:u32le  changes  zeros up to a multiple of 8 bytes
//! ```
//!
//! * `number` increases by one from frame to frame.
//! * `length` is the size of `changes`, which are the encoded changes of a [`LogBatch`].
//! * `front` is the checksum of the header fields before it. It saves reading a long invalid frame
//!   to its end.
//! * `check` continues that checksum over the changes.
//!
//! Both checksums start with the *salt*, a random number in the header of the file. So neither
//! client data nor the old content of a recycled file can be mistaken for a frame.
//!
//! A frame is written after the fsync of the previous one, so it proves that all frames before it
//! are durable. Earlier releases could also write it sooner. Such an *overlapping* frame ends with
//! the deletion of the key `OVERLAP_TAG unsynced:u8 padding`, which says how many frames were not
//! durable yet. No record has such a key.

use std::ops::Range;

use bytes::{Buf, BufMut};

use crate::log::keys::OVERLAP_TAG;
use crate::log::write_batch;
use crate::log::write_batch::LogBatch;

/// Bytes that `front` covers.
const CHECKED_HEADER: usize = 8 + 8;
const HEADER: usize = CHECKED_HEADER + 4 + 4;
/// Alignment of frames. After an invalid frame, the search for later ones tries only these offsets.
const ALIGNMENT: usize = 8;

// The first byte of each kind of change.
const PUT: u8 = 1;
const DELETE: u8 = 2;
const ENTRY: u8 = 3;
const TRUNCATE: u8 = 4;
const PURGE: u8 = 5;

/// A decoded frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    pub(super) number: u64,
    pub(super) changes: &'a [u8],
}

impl Frame<'_> {
    /// Offset of the changes in a frame.
    pub(super) const HEADER_SIZE: usize = HEADER;

    /// Bytes up to the next frame.
    pub(super) fn size(&self) -> usize {
        (HEADER + self.changes.len()).next_multiple_of(ALIGNMENT)
    }

    /// The first frame that may not have been durable when this frame was written.
    pub(super) fn first_unsynced(&self) -> u64 {
        match changes(self.changes).last().flatten() {
            Some(DecodedChange::Delete { key: [OVERLAP_TAG, unsynced, ..] }) => {
                self.number.saturating_sub(u64::from(*unsynced))
            }
            _ => self.number,
        }
    }
}

/// A decoded change. The variants are those of [`write_batch::LogChange`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DecodedChange<'a> {
    Put {
        key: &'a [u8],
        value: &'a [u8],
    },
    Delete {
        key: &'a [u8],
    },
    /// `at` is the offset of the record's length field within the changes.
    Entry {
        index: u64,
        at: usize,
    },
    Truncate {
        from: u64,
    },
    Purge {
        end: u64,
    },
}

/// Replaces the content of `out` by a frame with these metadata records and, after them, these
/// changes. Returns the range of both in `out`.
pub(super) fn encode<'a>(
    salt: u32,
    number: u64,
    metadata: impl IntoIterator<Item = (&'a Vec<u8>, &'a Vec<u8>)>,
    changes: &LogBatch,
    out: &mut Vec<u8>,
) -> Range<usize> {
    out.clear();
    out.resize(HEADER, 0);

    for (key, value) in metadata {
        put(key, value, out);
    }
    for change in changes.changes() {
        match change {
            write_batch::LogChange::Put { key, value } => put(key, value, out),
            write_batch::LogChange::Delete { key } => {
                out.put_u8(DELETE);
                put_bytes(key, out);
            }
            write_batch::LogChange::Entry { index, record } => {
                out.put_u8(ENTRY);
                out.put_u64_le(*index);
                put_parts(&record.parts(), out);
            }
            write_batch::LogChange::Truncate { from } => {
                out.put_u8(TRUNCATE);
                out.put_u64_le(*from);
            }
            write_batch::LogChange::Purge { end } => {
                out.put_u8(PURGE);
                out.put_u64_le(*end);
            }
        }
    }

    // The header is filled in last, because it has the length and the checksum of the changes.
    let written = HEADER..out.len();
    let length = written.len() as u64;
    out[..8].copy_from_slice(&number.to_le_bytes());
    out[8..CHECKED_HEADER].copy_from_slice(&length.to_le_bytes());
    let front = checksum(salt, &out[..CHECKED_HEADER]);
    out[CHECKED_HEADER..CHECKED_HEADER + 4].copy_from_slice(&front.to_le_bytes());
    let check = checksum(front, &out[HEADER..]);
    out[CHECKED_HEADER + 4..HEADER].copy_from_slice(&check.to_le_bytes());

    out.resize(out.len().next_multiple_of(ALIGNMENT), 0);
    written
}

fn put(key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.put_u8(PUT);
    put_bytes(key, out);
    put_bytes(value, out);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_parts(&[bytes], out);
}

fn put_parts(parts: &[&[u8]], out: &mut Vec<u8>) {
    out.put_u64_le(parts.iter().map(|part| part.len() as u64).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// The frame at the start of `bytes`, if it is complete and valid.
pub(super) fn read(salt: u32, bytes: &[u8]) -> Option<Frame<'_>> {
    let (header, rest) = bytes.split_at_checked(HEADER)?;
    let mut fields = header;
    let number = fields.get_u64_le();
    let length = fields.get_u64_le();
    let front = fields.get_u32_le();
    let check = fields.get_u32_le();
    if front != checksum(salt, &header[..CHECKED_HEADER]) {
        return None;
    }

    let changes = rest.get(..usize::try_from(length).ok()?)?;
    (check == checksum(front, changes)).then_some(Frame { number, changes })
}

/// Searches `bytes` for frames with a higher number than `next`. Returns each with its offset.
pub(super) fn later_frames(salt: u32, bytes: &[u8], next: u64) -> impl Iterator<Item = (usize, Frame<'_>)> {
    (0..bytes.len()).step_by(ALIGNMENT).filter_map(move |at| {
        // The number rules out most offsets without a checksum.
        let number = u64::from_le_bytes(*bytes[at..].first_chunk()?);
        if number <= next {
            return None;
        }
        Some((at, read(salt, &bytes[at..])?))
    })
}

/// The changes of a frame, in order. An unknown change yields `None` and ends them.
pub(super) fn changes(bytes: &[u8]) -> impl Iterator<Item = Option<DecodedChange<'_>>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let change = change(&mut rest, bytes.len());
        if change.is_none() {
            rest = &[];
        }
        Some(change)
    })
}

/// Decodes the change at the start of `rest`, and advances past it. `total_length` is the size of
/// all changes of the frame.
fn change<'a>(rest: &mut &'a [u8], total_length: usize) -> Option<DecodedChange<'a>> {
    Some(match rest.try_get_u8().ok()? {
        PUT => DecodedChange::Put { key: read_bytes(rest)?, value: read_bytes(rest)? },
        DELETE => DecodedChange::Delete { key: read_bytes(rest)? },
        ENTRY => {
            let index = rest.try_get_u64_le().ok()?;
            let at = total_length - rest.len();
            read_bytes(rest)?;
            DecodedChange::Entry { index, at }
        }
        TRUNCATE => DecodedChange::Truncate { from: rest.try_get_u64_le().ok()? },
        PURGE => DecodedChange::Purge { end: rest.try_get_u64_le().ok()? },
        _ => return None,
    })
}

fn read_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(rest.try_get_u64_le().ok()?).ok()?;
    rest.split_off(..length)
}

/// The CRC-32 of `bytes`, continued from `before`.
fn checksum(before: u32, bytes: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial(before);
    crc.update(bytes);
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::keys;
    use crate::raft::types::{Batch, Entry, LogId, Payload};

    const SALT: u32 = 0x00c0_ffee;

    fn encoded(number: u64) -> Vec<u8> {
        let mut batch = LogBatch::default();
        batch.put(&keys::VOTE_KEY, *b"a vote");
        batch.delete(&keys::RECOVERY_KEY);
        batch.truncate(7);
        let payload = Payload::Normal(Batch("record".into()));
        batch.put_entries(&[Entry { log_id: LogId::new_term_index(1, 7), payload }]);
        batch.purge(3);

        let key = keys::MEMBER_KEY.to_vec();
        let value = vec![9];
        let mut out = b"what was here before".to_vec();
        let written = encode(SALT, number, [(&key, &value)], &batch, &mut out);
        assert_eq!(read(SALT, &out).unwrap().changes, &out[written]);
        out
    }

    #[test]
    fn frame_survives_a_round_trip() {
        let bytes = encoded(5);
        let frame = read(SALT, &bytes).unwrap();
        assert_eq!((frame.number, frame.size()), (5, bytes.len()));

        let found: Vec<_> = changes(frame.changes).map(Option::unwrap).collect();
        let DecodedChange::Entry { at, .. } = found[4] else { panic!("unexpected order: {found:?}") };
        assert!(read_bytes(&mut &frame.changes[at..]).unwrap().ends_with(b"record"));
        assert_eq!(
            found,
            [
                DecodedChange::Put { key: &keys::MEMBER_KEY, value: &[9] },
                DecodedChange::Put { key: &keys::VOTE_KEY, value: b"a vote" },
                DecodedChange::Delete { key: &keys::RECOVERY_KEY },
                DecodedChange::Truncate { from: 7 },
                DecodedChange::Entry { index: 7, at },
                DecodedChange::Purge { end: 3 },
            ]
        );
    }

    #[test]
    fn damaged_and_foreign_bytes_are_no_frame() {
        let bytes = encoded(5);
        for length in 0..HEADER + 1 {
            assert_eq!(read(SALT, &bytes[..length]), None);
        }

        assert_eq!(read(SALT + 1, &bytes), None, "a frame of another file");
        assert_eq!(read(SALT, &[0; 64]), None, "space that was never used");

        for bit in 0..(HEADER + read(SALT, &bytes).unwrap().changes.len()) * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(SALT, &flipped), None, "bit {bit}");
        }
    }

    #[test]
    fn later_frame_is_found_anywhere() {
        let mut bytes = vec![0xaa; 800];
        bytes[160..].fill(0);
        let frame = encoded(6);
        bytes[240..240 + frame.len()].copy_from_slice(&frame);

        let offsets = |salt, next| later_frames(salt, &bytes, next).map(|(at, _)| at).collect::<Vec<_>>();
        assert_eq!(offsets(SALT, 5), [240]);
        assert!(offsets(SALT, 6).is_empty(), "frame 6 is not later than itself");
        assert!(offsets(SALT + 1, 5).is_empty());
    }

    #[test]
    fn overlapping_frame_names_the_unsynced_frames() {
        assert_eq!(read(SALT, &encoded(5)).unwrap().first_unsynced(), 5);

        // These bytes are permanent.
        let changes = &[2, 3, 0, 0, 0, 0, 0, 0, 0, 9, 2, 0];
        assert_eq!(Frame { number: 5, changes }.first_unsynced(), 3);
    }

    #[test]
    fn unknown_change_is_reported() {
        let found: Vec<_> = changes(&[DELETE, 1, 0, 0, 0, 0, 0, 0, 0, 6, 99, 1, 2]).collect();
        assert_eq!(found, [Some(DecodedChange::Delete { key: &[6] }), None]);
    }
}
