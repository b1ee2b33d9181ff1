//! Reads a ZooKeeper transaction log: a header, records, and zeros up to the allocated size.
//!
//! A record has an 8-byte checksum, a 4-byte length, the transaction, and the letter `B`. An
//! incomplete last record is harmless after a crash, but may mean lost writes in a partial copy of
//! the file. [`LogEnd`] tells the two apart. Any other damage is an error.
use adler2::adler32_slice;
use anyhow::{Context as _, Result, ensure};
use bytes::Buf as _;

use crate::txn::Txn;

/// Magic, version 2, and the database id 0.
const HEADER: [u8; 16] = *b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";
const CHECKSUM_BYTES: usize = 8;
const RECORD_END: u8 = b'B';
/// The header of a transaction: session, xid, zxid, time and type.
const TXN_BYTES_MIN: usize = 32;

/// How a log ends. A position is the offset of the last, incomplete record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEnd {
    /// After a whole record, or after the header.
    Complete,
    /// The end of the record is still zeros, as after a crash. The server has not acknowledged this
    /// record.
    Unfinished(usize),
    /// The file ends within the header or the record, although the server preallocates space.
    /// Only a large record can outgrow that space, so this is probably a partial copy.
    Truncated(usize),
}

/// Passes each transaction to `each`.
///
/// # Errors
/// Names the byte at which a damaged record begins, or one that `each` rejects.
pub fn read(file: &[u8], mut each: impl FnMut(Txn) -> Result<()>) -> Result<LogEnd> {
    // Leave out the trailing zeros. If at most the header remains, there are no records.
    let written = &file[..file.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)];
    if HEADER.starts_with(written) {
        return Ok(end_after(HEADER.len(), file));
    }

    let mut rest = written.strip_prefix(&HEADER).context("byte 0: the header is not that of a log")?;
    while !rest.is_empty() {
        let position = written.len() - rest.len();
        let Some(record) = LogRecord::split_off(&mut rest) else {
            ensure!(is_cut_off(&written[position..]), "byte {position}: the length of a record is damaged");
            // If the record fits into the file with its zeros, the server has stopped while writing
            // it.
            let has_space = LogRecord::split_off(&mut &file[position..]).is_some();
            return Ok(if has_space { LogEnd::Unfinished(position) } else { LogEnd::Truncated(position) });
        };
        record.decode().and_then(&mut each).with_context(|| format!("byte {position}"))?;
    }

    Ok(end_after(written.len(), file))
}

/// The end of a file that has nothing but zeros from `position` on.
fn end_after(position: usize, file: &[u8]) -> LogEnd {
    match file.len().checked_sub(position) {
        None => LogEnd::Truncated(0),
        // A checksum begins with zero bytes, so a few trailing zeros are a truncated record rather
        // than preallocated space.
        Some(1..CHECKSUM_BYTES) => LogEnd::Truncated(position),
        Some(_) => LogEnd::Complete,
    }
}

struct LogRecord<'a> {
    checksum: u64,
    txn: &'a [u8],
    end: u8,
}

impl<'a> LogRecord<'a> {
    /// `None` if the bytes end within the record.
    fn split_off(rest: &mut &'a [u8]) -> Option<Self> {
        let checksum = rest.try_get_u64().ok()?;
        let length = rest.try_get_u32().ok()?;
        Some(Self { checksum, txn: rest.split_off(..length as usize)?, end: rest.try_get_u8().ok()? })
    }

    fn is_plausible(&self) -> bool {
        u32::try_from(self.checksum).is_ok() && self.txn.len() >= TXN_BYTES_MIN && self.end == RECORD_END
    }

    fn decode(&self) -> Result<Txn> {
        let is_intact = self.is_plausible() && self.checksum == u64::from(adler32_slice(self.txn));
        ensure!(is_intact, "the checksum of a record does not match");
        Txn::decode(self.txn)
    }
}

/// Distinguishes an unfinished record from one whose length field is corrupt and too large. In the
/// latter case, the record is complete, or other records follow it.
fn is_cut_off(tail: &[u8]) -> bool {
    // Ignore the length field, and test whether the rest is one record with this checksum.
    let is_complete = match tail.split_first_chunk() {
        Some((checksum, [_, _, _, _, txn @ .., _])) => {
            u64::from_be_bytes(*checksum) == u64::from(adler32_slice(txn))
        }
        _ => false,
    };

    let mut later = (1..tail.len()).filter_map(|start| LogRecord::split_off(&mut &tail[start..]));
    !is_complete && !later.any(|record| record.is_plausible())
}
