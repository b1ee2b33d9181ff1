//! Distinguishes a staging directory in use from one that an interrupted command left behind.
//!
//! A member that follows ZooKeeper during a migration writes `state.new` for days. It has no log
//! and no state yet, so their locks cannot show that it is running.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

use runtime::Fault;
use runtime::create_private_dir;

use super::files::{delete, io_fault};

/// The lock on a staging directory. Nobody deletes the directory while the lock is held.
pub(super) struct StagingLock(File);

impl StagingLock {
    /// Creates an empty directory in place of any abandoned one, and locks it.
    pub(super) fn create(path: &Path) -> Result<Self, Fault> {
        delete_abandoned(path)?;

        create_private_dir(path).map_err(|error| io_fault("create", path, error))?;
        let directory = File::open(path).map_err(|error| io_fault("open", path, error))?;
        Self::take(directory, path)
    }

    fn take(directory: File, path: &Path) -> Result<Self, Fault> {
        match directory.try_lock() {
            Ok(()) => Ok(Self(directory)),
            Err(TryLockError::WouldBlock) => Err(Fault::Other(format!(
                "another process is writing {}: the member is following ZooKeeper, or another command is \
                 still running. Wait for that process, or stop it",
                path.display()
            ))),
            Err(TryLockError::Error(error)) => Err(io_fault("lock", path, error)),
        }
    }
}

impl Drop for StagingLock {
    fn drop(&mut self) {
        // Closing is not enough, because a child process shares the file until its `exec`.
        let _unlocked = self.0.unlock();
    }
}

/// Refuses if a process is writing this staging directory.
pub(super) fn check_abandoned(path: &Path) -> Result<(), Fault> {
    let directory = File::open(path).map_err(|error| io_fault("open", path, error))?;
    StagingLock::take(directory, path).map(drop)
}

/// Deletes a staging directory, if it exists. Refuses if a process is writing it.
pub(super) fn delete_abandoned(path: &Path) -> Result<(), Fault> {
    let directory = match File::open(path) {
        Ok(directory) => directory,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_fault("open", path, error)),
    };

    let _lock = StagingLock::take(directory, path)?;
    delete(path)
}
