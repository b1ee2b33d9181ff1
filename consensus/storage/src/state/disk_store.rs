//! Writes the state to disk on its own thread, lagging behind the state machine.
//!
//! ```text
//! apply ─▶ WriteBuffer ─▶ queue of StateJob ─▶ StateWriter (the state thread) ─▶ Database
//! ```
//!
//! [`DiskStore`] is the side that apply calls. A snapshot from another member takes another way:
//! [`DiskSnapshotWriter`] writes it to a second database, and [`ReceivedDiskState`] makes that one
//! current. [`state`](crate::state) has the overview.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::BoxFuture;
use machine::Machine;
use parking_lot::{Mutex, RwLock};
use proto::{limits, state};
use runtime::Fault;
use runtime::drop_in_background;
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot, watch};
use tracing::error;

use super::backend::{PendingView, ReadView, ReceivedSnapshot, SnapshotWriter, StateBackend};
use super::batch::StateBatch;
use super::database::Database;
use super::directory::DatabaseDirs;
use super::keys;
use super::load::StateBuilder;
use super::position::AppliedPosition;
use super::read_view::DiskView;
use super::sst_files::SstFiles;
use super::write_buffer::{Changes, WriteBuffer};
use crate::disk_space::SpaceGuard;
use crate::raft::types::LogId;
use crate::replica::Replica;

/// The state store of this member on disk.
pub(super) struct DiskStore {
    shared: Arc<DiskStoreState>,
}

struct DiskStoreState {
    directory: Arc<DatabaseDirs>,
    current: CurrentDatabase,
    /// Locked while a job is sent, so that the thread receives the changes in the order of the log.
    write_buffer: AsyncMutex<WriteBuffer>,
    jobs: mpsc::Sender<StateJob>,
    /// The position after the last changes that were added.
    added: Mutex<Option<LogId>>,
    /// The position up to which the thread has written. That is not durable before a flush.
    written: watch::Receiver<Option<LogId>>,
    /// The thread returns the durable position. `None` after `close`.
    thread: Mutex<Option<JoinHandle<Option<LogId>>>>,
}

/// The current database; `None` after `close`, even if the store still exists.
type CurrentDatabase = Arc<RwLock<Option<Arc<Database>>>>;

/// A job for the state thread.
enum StateJob {
    /// Writes changes, and the position in the log after them.
    Write { changes: Changes, progress: AppliedPosition },
    /// Switches to the database of an installed snapshot, and deletes the old one.
    Replace { database: Arc<Database>, progress: AppliedPosition },
    /// Writes the whole state from memory to a new database, because files were deleted.
    Rewrite { replica: Arc<Replica>, done: oneshot::Sender<()> },
    /// Opens a view of the state after all earlier jobs.
    OpenView(oneshot::Sender<Result<Arc<dyn ReadView>, Fault>>),
    /// Flushes the database and ends the thread.
    Stop,
}

impl DiskStore {
    /// Opens the state in `root` or creates an empty one, and reads all of it.
    ///
    /// # Errors
    /// A [`Fault`] if the state is damaged.
    pub(super) fn open(
        root: &Path,
        guard: Arc<SpaceGuard>,
        in_memory: Option<Machine>,
    ) -> Result<(Self, Machine, AppliedPosition), Fault> {
        let (directory, database) = DatabaseDirs::open(root, &guard)?;
        let (machine, progress) = match in_memory {
            Some(machine) => (machine, database.view().progress()?),
            None => database.load()?,
        };
        database.enable_compactions()?;

        let current = Arc::new(RwLock::new(Some(Arc::new(database))));
        let (jobs, receiver) = mpsc::channel(limits::PERSIST_BATCHES_MAX);
        let (written, progress_of_thread) = watch::channel(progress.applied);
        let directory = Arc::new(directory);
        let writer = StateWriter {
            directory: directory.clone(),
            current: current.clone(),
            progress: progress.clone(),
            jobs: receiver,
            written,
            guard,
        };
        let thread = std::thread::Builder::new()
            .name("state".to_owned())
            .spawn(move || writer.run())
            .map_err(|error| Fault::Other(format!("start the state thread: {error}")))?;

        let shared = DiskStoreState {
            directory,
            current,
            write_buffer: AsyncMutex::default(),
            jobs,
            added: Mutex::default(),
            written: progress_of_thread,
            thread: Mutex::new(Some(thread)),
        };
        Ok((Self { shared: Arc::new(shared) }, machine, progress))
    }
}

