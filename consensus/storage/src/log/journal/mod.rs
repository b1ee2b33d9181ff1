//! Stores the log in a sequence of files.
//!
//! Each file is a [`segment`]. Each batch of changes is one [`frame`] in it, written with one call
//! and fsynced before the next frame. A segment starts with all metadata records, such as the vote,
//! so the segments before it can be deleted. An [`index`] in memory maps each entry to its position
//! in a file.
//!
//! External cleanup jobs may delete files that look old. A running member has its segments open,
//! and rewrites the deleted ones. At startup, [`super::salvage`] deals with them.

mod frame;
mod index;
mod reader;
mod segment;
mod segment_pool;
mod writer;

#[cfg(test)]
mod overlap_tests;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, fcntl_lock};

use self::index::JournalIndex;
use self::reader::{AtGap, ReadBuffer};
use self::segment::{JournalDir, Segment};
pub(super) use self::writer::JournalWriter;
use super::disk::{EntryReader, LogLimits};
use super::record::{self, RECOVERY_HINT};
use super::recovery;
use super::recovery::LogReader;
use crate::raft::types::Entry;
use runtime::Fault;
use runtime::create_private_dir;

/// A journal open for reading. Clones share it.
#[derive(Clone)]
pub(super) struct Journal(Arc<JournalState>);

/// Resources of an open journal.
struct JournalState {
    index: Mutex<JournalIndex>,
    /// Held by the process that writes the journal.
    lock: Option<JournalLock>,
    /// Lets [`Journal::in_use`] tell when the journal is closed. It must be the last field, so that
    /// it is dropped after the lock is released.
    in_use: Arc<()>,
}

/// Keeps all other processes from writing in a directory until it is dropped.
pub(super) struct JournalLock {
    dir: PathBuf,
    /// Closing it releases the lock.
    file: Mutex<File>,
}

impl JournalLock {
    fn is_deleted(&self) -> bool {
        self.dir.join(LOCK).try_exists().is_ok_and(|exists| !exists)
    }
}

const LOCK: &str = "LOCK";

impl Journal {
    /// Opens the journal in `dir` for writing, or creates one.
    pub(super) fn open(
        dir: &Path,
        lock: JournalLock,
        sync_delay: Duration,
        limits: LogLimits,
    ) -> Result<JournalWriter, Fault> {
        let failed = |error| Fault::disk(format!("open the log in {}", dir.display()), error);
        if let Some(missing) = Self::missing_newest_segment(dir) {
            return Err(Fault::Damaged(format!("{} is missing. {RECOVERY_HINT}", missing.display())));
        }

        let open_dir = JournalDir::open(dir).map_err(failed)?;
        open_dir.delete_spares().map_err(failed)?;
        let writable = true;
        let (journal_index, end) = reader::read_all(dir, writable, AtGap::Fail)?;
        let state =
            JournalState { index: Mutex::new(journal_index), lock: Some(lock), in_use: Arc::default() };
        JournalWriter::new(Self(Arc::new(state)), open_dir, end, sync_delay, limits.segment).map_err(failed)
    }

    /// Opens the journal in `dir` for reading. Another process may write it at the same time.
    pub(super) fn open_to_read(dir: &Path) -> Result<Self, Fault> {
        let mut attempts = 3;
        loop {
            attempts -= 1;
            match reader::read_all(dir, false, AtGap::Fail) {
                Ok((journal_index, _)) => return Ok(Self::read_only(journal_index)),
                // Concurrent writes and deletions by its member look like damage. Real damage
                // persists.
                Err(_) if attempts > 0 => std::thread::sleep(Duration::from_millis(20)),
                Err(fault) => return Err(fault),
            }
        }
    }

    /// Opens the segments after the last gap for reading. Also returns the segment that is missing
    /// there, if there is a gap.
    pub(super) fn open_after_gaps(dir: &Path) -> Result<(Self, Option<PathBuf>), Fault> {
        let mut missing = None;
        let (journal_index, _) = reader::read_all(dir, false, AtGap::Restart(&mut missing))?;
        Ok((Self::read_only(journal_index), missing))
    }

    fn read_only(journal_index: JournalIndex) -> Self {
        Self(Arc::new(JournalState { index: Mutex::new(journal_index), lock: None, in_use: Arc::default() }))
    }

    /// Whether `dir` has any segments.
    pub(super) fn exists_in(dir: &Path) -> io::Result<bool> {
        Ok(dir.exists() && !Segment::list(dir)?.is_empty())
    }

