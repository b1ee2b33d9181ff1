//! Sends a simulated state as a snapshot, and installs a received one.
//!
//! These are the simulated implementations of the traits in `state/backend.rs`. The state is a
//! [`StateImage`], a map of encoded records in memory.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use machine::Machine;
use parking_lot::Mutex;
use proto::state;
use runtime::Fault;
use runtime::injected_bugs::{Bug, is_injected};
use runtime::rng::{SimRng, sleep_unless_zero};
use runtime::watch_channel;

use super::image::{Checksums, StateImage};
use super::store::WrittenPosition;
use super::{ChecksumListener, SimStateDisk};
use crate::state::backend::{ChunkSender, ReadView, ReceivedSnapshot, SnapshotWriter};
use crate::state::position::AppliedPosition;
use crate::state::read_view;

/// A copy of the state at one position.
pub(super) struct SimView {
    image: StateImage,
    progress: AppliedPosition,
    disk: SimStateDisk,
    rng: SimRng,
}

impl SimView {
    pub(super) fn new(image: StateImage, disk: SimStateDisk, rng: SimRng) -> Result<Self, Fault> {
        let progress = image.progress()?;
        Ok(Self { image, progress, disk, rng })
    }
}

impl ReadView for SimView {
    fn progress(&self) -> &AppliedPosition {
        &self.progress
    }

    fn send_to(&self, reader: ChunkSender) {
        let records = self
            .image
            .0
            .iter()
            .map(|(key, value)| Ok(state::Record { key: key.to_vec().into(), value: value.clone() }));
        let mut chunks = Vec::new();
        read_view::send_chunks(records, |chunk| {
            chunks.push(chunk);
            Ok(())
        })
        .ok();

        let read_time = Duration::from_millis(self.disk.0.lock().read_millis);
        runtime::spawn(async move {
            sleep_unless_zero(read_time).await;
            for chunk in chunks {
                if reader.send(chunk).await.is_err() {
                    return;
                }
            }
        });
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move {
            let millis = self.disk.0.lock().write_millis.clone();
            sleep_unless_zero(self.rng.millis(millis)).await;
            if is_injected(Bug::PurgedBeforeDurable) { Ok(()) } else { self.disk.flush() }
        })
    }
}

/// Collects the records of a snapshot that is being received.
pub(super) struct SimSnapshotWriter {
    image: StateImage,
    target: InstallTarget,
}

/// The parts of this member's state that an installation replaces.
pub(super) struct InstallTarget {
    pub(super) disk: SimStateDisk,
    pub(super) written: watch_channel::Sender<WrittenPosition>,
    pub(super) listener: ChecksumListener,
    pub(super) checksums: Arc<Mutex<Checksums>>,
}

impl SimSnapshotWriter {
    pub(super) fn new(target: InstallTarget) -> Self {
        Self { image: StateImage::default(), target }
    }
}

impl SnapshotWriter for SimSnapshotWriter {
    fn write(&mut self, records: Vec<state::Record>) -> Result<(), Fault> {
        for state::Record { key, value } in records {
            self.image.0.insert(Arc::from(&*key), value);
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Box<dyn ReceivedSnapshot>, Fault> {
        let Self { image, target } = *self;
        let (machine, progress) = image.load()?;
        Ok(Box::new(SimReceivedSnapshot { image, machine, progress, target }))
    }
}

/// A complete snapshot that is not installed yet.
struct SimReceivedSnapshot {
    image: StateImage,
    machine: Machine,
    progress: AppliedPosition,
    target: InstallTarget,
}

impl ReceivedSnapshot for SimReceivedSnapshot {
    fn progress(&self) -> &AppliedPosition {
        &self.progress
    }

    fn install(self: Box<Self>) -> Result<(Machine, AppliedPosition), Fault> {
        let Self { image, machine, progress, target } = *self;
        target.disk.check_health()?;

        let checksums = Checksums::of(&image);
        // Report the checksum of the new state. The state machine in memory is not replaced yet.
        let is_in_memory = false;
        if let Some(applied) = progress.applied {
            (target.listener)(applied, checksums.sum, is_in_memory);
        }
        *target.checksums.lock() = checksums;

        let mut disk = target.disk.0.lock();
        disk.installations += 1;
        disk.durable = image;
        disk.written.clear();
        drop(disk);

        target.written.send_replace(Some(progress.applied));
        Ok((machine, progress))
    }
}
