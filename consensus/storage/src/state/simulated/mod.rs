//! Simulates the disk of a state.
//!
//! A crash leaves the state at one position of the log, at or after the last flush.

mod image;
mod snapshot;
mod store;

use std::ops::Range;
use std::sync::Arc;

use image::{Changes, StateImage};
use machine::Machine;
use parking_lot::Mutex;
use runtime::Fault;
use runtime::injected_bugs::Bug;
use runtime::rng::SimRng;
use runtime::sim_process::SimProcess;
use store::SimStateStore;

use super::backend::StateStore;
use super::position::AppliedPosition;
use crate::raft::types::LogId;

/// The content of a state, which survives restarts of its member. Clones share it.
#[derive(Clone)]
pub struct SimStateDisk(Arc<Mutex<StateDiskContent>>);

struct StateDiskContent {
    /// Milliseconds that a write takes.
    write_millis: Range<u64>,
    /// Milliseconds that it takes to read the whole state for a snapshot.
    read_millis: u64,
    /// Number of installed snapshots.
    installations: u64,
    /// The result of the next write.
    health: StateDiskHealth,
    /// The content that survives any crash.
    durable: StateImage,
    /// Later writes. A crash keeps any number of them, in order.
    written: Vec<Changes>,
    /// Whether the member has stopped cleanly, so that the state needs nothing from the log.
    is_complete: bool,
}

/// Whether the disk works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StateDiskHealth {
    Healthy,
    /// The next write fails, and all later ones fail too.
    Failing,
    Failed,
}

/// Receives the checksum of the state after each position of the log. The flag tells whether the
/// state machine is at the same position.
pub type ChecksumListener = Arc<dyn Fn(LogId, u64, bool) + Send + Sync>;

impl Default for SimStateDisk {
    /// Creates a disk with an empty state.
    fn default() -> Self {
        Self(Arc::new(Mutex::new(StateDiskContent {
            write_millis: 0..1,
            read_millis: 0,
            installations: 0,
            health: StateDiskHealth::Healthy,
            durable: StateImage::initial(),
            written: Vec::new(),
            is_complete: false,
        })))
    }
}

impl SimStateDisk {
    /// Makes the next write fail, unless one has failed already.
    pub fn fail_next_write(&self) {
        let mut disk = self.0.lock();
        if disk.health == StateDiskHealth::Healthy {
            disk.health = StateDiskHealth::Failing;
        }
    }

    /// Whether a write has failed.
    pub fn has_failed(&self) -> bool {
        self.0.lock().health == StateDiskHealth::Failed
    }

    /// Repairs the disk.
    pub fn repair(&self) {
        self.0.lock().health = StateDiskHealth::Healthy;
    }

    /// Sets the milliseconds that it takes to read the whole state for a snapshot.
    pub fn set_read_millis(&self, millis: u64) {
        self.0.lock().read_millis = millis;
    }

    /// The number of snapshots that were installed on this disk.
    pub fn installations(&self) -> u64 {
        self.0.lock().installations
    }

    /// Sets the milliseconds that a write takes.
    pub fn set_write_millis(&self, millis: Range<u64>) {
        self.0.lock().write_millis = millis;
    }

    /// Cuts the power.
    pub fn crash(&self, rng: &SimRng, bug: Option<Bug>) {
        let mut disk = self.0.lock();
        let written = std::mem::take(&mut disk.written);
        let kept = usize::try_from(rng.in_range(0..written.len() as u64 + 1)).unwrap_or(0);

        // With this bug, one of the writes that should survive is missing.
        let lost =
            if bug == Some(Bug::StateOutOfOrder) { rng.in_range(0..kept.max(1) as u64) } else { u64::MAX };

        for (_, changes) in (0..).zip(written.into_iter().take(kept)).filter(|(number, _)| *number != lost) {
            disk.durable.apply(&changes);
        }
    }

    /// Discards all writes that are not flushed, so that a crash leaves only the flushed content.
    pub fn discard_unsynced(&self) {
        self.0.lock().written.clear();
    }

    /// Replaces the disk by an empty one.
    pub fn replace(&self) {
        let mut disk = self.0.lock();
        disk.written.clear();
        disk.durable = StateImage::initial();
        disk.is_complete = false;
    }

    /// Takes the content of another disk, including what is not flushed.
    pub fn copy_from(&self, other: &Self) {
        let mut disk = self.0.lock();
        let other = other.0.lock();
        disk.durable.clone_from(&other.durable);
        disk.written.clone_from(&other.written);
        disk.is_complete = other.is_complete;
    }

    /// Sets the marker of a clean stop, and returns its previous value.
    pub fn mark_complete(&self, is_complete: bool) -> bool {
        std::mem::replace(&mut self.0.lock().is_complete, is_complete)
    }

    /// The last entry in the state.
    pub fn applied(&self) -> Option<LogId> {
        self.current().load().ok()?.1.applied
    }

    /// Opens the state for one run of its member.
    pub fn open(
        &self,
        process: &Arc<SimProcess>,
        listener: ChecksumListener,
    ) -> Result<(StateStore, Machine, AppliedPosition), Fault> {
        let image = self.current();
        let (machine, progress) = image.load()?;
        let store = SimStateStore::start(self.clone(), &image, &progress, process.rng.clone(), listener);
        Ok((StateStore::with_backend(Arc::new(store)), machine, progress))
    }

    fn current(&self) -> StateImage {
        let disk = self.0.lock();
        let mut image = disk.durable.clone();
        disk.written.iter().for_each(|changes| image.apply(changes));
        image
    }

    fn flush(&self) -> Result<(), Fault> {
        self.check_health()?;
        let mut disk = self.0.lock();
        for changes in std::mem::take(&mut disk.written) {
            disk.durable.apply(&changes);
        }
        Ok(())
    }

    fn check_health(&self) -> Result<(), Fault> {
        let mut disk = self.0.lock();
        if disk.health == StateDiskHealth::Healthy {
            return Ok(());
        }
        disk.health = StateDiskHealth::Failed;
        Err(Fault::disk("write the state", "the simulated disk is broken"))
    }
}
