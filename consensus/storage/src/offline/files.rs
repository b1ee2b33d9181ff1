//! Renames, deletes and changes the owner of directories, with errors that include the path.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};

use runtime::Fault;

/// Changes the owner recursively. A directory comes after its contents, so that the new owner
/// cannot swap an entry for a symlink in the meantime.
pub(super) fn change_owner(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| change_owner(&entry?.path(), owner))?;
    }
    lchown(path, Some(owner.0), Some(owner.1))
}

pub(super) fn with_suffix(directory: &Path, suffix: &str) -> PathBuf {
    let mut name = directory.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    directory.with_file_name(name)
}

/// Deletes a directory, if it exists.
pub(super) fn delete(directory: &Path) -> Result<(), Fault> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_fault("delete", directory, error)),
        _ => Ok(()),
    }
}

/// Renames a directory within its parent. The new name is durable on return.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), Fault> {
    fs::rename(from, to).map_err(|error| io_fault("rename", from, error))?;
    sync_parent(to)
}

pub(super) fn sync_parent(directory: &Path) -> Result<(), Fault> {
    let parent = directory.parent().unwrap_or(Path::new("."));
    File::open(parent).and_then(|dir| dir.sync_all()).map_err(|error| io_fault("sync", parent, error))
}

pub(super) fn io_fault(doing: &str, what: &Path, error: io::Error) -> Fault {
    Fault::disk(format!("{doing} {}", what.display()), error)
}
