//! Reads or creates the state of a stopped member.

use std::path::{Path, PathBuf};

use machine::{Machine, Record, RecordKey};
use proto::limits::PERSIST_RECORDS_PER_WRITE_MAX;
use runtime::Fault;

use super::batch::StateBatch;
use super::database::Database;
use super::directory::DatabaseDirs;
use super::position::AppliedPosition;

/// Whether `root` holds a state, even a damaged one.
pub fn exists_in(root: &Path) -> bool {
    !matches!(DatabaseDirs::current_dir(root), Ok(None))
}

/// Reads the whole state in `root` and its position in the log; `None` if there is none. Changes
/// nothing. While the member runs, this returns what it has flushed.
///
/// # Errors
/// A [`Fault`] if the state is damaged.
pub fn read(root: &Path) -> Result<Option<(Machine, AppliedPosition)>, Fault> {
    match DatabaseDirs::current_dir(root)? {
        Some(dir) => Database::open_to_read(&dir)?.load().map(Some),
        None => Ok(None),
    }
}

/// Reads only the position in the log of the state in `root`; `None` if there is none.
///
/// # Errors
/// A [`Fault`] if the state cannot be opened.
pub fn progress(root: &Path) -> Result<Option<AppliedPosition>, Fault> {
    match DatabaseDirs::current_dir(root)? {
        Some(dir) => Database::open_to_read(&dir)?.view().progress().map(Some),
        None => Ok(None),
    }
}

/// Creates the state on disk in `root`, where there is none. It is durable on return.
pub fn create(root: &Path, machine: &Machine, progress: &AppliedPosition) -> Result<(), Fault> {
    DatabaseDirs::create(root)?.create_from(machine, progress).map(drop)
}

/// A state that is written in batches. It is deleted on drop, unless it is finished.
pub(crate) struct StagedState {
    dirs: DatabaseDirs,
    database: Database,
    progress: AppliedPosition,
}

impl StagedState {
    /// Begins a state in `root`, where there is none.
    pub(crate) fn create(root: &Path, progress: AppliedPosition) -> Result<Self, Fault> {
        let dirs = DatabaseDirs::create(root)?;
        Ok(Self { database: dirs.create_incoming()?, dirs, progress })
    }

    /// Writes and removes records.
    pub(crate) fn write(&self, changes: &[(RecordKey, Option<Record>)]) -> Result<(), Fault> {
        changes.chunks(PERSIST_RECORDS_PER_WRITE_MAX).try_for_each(|chunk| {
            let mut batch = StateBatch::default();
            batch.add(chunk.to_vec());
            self.database.write(&mut batch, &self.progress)
        })
    }

    /// Writes the records in memory to disk.
    pub(crate) fn flush(&self) -> Result<(), Fault> {
        self.database.flush()
    }

    /// Closes the state, which is durable on return.
    pub(crate) fn finish(self) -> Result<(), Fault> {
        self.database.flush()?;
        self.database.cancel_delete();
        self.dirs.set_current(&self.database)
    }
}

/// All database directories in `root`, current or not.
pub(crate) fn database_dirs(root: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}
