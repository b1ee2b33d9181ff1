//! Writes a state to its simulated disk, in simulated time.
//!
//! [`SimStateStore`] takes the place of `DiskStore`, and the task [`run`] that of its thread. The
//! store also reports a checksum of the whole state at each position of the log to a listener, so
//! that the simulation can compare the members.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use machine::{Record, RecordKey};
use parking_lot::Mutex;
use proto::limits;
use runtime::Fault;
use runtime::injected_bugs::{Bug, is_injected};
use runtime::rng::{SimRng, sleep_unless_zero};
use runtime::watch_channel;
use tokio::sync::{mpsc, oneshot};

use super::image::{Changes, Checksums, StateImage};
use super::snapshot::{InstallTarget, SimSnapshotWriter, SimView};
use super::{ChecksumListener, SimStateDisk};
use crate::raft::types::LogId;
use crate::state::backend::{PendingView, ReadView, SnapshotWriter, StateBackend};
use crate::state::position::AppliedPosition;
use crate::state::{keys, record};

/// Milliseconds until a view is open.
const VIEW_DELAY_MILLIS: Range<u64> = 0..4;

/// The position up to which the state is written: `None` after a failed write, and `Some(None)`
/// before the first entry.
pub(super) type WrittenPosition = Option<Option<LogId>>;

/// The state store of one simulated process.
pub(super) struct SimStateStore {
    disk: SimStateDisk,
    jobs: mpsc::Sender<SimStateJob>,
    /// The sender for `written`, which the installation of a snapshot needs too.
    sender: watch_channel::Sender<WrittenPosition>,
    written: watch_channel::Receiver<WrittenPosition>,
    listener: ChecksumListener,
    checksums: Arc<Mutex<Checksums>>,
    rng: SimRng,
}

enum SimStateJob {
    Write(SimStateWrite),
    OpenView(oneshot::Sender<Result<Arc<dyn ReadView>, Fault>>),
}

struct SimStateWrite {
    /// How many snapshots were installed when the write was queued. If another one follows before
    /// the write runs, the write belongs to the old state and is dropped.
    installations: u64,
    changes: Changes,
    applied: Option<LogId>,
}

impl SimStateStore {
    /// Starts the store of a disk with this image.
    pub(super) fn start(
        disk: SimStateDisk,
        image: &StateImage,
        progress: &AppliedPosition,
        rng: SimRng,
        listener: ChecksumListener,
    ) -> Self {
        let (jobs, receiver) = mpsc::channel(limits::PERSIST_BATCHES_MAX);
        let (sender, written) = watch_channel::channel(Some(progress.applied));
        runtime::spawn(run(disk.clone(), rng.clone(), receiver, sender.clone()));

        let checksums = Checksums::of(image);
        // Report the loaded state, which must equal that of the other members at this position.
        let is_in_memory = false;
        if let Some(applied) = progress.applied {
            listener(applied, checksums.sum, is_in_memory);
        }

        let checksums = Arc::new(Mutex::new(checksums));
        Self { disk, jobs, sender, written, listener, checksums, rng }
    }
}

/// Does the work of the state thread in simulated time.
async fn run(
    disk: SimStateDisk,
    rng: SimRng,
    mut jobs: mpsc::Receiver<SimStateJob>,
    written: watch_channel::Sender<WrittenPosition>,
) {
    while let Some(job) = jobs.recv().await {
        let job = match job {
            SimStateJob::Write(job) => job,
            SimStateJob::OpenView(sender) => {
                sender.send(open_view(&disk, &rng)).ok();
                continue;
            }
        };

        let millis = disk.0.lock().write_millis.clone();
        sleep_unless_zero(rng.millis(millis)).await;
        if disk.check_health().is_err() {
            written.send_replace(None);
            return;
        }

        let mut content = disk.0.lock();
        if content.installations == job.installations {
            content.written.push(job.changes);
            drop(content);
            written.send_replace(Some(job.applied));
        }
    }
}

