//! Distinguishes log entries that have the same term and index.
//!
//! Raft assumes that such entries are equal. But members that were restored from copies can use a
//! term twice, and write different entries in it ([`lineage`](crate::lineage)). So members compare
//! a hash of each entry too.

use prost::Message;
use proto::peer;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::raft::convert;
use crate::raft::types::{Batch, Entry, LogId, Payload, term_of};

/// How many bytes at the start of a batch are hashed. They contain the leader's clock in
/// milliseconds, and the session and the sequence number of the first transaction. Hashing more
/// would only cost time.
const BATCH_BYTES_HASHED: usize = 256;

/// A hash that identifies an entry, and with it the whole log before that entry.
///
/// A batch is written once, by one leader and on top of one log, so its own bytes are enough. Other
/// entries can look alike in two diverged logs, so their hash includes the previous fingerprint.
/// The values are stored on disk and sent on the wire, and must never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fingerprint(pub(super) u64);

impl Fingerprint {
    /// Matches any fingerprint. Used if an older build stored none, or the entry is purged.
    pub(super) const UNKNOWN: Self = Self(0);

    /// The fingerprint of `entry`, where `self` is that of the previous entry.
    pub(super) fn next(self, entry: &Entry) -> Self {
        let term = term_of(Some(entry.log_id));
        let hash = |content: &[u8], context: u64| {
            let numbers = [term, entry.log_id.index(), context].map(u64::to_le_bytes);
            Self(xxh3_64_with_seed(numbers.as_flattened(), xxh3_64_with_seed(content, 0)))
        };

        match &entry.payload {
            Payload::Normal(Batch(batch)) => {
                hash(&batch[..batch.len().min(BATCH_BYTES_HASHED)], batch.len() as u64)
            }
            // Each member writes the first entry itself, with the addresses of its own file.
            _ if term == 0 => hash(&[], 0),
            _ if self == Self::UNKNOWN => Self::UNKNOWN,
            Payload::Blank => hash(&[], self.0),
            Payload::Membership(members) => {
                hash(&convert::encode_membership(members).encode_to_vec(), self.0)
            }
        }
    }

    /// Whether both are known and not equal.
    pub(super) fn differs_from(self, other: Self) -> bool {
        self != other && self != Self::UNKNOWN && other != Self::UNKNOWN
    }
}

/// A log id, with hashes that identify the log to which the entry belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashedLogId {
    /// The term and the index of the entry.
    pub at: LogId,
    pub(super) fingerprint: Fingerprint,
    /// The fingerprint of the second entry of its term, which tells two uses of that term apart.
    pub(super) leadership: Fingerprint,
}

impl HashedLogId {
    /// An id without hashes, for an entry of which only the term and index are known.
    pub(crate) fn bare(at: LogId) -> Self {
        Self { at, fingerprint: Fingerprint::UNKNOWN, leadership: Fingerprint::UNKNOWN }
    }

    /// Encodes this id for a peer.
    pub fn encode(self) -> peer::HashedLogId {
        let at = Some(convert::encode_log_id(&self.at));
        peer::HashedLogId { at, fingerprint: self.fingerprint.0, leadership: self.leadership.0 }
    }

    /// Decodes the id that a peer has sent. `None` if it names no entry.
    pub fn decode(peer::HashedLogId { at, fingerprint, leadership }: peer::HashedLogId) -> Option<Self> {
        Some(Self {
            at: convert::decode_log_id(at?),
            fingerprint: Fingerprint(fingerprint),
            leadership: Fingerprint(leadership),
        })
    }
}
