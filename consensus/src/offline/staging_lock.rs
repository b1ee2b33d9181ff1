//! Tells a draft that a process is writing from one that an interrupted command has left.
//!
//! A member that follows ZooKeeper writes `state.new` for days. It has no log and no state yet, so
//! their locks do not show that it runs.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

use super::files::{delete, io_fault};
use crate::Fault;
use crate::runtime::create_private_dir;

/// The lock on the directory of a draft. Nobody deletes the draft until it is dropped.
pub(super) struct StagingLock(File);

impl StagingLock {
    /// Creates an empty directory in place of any abandoned draft, and locks it.
    pub(super) fn create(draft: &Path) -> Result<Self, Fault> {
        delete_abandoned(draft)?;

        create_private_dir(draft).map_err(|error| io_fault("create", draft, error))?;
        let directory = File::open(draft).map_err(|error| io_fault("open", draft, error))?;
        Self::take(directory, draft)
    }

    fn take(directory: File, draft: &Path) -> Result<Self, Fault> {
        match directory.try_lock() {
            Ok(()) => Ok(Self(directory)),
            Err(TryLockError::WouldBlock) => Err(Fault::Other(format!(
                "another process is writing {}: the member is following ZooKeeper, or another command is \
                 still running. Wait for that process, or stop it",
                draft.display()
            ))),
            Err(TryLockError::Error(error)) => Err(io_fault("lock", draft, error)),
        }
    }
}

impl Drop for StagingLock {
    fn drop(&mut self) {
        // Closing is not enough, because a child process shares the file until its `exec`.
        let _unlocked = self.0.unlock();
    }
}

/// Refuses if a process is writing this draft.
pub(super) fn check_abandoned(draft: &Path) -> Result<(), Fault> {
    let directory = File::open(draft).map_err(|error| io_fault("open", draft, error))?;
    StagingLock::take(directory, draft).map(drop)
}

/// Deletes a draft, if it exists. Refuses if a process is writing it.
pub(super) fn delete_abandoned(draft: &Path) -> Result<(), Fault> {
    let directory = match File::open(draft) {
        Ok(directory) => directory,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_fault("open", draft, error)),
    };

    let _lock = StagingLock::take(directory, draft)?;
    delete(draft)
}
