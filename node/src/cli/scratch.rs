//! Provides files for data that is too large for the memory of a command.
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use anyhow::Context as _;

/// Creates a file without a name, so that no secret stays behind if the command is killed. `/tmp`
/// comes last, because it is often in memory.
pub(super) fn scratch_file() -> io::Result<File> {
    let directory = std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into());
    tempfile::tempfile_in(directory).or_else(|_| tempfile::tempfile_in("/tmp"))
}

/// A path for a file without a name. It is valid while the file is open.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Copies a stream into a file without a name.
pub(super) fn store(mut stream: impl Read) -> anyhow::Result<File> {
    let stored = scratch_file().and_then(|mut file| io::copy(&mut stream, &mut file).map(|_| file));
    stored.context("cannot copy the input to a temporary file in TMPDIR")
}

/// A message in which a stored stream has a name that its user knows.
pub(super) fn with_name(message: impl std::fmt::Display, stored: Option<&File>) -> String {
    let message = format!("{message:#}");
    stored.map_or_else(|| message.clone(), |file| message.replace(&*path_of(file).to_string_lossy(), "-"))
}