    /// The newest segment that was written in `dir`, if it is missing.
    pub(super) fn missing_newest_segment(dir: &Path) -> Option<PathBuf> {
        Segment::missing_newest(dir)
    }

    /// The file of its oldest segment.
    pub(super) fn oldest_segment(&self) -> Option<PathBuf> {
        Some(self.0.index.lock().segments().first()?.path().to_owned())
    }

    /// The index of its first entry, if it has one.
    pub(super) fn first_index(&self) -> Option<u64> {
        let index = self.0.index.lock();
        index.has_entries().then(|| index.first())
    }

    /// Deletes the segments in `dir` that precede those of this journal.
    pub(super) fn delete_earlier_segments(&self, dir: &Path) -> io::Result<()> {
        let oldest = self.oldest_segment();
        let paths = Segment::list(dir)?.into_iter().map(|(_, path)| path);
        paths.take_while(|path| Some(path) < oldest.as_ref()).try_for_each(std::fs::remove_file)
    }

    fn deleted_segments(&self) -> Vec<Arc<Segment>> {
        // The index is not locked while the file system is queried.
        let mut segments = self.0.index.lock().segments();
        segments.retain(|segment| segment.is_deleted());
        segments
    }

    /// Locks the directory again, if the lock file was deleted.
    fn restore_lock(&self) -> Result<(), Fault> {
        if let Some(old) = self.0.lock.as_ref().filter(|old| old.is_deleted()) {
            *old.file.lock() = lock(&old.dir)?.file.into_inner();
        }
        Ok(())
    }

    /// A weak reference that shows whether the journal is still open.
    pub(super) fn in_use(&self) -> Weak<()> {
        Arc::downgrade(&self.0.in_use)
    }
}

impl LogReader for Journal {
    fn metadata(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(self.0.index.lock().metadata().get(key).cloned())
    }

    fn entries(&self, from: u64) -> Box<dyn Iterator<Item = Result<Entry, Fault>> + '_> {
        let mut next = from.max(self.0.index.lock().first());
        let mut buffer = ReadBuffer::default();
        Box::new(std::iter::from_fn(move || {
            let (segment, at) = self.0.index.lock().position(next)?;
            let index = next;
            next += 1;
            let entry = match buffer.record(&segment, at) {
                Ok(record) => record::decode(index, record),
                Err(error) => Err(Fault::Damaged(format!(
                    "log entry {index} cannot be read ({error}). {RECOVERY_HINT}"
                ))),
            };

            // A reader without the lock does not keep the member from deleting segments.
            let is_gone = entry.is_err() && self.0.lock.is_none() && segment.is_recycled();
            Some(if is_gone { Err(deleted_during_read(index)) } else { entry })
        }))
    }
}

impl EntryReader for Journal {
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Fault> {
        recovery::read_range(self, range, bytes_max)
    }

    fn has_deleted_files(&self) -> bool {
        !self.deleted_segments().is_empty() || self.0.lock.as_ref().is_some_and(JournalLock::is_deleted)
    }
}

fn deleted_during_read(index: u64) -> Fault {
    Fault::Other(format!(
        "log entry {index} was deleted by its member during the read. Run the command again"
    ))
}

/// Creates `dir` if necessary, makes the names in it durable, and locks it against other writers.
/// RocksDB locks the same file, so this also excludes builds that kept the log in a RocksDB.
pub(super) fn lock(dir: &Path) -> Result<JournalLock, Fault> {
    let directory = dir.display();
    let failed = |error: io::Error| Fault::disk(format!("open the log in {directory}"), error);
    create_private_dir(dir).map_err(failed)?;
    // A file that was renamed shortly before a kill may contain acknowledged entries, and its name
    // may not be durable yet.
    JournalDir::open(dir).and_then(|dir| dir.sync()).map_err(failed)?;

    let options = File::options().read(true).write(true).create(true).truncate(false).clone();
    let file = options.open(dir.join(LOCK)).map_err(failed)?;
    match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(JournalLock { dir: dir.to_owned(), file: Mutex::new(file) }),
        Err(rustix::io::Errno::ACCESS | rustix::io::Errno::AGAIN) => Err(Fault::Other(format!(
            "the log in {directory} cannot be opened: another member has it open, \
             or a command such as a restore"
        ))),
        Err(error) => Err(failed(error.into())),
    }
}