impl DiskStoreState {
    /// Sends the collected changes to the thread.
    async fn submit_buffer(&self, buffer: &mut WriteBuffer) -> Result<(), Fault> {
        // Reserve before taking the changes: if the caller is cancelled while it waits, they must
        // not be lost.
        let permit = self.jobs.reserve().await.map_err(|_| stopped())?;
        if let Some((changes, progress)) = buffer.take() {
            permit.send(StateJob::Write { changes, progress });
        }
        Ok(())
    }

    async fn send(&self, job: StateJob) -> Result<(), Fault> {
        self.jobs.send(job).await.map_err(|_| stopped())
    }
}

impl StateBackend for DiskStore {
    fn write(&self, changes: Changes, progress: AppliedPosition) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move {
            let mut buffer = self.shared.write_buffer.lock().await;
            *self.shared.added.lock() = progress.applied;
            buffer.add(changes, progress);

            let bytes_max = limits::PERSIST_BATCH_BYTES_MAX.min(self.shared.directory.guard.unit() as usize);
            // A full buffer is always submitted. One that is merely old is submitted only if that
            // does not make apply wait for a slow disk.
            let has_queue_room = || self.shared.jobs.capacity() > 0;
            if buffer.is_full(bytes_max) || (buffer.is_due(bytes_max) && has_queue_room()) {
                self.shared.submit_buffer(&mut buffer).await?;
            }
            Ok(())
        })
    }

    fn wait_until_written(&self, applied: Option<LogId>) -> BoxFuture<'_, Result<(), Fault>> {
        let mut written = self.shared.written.clone();
        Box::pin(async move {
            self.shared.submit_buffer(&mut *self.shared.write_buffer.lock().await).await?;
            written.wait_for(|written| *written >= applied).await.map(drop).map_err(|_| stopped())
        })
    }

    fn written_database(&self) -> BoxFuture<'_, Option<Arc<Database>>> {
        let added = *self.shared.added.lock();
        Box::pin(async move {
            self.wait_until_written(added).await.ok()?;
            self.shared.current.read().clone()
        })
    }

    fn unfinished_for(&self) -> Duration {
        self.shared.directory.guard.writes().age()
    }

    fn database(&self) -> Option<Arc<Database>> {
        self.shared.current.read().clone()
    }

    fn view(&self) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Fault>> {
        let current = self.shared.current.read().clone();
        Box::pin(async move {
            let view = DiskView::new(current.ok_or_else(stopped)?).await?;
            Ok(Arc::new(view) as Arc<dyn ReadView>)
        })
    }

    fn view_after_queued(&self) -> BoxFuture<'_, Result<PendingView, Fault>> {
        Box::pin(async move {
            let (sender, receiver) = oneshot::channel();
            let mut buffer = self.shared.write_buffer.lock().await;
            self.shared.submit_buffer(&mut buffer).await?;
            self.shared.send(StateJob::OpenView(sender)).await?;
            Ok(receiver)
        })
    }

    fn rewrite(&self, replica: Arc<Replica>) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move {
            let (done, receiver) = oneshot::channel();
            self.shared.submit_buffer(&mut *self.shared.write_buffer.lock().await).await?;
            self.shared.send(StateJob::Rewrite { replica, done }).await?;
            receiver.await.map_err(|_| stopped())
        })
    }

    fn receive_snapshot(&self) -> Result<Box<dyn SnapshotWriter>, Fault> {
        let database = self.shared.directory.create_incoming()?;
        let files = SstFiles::new(database.dir().join("received"))?;
        Ok(Box::new(DiskSnapshotWriter {
            database,
            files,
            builder: StateBuilder::begin()?,
            shared: self.shared.clone(),
        }))
    }

    fn close(&self) -> Option<LogId> {
        // The thread stops by itself after an error, which it has logged.
        if let Some((changes, progress)) = self.shared.write_buffer.blocking_lock().take() {
            self.shared.jobs.blocking_send(StateJob::Write { changes, progress }).ok();
        }
        self.shared.jobs.blocking_send(StateJob::Stop).ok();

        let thread = self.shared.thread.lock().take();
        let durable = match thread.map(JoinHandle::join) {
            Some(Ok(durable)) => durable,
            Some(Err(_)) => {
                error!("the state thread panicked");
                None
            }
            None => None,
        };

        if let Some(database) = self.shared.current.write().take() {
            let in_use = database.in_use();
            database.cancel_compactions();
            drop(database);
            super::wait_until_closed(&in_use, "state");
        }
        durable
    }
}

