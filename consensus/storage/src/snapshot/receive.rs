//! Receives a snapshot in chunks.

use bytes::Bytes;
use prost::Message;
use proto::state;
use runtime::Fault;

use crate::raft::types::SnapshotMeta;
use crate::snapshot::{Checksum, SnapshotHandle};
use crate::state::{SnapshotWriter, StateStore};

/// Writes the chunks to a second state, which is deleted on drop if it is unfinished.
pub struct SnapshotReceiver {
    meta: SnapshotMeta,
    writer: Box<dyn SnapshotWriter>,
    checksum: Checksum,
}

impl SnapshotReceiver {
    /// Prepares to receive a snapshot. Waits for the disk, as `push` and `finish` do, so call them
    /// on a thread that may block (`runtime::run_low_priority`).
    pub fn new(store: &StateStore, meta: SnapshotMeta) -> Result<Self, Fault> {
        Ok(Self { meta, writer: store.receive_snapshot()?, checksum: Checksum::default() })
    }

    /// Adds the next chunk.
    pub fn push(&mut self, chunk: Bytes) -> Result<(), Fault> {
        self.checksum.add(&chunk);
        let chunk = state::Piece::decode(chunk)
            .map_err(|error| Fault::Other(format!("a snapshot chunk cannot be decoded: {error}")))?;
        self.writer.write(chunk.records)
    }

    /// Checks that the snapshot is complete, and makes it durable. `bytes` and `crc` are those of
    /// the sender's `Checksum`.
    pub fn finish(self, bytes: u64, crc: u32) -> Result<SnapshotHandle, Fault> {
        if self.checksum.get() != (bytes, crc) {
            return Err(Fault::Other("the received snapshot is damaged or truncated".to_owned()));
        }

        let snapshot = self.writer.finish()?;
        if snapshot.progress().meta() != self.meta {
            return Err(Fault::Other("the received snapshot is not the one that was announced".to_owned()));
        }

        Ok(SnapshotHandle::received(self.meta, snapshot))
    }
}
