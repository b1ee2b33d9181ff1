//! Defines the state store, which is on disk or simulated.
//!
//! [`StateStore`] is a shared handle to a [`StateBackend`]. A change passes three stages there: it
//! is *added* to a queue, then *written* to the database's memory, and *durable* after a flush. The
//! other traits are the two ends of a snapshot: a [`ReadView`] on the sender, and on the receiver a
//! [`SnapshotWriter`] that ends in a [`ReceivedSnapshot`]. See [`state`](crate::state).

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use machine::{Machine, Record, RecordKey};
use proto::state;
use runtime::Fault;
use tokio::sync::{mpsc, oneshot};

use super::database::Database;
use super::disk_store::DiskStore;
use super::position::AppliedPosition;
use crate::disk_space::SpaceGuard;
use crate::raft::types::LogId;
use crate::replica::Replica;

/// The state store of this member. Clones share it.
#[derive(Clone)]
pub struct StateStore(Arc<dyn StateBackend>);

impl StateStore {
    /// Wraps another store.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn with_backend(backend: Arc<dyn StateBackend>) -> Self {
        Self(backend)
    }

    /// Opens the state in `root` or creates an empty one. Reads all of it, unless the caller has it
    /// `in_memory`.
    ///
    /// # Errors
    /// A [`Fault`] if the state is damaged.
    pub fn open(
        root: &Path,
        guard: Arc<SpaceGuard>,
        in_memory: Option<Machine>,
    ) -> Result<(Self, Machine, AppliedPosition), Fault> {
        let (backend, machine, progress) = DiskStore::open(root, guard, in_memory)?;
        Ok((Self(Arc::new(backend)), machine, progress))
    }
}

impl Deref for StateStore {
    type Target = dyn StateBackend;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

/// A store for the replicated state.
pub trait StateBackend: Send + Sync + 'static {
    /// Adds the changes of one or more entries and the position after them. They may be written
    /// later. Waits only if the disk is far behind.
    fn write(
        &self,
        changes: Vec<(RecordKey, Option<Record>)>,
        progress: AppliedPosition,
    ) -> BoxFuture<'_, Result<(), Fault>>;

    /// Waits until everything up to `applied` is written.
    fn wait_until_written(&self, applied: Option<LogId>) -> BoxFuture<'_, Result<(), Fault>>;

    /// Waits until all changes added so far are written, and returns the database that has them.
    /// `None` if the store has closed, or is simulated.
    fn written_database(&self) -> BoxFuture<'_, Option<Arc<Database>>> {
        Box::pin(async { None })
    }

    /// The age of the oldest running write or flush.
    fn unfinished_for(&self) -> Duration {
        Duration::ZERO
    }

    /// The database in use. `None` if the store has closed, or is simulated.
    fn database(&self) -> Option<Arc<Database>> {
        None
    }

    /// Bytes of disk space that the largest due compaction needs while it runs.
    fn compaction_bytes(&self) -> u64 {
        self.database().map_or(0, |database| database.compaction_bytes())
    }

    /// Opens a view of the state as written so far.
    fn view(&self) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Fault>>;

    /// Requests a view of the state after all changes added so far and before all later ones. Does
    /// not wait for the view.
    fn view_after_queued(&self) -> BoxFuture<'_, Result<PendingView, Fault>>;

    /// Replaces the files by new ones that hold the replica's state. Until this returns, the
    /// replica must contain exactly the changes that were added to this store.
    fn rewrite(&self, _replica: Arc<Replica>) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }

    /// Prepares to receive a state from another member. Waits for the disk.
    fn receive_snapshot(&self) -> Result<Box<dyn SnapshotWriter>, Fault>;

    /// Writes and fsyncs everything, and closes the state once its last user is gone. Waits for the
    /// disk. Returns the position of the state, if everything is known to be durable.
    fn close(&self) -> Option<LogId>;
}

/// A view that will be open soon. The sender is dropped if the store closes first.
pub(crate) type PendingView = oneshot::Receiver<Result<Arc<dyn ReadView>, Fault>>;

/// Receives the chunks of a snapshot.
pub(crate) type ChunkSender = mpsc::Sender<Result<Bytes, Fault>>;

/// A consistent view of the state, open until it is dropped.
pub trait ReadView: Send + Sync + 'static {
    /// The position of the view in the log.
    fn progress(&self) -> &AppliedPosition;

    /// Sends the state in chunks of about `limits::SNAPSHOT_CHUNK_BYTES`, as fast as `reader` takes
    /// them. An error ends the stream. A closed `reader` is not an error.
    fn send_to(&self, reader: ChunkSender);

    /// Makes the state durable.
    fn flush(&self) -> BoxFuture<'_, Result<(), Fault>>;
}

/// Writes a state that comes from another member. Deletes it when dropped. All methods wait for the
/// disk.
pub trait SnapshotWriter: Send + 'static {
    /// Adds records, encoded as in the state of the other member.
    fn write(&mut self, records: Vec<state::Record>) -> Result<(), Fault>;

    /// Completes the state and makes it durable.
    ///
    /// # Errors
    /// A [`Fault`] if the disk fails or the state is incomplete.
    fn finish(self: Box<Self>) -> Result<Box<dyn ReceivedSnapshot>, Fault>;
}

/// A complete state from another member. Deleted when dropped without installation.
pub trait ReceivedSnapshot: Send + 'static {
    /// The position of the state in the log.
    fn progress(&self) -> &AppliedPosition;

    /// Replaces the state of this member. Durable on return. Waits for the disk.
    fn install(self: Box<Self>) -> Result<(Machine, AppliedPosition), Fault>;
}