/// A state that arrives from another member, in a second database.
struct DiskSnapshotWriter {
    database: Database,
    /// The received records, which `database` ingests at the end.
    files: SstFiles,
    /// Builds the state machine from the same records meanwhile.
    builder: StateBuilder,
    shared: Arc<DiskStoreState>,
}

impl SnapshotWriter for DiskSnapshotWriter {
    fn write(&mut self, records: Vec<state::Record>) -> Result<(), Fault> {
        for state::Record { key, value } in &records {
            if keys::decode(key).is_none() && !keys::is_metadata(key) {
                return Err(Fault::Other(
                    "a snapshot contains a record that this version does not know".to_owned(),
                ));
            }
            self.files.put(key, value)?;
        }
        self.builder.add(records);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Box<dyn ReceivedSnapshot>, Fault> {
        let Self { database, mut files, builder, shared } = *self;
        database.ingest(files.finish()?)?;
        database.check_format()?;
        let progress = database.view().progress()?;
        Ok(Box::new(ReceivedDiskState {
            database,
            machine: DropInBackground(Some(builder.finish()?)),
            progress,
            shared,
        }))
    }
}

/// A complete state from another member. Its history is only on disk until it is installed.
struct ReceivedDiskState {
    database: Database,
    machine: DropInBackground,
    progress: AppliedPosition,
    shared: Arc<DiskStoreState>,
}

/// A state machine that Raft may not need. Dropping a million znodes is slow, so it happens in
/// the background and not on a Raft thread.
struct DropInBackground(Option<Machine>);

impl DropInBackground {
    fn take(mut self) -> Machine {
        self.0.take().expect("it is taken once")
    }
}

impl Drop for DropInBackground {
    fn drop(&mut self) {
        if let Some(machine) = self.0.take() {
            drop_in_background(machine);
        }
    }
}

impl ReceivedSnapshot for ReceivedDiskState {
    fn progress(&self) -> &AppliedPosition {
        &self.progress
    }

    fn install(self: Box<Self>) -> Result<(Machine, AppliedPosition), Fault> {
        let Self { database, machine, progress, shared } = *self;
        let mut machine = machine.take();
        database.load_history(&mut machine)?;
        let database = Arc::new(database);

        // Keep the directory even if the next step fails, because `CURRENT` may already name it.
        database.cancel_delete();
        shared.directory.set_current(&database)?;

        // The collected changes belong to the old state.
        let mut buffer = shared.write_buffer.blocking_lock();
        *buffer = WriteBuffer::default();
        let job = StateJob::Replace { database, progress: progress.clone() };
        shared.jobs.blocking_send(job).map_err(|_| stopped())?;
        drop(buffer);
        Ok((machine, progress))
    }
}

/// The state thread.
struct StateWriter {
    directory: Arc<DatabaseDirs>,
    current: CurrentDatabase,
    /// The position of the current database.
    progress: AppliedPosition,
    jobs: mpsc::Receiver<StateJob>,
    written: watch::Sender<Option<LogId>>,
    guard: Arc<SpaceGuard>,
}

impl StateWriter {
    /// Runs until a [`StateJob::Stop`], until the queue is closed, or until the first error.
    /// Returns the durable position after a stop.
    fn run(mut self) -> Option<LogId> {
        // A write may dequeue a job of another kind, which must then run next.
        let mut taken_job = None;
        while let Some(job) = taken_job.take().or_else(|| self.jobs.blocking_recv()) {
            match job {
                StateJob::Write { changes, progress } => match self.write(changes, progress) {
                    Ok(other_job) => taken_job = other_job,
                    Err(fault) => {
                        // The log keeps applied entries until they are in the state, so nothing is
                        // lost.
                        error!(%fault, "the state cannot be written: stopping this member");
                        return None;
                    }
                },
                StateJob::Replace { database, progress } => self.replace(database, progress),
                StateJob::Rewrite { replica, done } => {
                    if let Err(fault) = self.rewrite(&replica) {
                        error!(%fault, "the deleted state cannot be written again: stopping this member");
                        return None;
                    }
                    done.send(()).ok();
                }
                StateJob::OpenView(sender) => {
                    // The caller may be gone.
                    sender.send(self.open_view()).ok();
                }
                StateJob::Stop => return self.flush(),
            }
        }
        None
    }

