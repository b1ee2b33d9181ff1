//! Defines [`SnapshotHandle`], which stands for a snapshot in openraft's calls.
//!
//! On the sender it refers to a read view of the state on disk, which is read in chunks while
//! writes continue. On the receiver it holds the complete received state until that is installed.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, ready};
use parking_lot::Mutex;
use proto::limits;
use runtime::Fault;
use tokio::sync::mpsc;

use crate::raft::types::SnapshotMeta;
use crate::state::{AppliedPosition, PendingView, ReadView, ReceivedSnapshot, StateStore};

/// A snapshot of this member's state or one received from a peer, held until it is dropped.
#[derive(Clone)]
pub struct SnapshotHandle {
    meta: SnapshotMeta,
    source: Source,
}

#[derive(Clone)]
enum Source {
    /// A view of this member's state, which may still be opening. Clones share the result.
    Own(Shared<BoxFuture<'static, Result<Arc<dyn ReadView>, String>>>),
    /// A state from another member; `None` once it has been taken for installation.
    Received(Arc<Mutex<Option<Box<dyn ReceivedSnapshot>>>>),
}

impl SnapshotHandle {
    /// Opens a snapshot of the current state.
    pub async fn open(store: &StateStore) -> Result<Self, Fault> {
        let view = store.view().await?;
        Ok(Self { meta: view.progress().meta(), source: Source::Own(ready(Ok(view)).boxed().shared()) })
    }

    /// Wraps a view that the store will open at this position.
    pub fn pending(meta: SnapshotMeta, view: PendingView) -> Self {
        let opened = async {
            let view = view.await.map_err(|_| "the state store was closed".to_owned())?;
            view.map_err(|fault| fault.to_string())
        };
        Self { meta, source: Source::Own(opened.boxed().shared()) }
    }

    /// Makes the state durable, so that the log may be purged up to it.
    pub async fn flush(&self) -> Result<(), Fault> {
        match &self.source {
            Source::Own(view) => view.clone().await.map_err(Fault::Other)?.flush().await,
            // A received snapshot became durable when it was complete.
            Source::Received(_) => Ok(()),
        }
    }

    /// Wraps a completely received snapshot.
    pub(super) fn received(meta: SnapshotMeta, snapshot: Box<dyn ReceivedSnapshot>) -> Self {
        Self { meta, source: Source::Received(Arc::new(Mutex::new(Some(snapshot)))) }
    }

    /// Its position in the log.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// Reads the snapshot in chunks of about `limits::SNAPSHOT_CHUNK_BYTES`, as fast as they are
    /// taken. An error ends the stream.
    pub async fn chunks(&self) -> Result<mpsc::Receiver<Result<Bytes, Fault>>, Fault> {
        let Source::Own(view) = &self.source else {
            return Err(Fault::Other("a received snapshot can only be installed".to_owned()));
        };
        let (reader, chunks) = mpsc::channel(limits::SNAPSHOT_CHUNKS_AHEAD_MAX);
        view.clone().await.map_err(Fault::Other)?.send_to(reader);
        Ok(chunks)
    }

    /// The position of a received state.
    pub fn received_position(&self) -> Option<AppliedPosition> {
        match &self.source {
            Source::Own(_) => None,
            Source::Received(snapshot) => snapshot.lock().as_ref().map(|state| state.progress().clone()),
        }
    }

    /// Takes the received state. Returns `None` if this is a snapshot of this member's state, or on
    /// a second call.
    pub fn take_received_snapshot(&self) -> Option<Box<dyn ReceivedSnapshot>> {
        match &self.source {
            Source::Own(_) => None,
            Source::Received(snapshot) => snapshot.lock().take(),
        }
    }
}

impl fmt::Debug for SnapshotHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot {}", self.meta)
    }
}

/// The checksum that sender and receiver compare at the end of a snapshot.
#[derive(Clone, Debug, Default)]
pub struct Checksum {
    crc: crc32fast::Hasher,
    bytes: u64,
}

impl Checksum {
    /// Adds a chunk.
    pub fn add(&mut self, chunk: &[u8]) {
        self.crc.update(chunk);
        self.bytes += chunk.len() as u64;
    }

    /// The number of bytes so far, and their CRC-32.
    pub fn get(&self) -> (u64, u32) {
        (self.bytes, self.crc.clone().finalize())
    }
}
