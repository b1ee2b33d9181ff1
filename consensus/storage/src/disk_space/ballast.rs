//! Reserves disk space in a file, so that no other program can take it.

use std::fs::File;
use std::path::Path;

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use tracing::debug;

const FILE_NAME: &str = "ballast";

/// A file with allocated blocks and no content. It stays on disk after a stop, so that the member
/// can also start on a full disk. Failures are ignored: the member just has less space to release.
#[derive(Debug, Default)]
pub(super) struct Ballast(Mutex<Option<File>>);

impl Ballast {
    /// Opens the file in `dir`, or creates an empty one.
    pub(super) fn open(dir: &Path) -> Self {
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(FILE_NAME));
        Self(Mutex::new(file.ok()))
    }

    /// The space that the file holds.
    pub(super) fn bytes(&self) -> u64 {
        self.0.lock().as_ref().map_or(0, size)
    }

    /// Takes or frees space until it holds this much.
    pub(super) fn resize(&self, bytes: u64) {
        let Some(file) = &*self.0.lock() else { return };
        let held = size(file);
        let resized = match bytes.checked_sub(held) {
            Some(0) => Ok(()),
            Some(missing) => fallocate(file, FallocateFlags::empty(), held, missing).map_err(Into::into),
            None => file.set_len(bytes),
        };
        if let Err(error) = resized {
            debug!(%error, bytes, "ballast not resized");
        }
    }

    /// Frees up to this much space. Returns whether there was any to free.
    pub(super) fn release(&self, bytes: u64) -> bool {
        let Some(file) = &*self.0.lock() else { return false };
        let held = size(file);
        held > 0 && file.set_len(held.saturating_sub(bytes)).is_ok()
    }
}

fn size(file: &File) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}
