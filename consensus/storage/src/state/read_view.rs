//! Reads a consistent view of the state on disk while writes continue.
//!
//! Each view has a thread that holds a RocksDB snapshot. A *reader* is the sending end of a
//! channel. For each reader that it is given, the thread sends the whole state in chunks. It ends
//! when the [`DiskView`] is dropped and the last reader is served.

use std::sync::{Arc, mpsc as thread_mpsc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use proto::{limits, state};
use runtime::Fault;
use runtime::lower_priority;
use tokio::sync::oneshot;

use super::backend::{ChunkSender, ReadView};
use super::database::Database;
use super::position::AppliedPosition;

/// A view, and the thread that holds it.
pub(super) struct DiskView {
    database: Arc<Database>,
    progress: AppliedPosition,
    /// The thread sends the records to each reader that arrives here.
    requests: thread_mpsc::Sender<ChunkSender>,
}

impl DiskView {
    /// Opens a view of the current state.
    pub(super) async fn new(database: Arc<Database>) -> Result<Self, Fault> {
        let (requests, answer) = start(&database)?;
        let progress = answer.await.map_err(|_| thread_died())??;
        Ok(Self { database, progress, requests })
    }

    /// Like [`Self::new`], for a thread that may block.
    pub(super) fn new_blocking(database: Arc<Database>) -> Result<Self, Fault> {
        let (requests, answer) = start(&database)?;
        let progress = answer.blocking_recv().map_err(|_| thread_died())??;
        Ok(Self { database, progress, requests })
    }
}

/// The channel for readers, and the position that the thread reports once the view is open.
type OpeningView = (thread_mpsc::Sender<ChunkSender>, oneshot::Receiver<Result<AppliedPosition, Fault>>);

/// Starts the thread of a view.
fn start(database: &Arc<Database>) -> Result<OpeningView, Fault> {
    let (requests, receiver) = thread_mpsc::channel();
    let (sender, answer) = oneshot::channel();

    // A RocksDB snapshot borrows the database, so it lives on the stack of a thread. The cost of a
    // thread is small compared to that of sending a snapshot.
    let held = database.clone();
    std::thread::Builder::new()
        .name("snapshot".to_owned())
        .spawn(move || serve_view(&held, sender, &receiver))
        .map_err(|error| Fault::Other(format!("start a snapshot thread: {error}")))?;
    Ok((requests, answer))
}

fn thread_died() -> Fault {
    Fault::Other("a snapshot thread died".to_owned())
}

impl ReadView for DiskView {
    fn progress(&self) -> &AppliedPosition {
        &self.progress
    }

    fn send_to(&self, reader: ChunkSender) {
        // If the thread has ended, the reader is dropped, and the receiver detects the truncated
        // snapshot.
        self.requests.send(reader).ok();
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), Fault>> {
        let database = self.database.clone();
        Box::pin(runtime::blocking(move || database.flush()))
    }
}

/// Holds the view until no more readers can arrive.
fn serve_view(
    database: &Database,
    sender: oneshot::Sender<Result<AppliedPosition, Fault>>,
    requests: &thread_mpsc::Receiver<ChunkSender>,
) {
    let view = database.view();
    if sender.send(view.progress()).is_err() {
        return;
    }

    // Lower the priority only now, because the state writer may have waited for the view.
    lower_priority();
    while let Ok(reader) = requests.recv() {
        let send = |piece| reader.blocking_send(piece).map_err(|_| ReaderClosed);
        // A closed reader is not an error, and all other errors were sent to the reader.
        match view.records() {
            Ok(records) => send_chunks(records, send).ok(),
            Err(fault) => send(Err(fault)).ok(),
        };
    }
}

/// The reader was closed.
pub(super) struct ReaderClosed;

/// Packs records into chunks and sends them. An error ends the stream.
pub(super) fn send_chunks(
    records: impl Iterator<Item = Result<state::Record, Fault>>,
    mut send: impl FnMut(Result<Bytes, Fault>) -> Result<(), ReaderClosed>,
) -> Result<(), ReaderClosed> {
    let mut piece = state::Piece::default();
    let mut bytes = 0;
    for record in records {
        let record = match record {
            Ok(record) => record,
            Err(fault) => return send(Err(fault)),
        };
        bytes += record.key.len() + record.value.len();
        piece.records.push(record);
        if bytes >= limits::SNAPSHOT_CHUNK_BYTES {
            send(Ok(std::mem::take(&mut piece).encode_to_vec().into()))?;
            bytes = 0;
        }
    }

    if piece.records.is_empty() { Ok(()) } else { send(Ok(piece.encode_to_vec().into())) }
}
