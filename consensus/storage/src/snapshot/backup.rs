//! Streams the whole state as a backup file, from a consistent read view, while writes continue.
//!
//! The file consists of [`MAGIC`] and then protobuf messages, each after its length:
//!
//! 1. a *head* with the position in the log and the number of records;
//! 2. the records in *pieces*, which are the chunks of a snapshot;
//! 3. a *tail* with the checksum of the pieces and the digest of the state.
//!
//! The view is read twice: first for the size, the digest and the checksum, then for the data. Only
//! the pieces in flight are in memory. `offline/restore.rs` reads the file.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use machine::{Digest, Record};
use prost::Message;
use proto::limits::SNAPSHOT_CHUNKS_AHEAD_MAX;
use proto::state;
use proto::state::backup_part::Part;
use proto::state::{BackupHead, BackupPart, BackupTail};
use proto::{ClusterId, MemberId, Zxid};
use runtime::Fault;
use runtime::clock;
use runtime::lower_priority;
use tokio::sync::mpsc;

use crate::raft::convert;
use crate::snapshot::Checksum;
use crate::state::{ReadView, decode_record};

/// The first bytes of every backup.
pub(crate) const MAGIC: &[u8] = b"corral backup\n";

/// The backup formats that this version reads. It writes the last one. Format 1 has no feature
/// level.
pub(crate) const FORMATS: RangeInclusive<u32> = 1..=2;

/// Whether to take a backup if no leader can confirm what is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StaleBackup {
    /// Fail.
    Refused,
    /// Take a backup of this member's own state, and mark it as stale.
    Accepted,
}

/// Why no backup was taken.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Without a leader, acknowledged writes might be missing.
    #[error("no leader: the backup might lack acknowledged writes")]
    NoLeader,
    /// The state could not be read.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A backup that is ready to be streamed.
pub struct Backup {
    view: Arc<dyn ReadView>,
    head: BackupHead,
    digest: u64,
    bytes: u64,
}

impl Backup {
    /// Reads the whole view to compute size and digest. Blocks on the disk. `stale` is recorded in
    /// the backup.
    pub fn read(view: Arc<dyn ReadView>, member: MemberId, stale: bool) -> Result<Self, Fault> {
        let mut digest = Digest::default();
        let mut records = 0;
        let mut znodes = 0;
        let mut globals = None;
        let mut bytes = 0;
        let mut checksum = Checksum::default();

        for piece in pieces(&*view) {
            let piece = piece?;
            checksum.add(&piece);
            bytes += length(&BackupPart { part: Some(Part::Piece(piece.clone())) });
            for record in records_of(piece)? {
                match &record {
                    Record::Globals(record) => globals = Some(*record),
                    Record::Znode(_) => znodes += 1,
                    _ => {}
                }
                digest.add(&record);
                records += 1;
            }
        }

        let progress = view.progress();
        let (Some(at), Some(globals)) = (&progress.applied, globals) else {
            return Err(Fault::Other("the state is empty; there is nothing to back up".to_owned()));
        };

        let head = BackupHead {
            format: *FORMATS.end(),
            at: Some(convert::encode_log_id(at)),
            zxid: globals.last_zxid.get(),
            cluster: globals.cluster.map_or(0, ClusterId::get),
            member: member.get(),
            time_ms: clock::wall(),
            records,
            znodes,
            stale,
            feature_level: globals.feature_level.number(),
        };

        let (piece_bytes, crc) = checksum.get();
        let tail = BackupTail { bytes: piece_bytes, crc, digest: digest.get() };
        bytes += MAGIC.len() as u64
            + length(&BackupPart { part: Some(Part::Head(head)) })
            + length(&BackupPart { part: Some(Part::Tail(tail)) });

        Ok(Self { view, head, digest: tail.digest, bytes })
    }

    /// The last zxid in the backup.
    pub fn zxid(&self) -> Zxid {
        Zxid::new(self.head.zxid)
    }

    /// Whether no leader confirmed what was committed, so that the backup may lack acknowledged
    /// writes.
    pub const fn is_stale(&self) -> bool {
        self.head.stale
    }

    /// Total size in bytes.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Streams the backup in pieces, which are read from disk as the receiver takes them. It ends
    /// after an error.
    pub fn stream(self) -> mpsc::Receiver<Result<Bytes, Fault>> {
        let (sender, receiver) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD_MAX);
        let error_sender = sender.clone();
        let thread = std::thread::Builder::new().name("backup".to_owned());

        // The receiver may be dropped at any time; the thread then ends.
        if let Err(error) = thread.spawn(move || {
            lower_priority();
            self.write_to(&sender)
        }) {
            error_sender.try_send(Err(Fault::Other(format!("start the backup thread: {error}")))).ok();
        }
        receiver
    }

    /// Sends the whole file. Returns `None` if the receiver is dropped before the end.
    fn write_to(self, sender: &mpsc::Sender<Result<Bytes, Fault>>) -> Option<()> {
        let put = |part: Part| {
            let bytes = BackupPart { part: Some(part) }.encode_length_delimited_to_vec();
            sender.blocking_send(Ok(bytes.into())).ok()
        };

        sender.blocking_send(Ok(Bytes::from_static(MAGIC))).ok()?;
        put(Part::Head(self.head))?;

        let mut checksum = Checksum::default();
        for piece in pieces(&*self.view) {
            match piece {
                Ok(piece) => {
                    checksum.add(&piece);
                    put(Part::Piece(piece))?;
                }
                Err(fault) => return sender.blocking_send(Err(fault)).ok(),
            }
        }

        let (bytes, crc) = checksum.get();
        put(Part::Tail(BackupTail { bytes, crc, digest: self.digest }))
    }
}

/// Decodes a piece and returns the records that belong to the state machine.
pub(crate) fn records_of(piece: Bytes) -> Result<Vec<Record>, Fault> {
    let piece = state::Piece::decode(piece)
        .map_err(|error| Fault::Other(format!("decode a piece of the state: {error}")))?;
    let records = piece.records.into_iter().map(|state::Record { key, value }| decode_record(&key, value));
    records.filter_map(Result::transpose).collect()
}

/// Reads the whole view as encoded pieces. The iterator blocks on the disk.
fn pieces(view: &dyn ReadView) -> impl Iterator<Item = Result<Bytes, Fault>> {
    let (reader, mut pieces) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD_MAX);
    view.send_to(reader);
    std::iter::from_fn(move || pieces.blocking_recv())
}

/// The bytes that a part takes in the file, including its length.
fn length(part: &BackupPart) -> u64 {
    let bytes = part.encoded_len();
    (bytes + prost::length_delimiter_len(bytes)) as u64
}
