//! Changes files so that a power loss leaves the old content or the new one, and never a mixture.

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Atomically replaces the content of `file`. The change is durable on return.
///
/// # Errors
/// Errors of the file system.
pub fn replace(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let staging_file = file.with_added_extension("new");
    fs::write(&staging_file, bytes)?;
    rename(&staging_file, file)
}

/// Renames a file or directory within its parent. Its content and new name are durable on return.
///
/// # Errors
/// Errors of the file system.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // The file system may store the new name before the content, which would leave an empty file.
    fsync(from)?;
    fs::rename(from, to)?;

    // The name is stored in the parent directory.
    fsync(to.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new(".")))
}

/// Makes the content of a file durable, or the names in a directory.
///
/// # Errors
/// Errors of the file system.
pub fn fsync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
