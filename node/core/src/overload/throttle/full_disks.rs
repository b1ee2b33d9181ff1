//! Keeps writes out of the log if they would be rejected for lack of disk space.
//!
//! The state machine rejects such a write, but only after the log has stored it. The log is
//! compacted only when the state is flushed, and a flush needs space. So clients that retry would
//! fill the last free bytes with rejected writes, and the member could never free them again.
//!
//! Therefore a member that has just applied such a rejection rejects further writes itself. The
//! leader's entries say when that ends, so the member proposes a *probe* from time to time: a small
//! entry, whose flags show whether the disks are still full.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use machine::{Applied, Command, EntryFlags, Machine, Outcome, ZNODE_BYTES};
use parking_lot::Mutex;
use proto::Code;
use proto::limits::{DISK_CHECK_INTERVAL, FULL_DISK_RETRY_DELAY};
use proto::path::parent;
use proto::request::{Create, KeeperWrite, Write};
use tokio::time::Instant;

/// What this member has last learnt from the log about the disks of the voters.
#[derive(Debug, Default)]
pub(crate) struct FullDisks {
    /// A rejection above this size of the state is due to memory, not to the disks.
    state_bytes_max: Option<u64>,
    /// Whether a write was rejected, and no entry since has allowed new data.
    is_rejecting: AtomicBool,
    /// When the last entry was applied that showed full disks, while writes were rejected.
    last_entry: Mutex<Option<Instant>>,
    /// When this member last proposed a probe.
    last_probe: Mutex<Option<Instant>>,
}

impl FullDisks {
    /// Creates the state of a member with this memory limit.
    pub(crate) fn new(state_bytes_max: Option<u64>) -> Self {
        Self { state_bytes_max, ..Self::default() }
    }

    /// Learns from an applied command.
    pub(crate) fn applied(&self, machine: &Machine, command: &Command, applied: &Applied) {
        let was_rejecting = self.is_rejecting.load(Relaxed);
        let is_rejected = matches!(applied.outcome, Outcome::Answered { result: Err(Code::ThrottledOp), .. });
        // Despite its name, the leader also sets `MEMORY_FULL` for full disks. If the state is
        // within the memory limit, the disks are taken to be the cause.
        let are_disks_full = command.flags.contains(EntryFlags::MEMORY_FULL)
            && self.state_bytes_max.is_none_or(|max| machine.state_bytes() <= max);
        let is_rejecting = are_disks_full && (was_rejecting || is_rejected);

        if is_rejecting {
            *self.last_entry.lock() = Some(Instant::now());
        }
        if is_rejecting != was_rejecting {
            self.is_rejecting.store(is_rejecting, Relaxed);
        }
    }

    /// Whether this member should itself reject writes that add data, instead of proposing them.
    ///
    /// That requires a recent entry that showed full disks. The leader checks the disks every
    /// `DISK_CHECK_INTERVAL`, so an older entry may be out of date.
    pub(crate) fn rejects(&self) -> bool {
        self.is_rejecting.load(Relaxed)
            && self.last_entry.lock().is_some_and(|at| at.elapsed() < DISK_CHECK_INTERVAL)
    }

    /// Claims the next probe, if one is due. After `true`, the caller must propose a small entry,
    /// and all callers get `false` for the next `FULL_DISK_RETRY_DELAY`.
    pub(crate) fn take_probe(&self) -> bool {
        let mut last = self.last_probe.lock();
        let is_due = last.is_none_or(|at| at.elapsed() >= FULL_DISK_RETRY_DELAY);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

/// Whether a write would make the state larger. One that fails for a missing or an existing znode
/// does not, so that its client receives that error.
pub(crate) fn adds_data(machine: &Machine, write: &Write) -> bool {
    let has_parent = |create: &Create| parent(&create.path).is_some_and(|parent| machine.contains(parent));
    write.as_create().is_none_or(has_parent) && growth(machine, write) > 0
}

/// Estimates the bytes that a write adds.
fn growth(machine: &Machine, write: &Write) -> i64 {
    let length = |data: &Option<bytes::Bytes>| data.as_ref().map_or(0, |data| data.len() as i64);
    let znode = |path: &str| ZNODE_BYTES as i64 + path.len() as i64;
    let ttl_enabled = true;
    let is_sequential = |create: &Create| create.mode(ttl_enabled).is_ok_and(|mode| mode.sequential);

    match write {
        Write::Create(create) | Write::Keeper(KeeperWrite::CreateIfNotExists(create))
            if is_sequential(create) || !machine.contains(&create.path) =>
        {
            znode(&create.path) + length(&create.data)
        }
        Write::SetData { path, data, .. } if machine.contains(path) => {
            length(data) - machine.data_bytes_at(path) as i64
        }
        Write::Keeper(KeeperWrite::RemoveRecursive { path, .. }) if !machine.contains(path) => 0,
        Write::Delete { path, .. } | Write::Keeper(KeeperWrite::RemoveRecursive { path, .. }) => {
            -znode(path) - machine.data_bytes_at(path) as i64
        }
        Write::Multi(writes) => writes.iter().map(|write| growth(machine, write)).sum(),
        _ => 0,
    }
}
