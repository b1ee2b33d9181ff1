//! Provides temporary files for data that is too large to keep in memory.
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use anyhow::Context as _;

/// Creates an anonymous file, so that no secrets are left behind if the command is killed. `/tmp`
/// is the last resort, because it is often backed by memory.
pub(super) fn scratch_file() -> io::Result<File> {
    let directory = std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into());
    tempfile::tempfile_in(directory).or_else(|_| tempfile::tempfile_in("/tmp"))
}

/// A path to an anonymous file, valid while the file is open.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Copies a stream into an anonymous file.
pub(super) fn store(mut stream: impl Read) -> anyhow::Result<File> {
    let stored = scratch_file().and_then(|mut file| io::copy(&mut stream, &mut file).map(|_| file));
    stored.context("cannot copy the input to a temporary file in TMPDIR")
}

/// Replaces the path of the `stored` file in a message with `-`, the name that the user gave it.
pub(super) fn with_name(message: impl std::fmt::Display, stored: Option<&File>) -> String {
    let message = format!("{message:#}");
    stored.map_or_else(|| message.clone(), |file| message.replace(&*path_of(file).to_string_lossy(), "-"))
}
