//! Appends to the audit file, and rotates it by size.
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

use machine::Millis;
use node_config::AuditConfig;
use rustix::fs::{Access, access};

/// The audit file, and its rotated copies with the extensions `.1`, `.2` and so on.
pub(super) struct AuditFile(pub(super) AuditConfig);

impl AuditFile {
    /// The time of the last write; `None` if there is no file.
    pub(super) fn modified(&self) -> Option<Millis> {
        Some(fs::metadata(&self.0.file).ok()?.mtime().saturating_mul(1_000))
    }

    /// Appends whole lines. The file is opened each time, so that `logrotate` may move it.
    pub(super) fn append(&self, lines: &str) -> io::Result<()> {
        let AuditConfig { file, file_bytes_max, .. } = &self.0;
        if let Some(mut stream) = self.stream() {
            return stream.write_all(lines.as_bytes()).and_then(|()| stream.flush());
        }

        // A symlink is never rotated.
        match (fs::symlink_metadata(file), file.parent()) {
            (Ok(present), _) if present.len() >= *file_bytes_max => self.rotate()?,
            (Err(_), Some(directory)) => fs::create_dir_all(directory)?,
            _ => {}
        }
        OpenOptions::new().append(true).create(true).mode(0o640).open(file)?.write_all(lines.as_bytes())
    }

    /// Checks that this user could append, without creating anything. If root ran the check, a file
    /// that it created would keep the member from starting.
    pub(super) fn check_access(&self) -> io::Result<()> {
        let file = std::path::absolute(&self.0.file)?;
        match file.ancestors().find(|path| path.exists()) {
            _ if self.stream().is_some() => Ok(()),
            // Appending `.` makes the check fail if this ancestor is a regular file.
            Some(directory) if directory != file => Ok(access(directory.join("."), Access::WRITE_OK)?),
            _ => OpenOptions::new().append(true).open(file).map(drop),
        }
    }

    /// Returns stdout or stderr if the path names one of them. Under systemd they are sockets,
    /// which cannot be opened by path.
    fn stream(&self) -> Option<Box<dyn Write>> {
        match self.0.file.to_str()? {
            "/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1" => Some(Box::new(io::stdout())),
            "/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2" => Some(Box::new(io::stderr())),
            _ => None,
        }
    }

    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: u32| self.0.file.with_added_extension(number.to_string());
        for number in (1..self.0.files_kept).rev() {
            match fs::rename(numbered(number), numbered(number + 1)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(&self.0.file, numbered(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_files() {
        let directory = tempfile::tempdir().unwrap();
        let file =
            AuditFile(AuditConfig { file: directory.path().join("a.log"), file_bytes_max: 2, files_kept: 2 });
        (1..=7).for_each(|line| file.append(&line.to_string()).unwrap());

        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap_or_default();
        assert_eq!(["a.log", "a.log.1", "a.log.2", "a.log.3"].map(read), ["7", "56", "34", ""]);
    }
}