/// Copies the current state, and distorts the copy if a snapshot bug is injected.
fn open_view(disk: &SimStateDisk, rng: &SimRng) -> Result<Arc<dyn ReadView>, Fault> {
    let mut image = disk.current();
    if is_injected(Bug::SnapshotPositionAhead) {
        let progress = image.0.get(keys::PROGRESS_KEY.as_slice()).cloned();
        image = disk.0.lock().durable.clone();
        progress.map(|progress| image.0.insert(keys::PROGRESS_KEY.into(), progress));
    }
    if is_injected(Bug::SnapshotWithoutWatches) {
        image.0.retain(|key, _| !matches!(keys::decode(key), Some(RecordKey::Watch(..))));
    }
    if is_injected(Bug::SnapshotWithoutLevel) {
        image.clear_feature_level();
    }
    Ok(Arc::new(SimView::new(image, disk.clone(), rng.clone())?))
}

impl StateBackend for SimStateStore {
    fn write(
        &self,
        changes: Vec<(RecordKey, Option<Record>)>,
        progress: AppliedPosition,
    ) -> BoxFuture<'_, Result<(), Fault>> {
        let mut checksums = self.checksums.lock();
        let mut encoded = Changes::new();
        for (key, value) in &changes {
            let keys = match key {
                RecordKey::WatchesOf(session) => checksums.keys_in(keys::watches_of(*session)),
                key => vec![keys::encode(key).into()],
            };
            for key in keys {
                let value = value.as_ref().map(|value| record::encode(value).into());
                checksums.put(&key, value.as_ref());
                encoded.push((key, value));
            }
        }
        let sum = checksums.sum;
        let mut changes = encoded;
        drop(checksums);

        // The state machine is exactly at this position, because no other task has run in between.
        let is_in_memory = true;
        if let Some(applied) = progress.applied {
            (self.listener)(applied, sum, is_in_memory);
        }
        changes.push((keys::PROGRESS_KEY.into(), Some(progress.encode().into())));

        let installations = self.disk.0.lock().installations;
        Box::pin(async move {
            let job = SimStateWrite { installations, changes, applied: progress.applied };
            self.jobs
                .send(SimStateJob::Write(job))
                .await
                .map_err(|_| Fault::Other("the state was closed".to_owned()))
        })
    }

    fn wait_until_written(&self, applied: Option<LogId>) -> BoxFuture<'_, Result<(), Fault>> {
        let mut written = self.written.clone();
        Box::pin(async move {
            let is_written_or_failed =
                |written: &WrittenPosition| written.is_none_or(|written| written >= applied);
            let is_written = written.wait_for(is_written_or_failed).await.map(|written| written.is_some());
            if is_written.unwrap_or(false) {
                Ok(())
            } else {
                Err(Fault::Other("the state was closed".to_owned()))
            }
        })
    }

    fn view(&self) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Fault>> {
        Box::pin(async move {
            // Changes that are still queued may be written in the meantime, or not.
            sleep_unless_zero(self.rng.millis(VIEW_DELAY_MILLIS)).await;
            open_view(&self.disk, &self.rng)
        })
    }

    fn view_after_queued(&self) -> BoxFuture<'_, Result<PendingView, Fault>> {
        Box::pin(async move {
            let (sender, receiver) = oneshot::channel();
            // The receiver notices a closed store.
            self.jobs.send(SimStateJob::OpenView(sender)).await.ok();
            Ok(receiver)
        })
    }

    fn receive_snapshot(&self) -> Result<Box<dyn SnapshotWriter>, Fault> {
        self.disk.check_health()?;
        Ok(Box::new(SimSnapshotWriter::new(InstallTarget {
            disk: self.disk.clone(),
            written: self.sender.clone(),
            listener: self.listener.clone(),
            checksums: self.checksums.clone(),
        })))
    }

    fn close(&self) -> Option<LogId> {
        // The next start recovers the rest from the log.
        self.disk.flush().ok()?;
        self.disk.applied()
    }
}