    /// Writes these changes and those queued behind them, atomically. Returns the first job of
    /// another kind, if one ended the batch.
    fn write(&mut self, changes: Changes, progress: AppliedPosition) -> Result<Option<StateJob>, Fault> {
        let mut batch = StateBatch::default();
        let mut records = changes.len();
        let mut last = progress;
        batch.add(changes);

        let database = self.current.read().clone().ok_or_else(stopped)?;
        let mut other_job = None;
        let mut records_max = limits::PERSIST_RECORDS_PER_WRITE_MAX;
        let mut bytes_max = self.guard.unit() as usize;

        // This closure runs again for as long as the disk is full.
        self.guard.retry(|| {
            while other_job.is_none() && records < records_max && batch.bytes() < bytes_max {
                match self.jobs.try_recv() {
                    Ok(StateJob::Write { changes, progress }) => {
                        records += changes.len();
                        batch.add(changes);
                        last = progress;
                    }
                    Ok(other) => other_job = Some(other),
                    Err(_) => break,
                }
            }

            // If the disk is full, each retry takes more from the queue. That keeps apply running,
            // and so reads and deletes keep working.
            records_max = usize::MAX;
            bytes_max = limits::FULL_DISK_BACKLOG_BYTES_MAX;
            database.write(&mut batch, &last)
        })?;

        self.written.send_replace(last.applied);
        self.progress = last;
        Ok(other_job)
    }

    fn rewrite(&mut self, replica: &Replica) -> Result<(), Fault> {
        let database =
            replica.read_blocking(|machine| self.directory.create_from(machine, &self.progress))?;
        self.replace(Arc::new(database), self.progress.clone());
        Ok(())
    }

    fn replace(&mut self, database: Arc<Database>, progress: AppliedPosition) {
        // Closing the old database and deleting its files takes a while. Release the lock before
        // that, so that the new one can be used.
        let old = self.current.write().replace(database);
        self.written.send_replace(progress.applied);
        self.progress = progress;
        if let Some(old) = old {
            old.delete_on_close();
        }
    }

    fn open_view(&self) -> Result<Arc<dyn ReadView>, Fault> {
        let current = self.current.read().clone().ok_or_else(stopped)?;
        Ok(Arc::new(DiskView::new_blocking(current)?))
    }

    fn flush(&self) -> Option<LogId> {
        let flushed = self.current.read().as_ref().map_or(Ok(()), |database| database.flush());
        if let Err(fault) = flushed {
            error!(%fault, "the state was not synced; the next start recovers it from the log");
            return None;
        }
        *self.written.borrow()
    }
}

fn stopped() -> Fault {
    Fault::Other("the state thread has stopped".to_owned())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt as _;

    use super::*;
    use crate::state::StateStore;
    use crate::state::tests::{TestState, close};

    /// A backup is cancelled when its client disconnects, at any point where it waits.
    #[tokio::test(flavor = "multi_thread")]
    async fn cancelled_backup_loses_no_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, machine, progress) = DiskStore::open(dir.path(), Arc::default(), None).unwrap();
        let jobs = disk.shared.jobs.clone();
        let store = StateStore::with_backend(Arc::new(disk));
        let mut state = TestState::new(machine, progress);
        state.create(&store, "/before", &Bytes::new()).await;

        let whole_queue = jobs.reserve_many(limits::PERSIST_BATCHES_MAX).await.unwrap();
        assert!(store.view_after_queued().now_or_never().is_none(), "the backup waits for the queue");
        drop(whole_queue);
        state.create(&store, "/after", &Bytes::new()).await;
        close(store).await;

        let (store, found, _) = StateStore::open(dir.path(), Arc::default(), None).unwrap();
        assert_eq!(found.digest(), state.machine.digest());
        close(store).await;
    }
}
