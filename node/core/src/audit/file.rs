//! Appends to the audit file, and rotates it by size.
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

use machine::Millis;
use node_config::AuditConfig;

/// The file, and its predecessors with the extensions `.1`, `.2` and so on.
pub(super) struct AuditFile(pub(super) AuditConfig);

impl AuditFile {
    /// The time of the last write; `None` if there is no file.
    pub(super) fn modified(&self) -> Option<Millis> {
        Some(fs::metadata(&self.0.file).ok()?.mtime().saturating_mul(1_000))
    }

    /// Appends whole lines. The file is opened each time, so that `logrotate` may move it.
    pub(super) fn append(&self, lines: &str) -> io::Result<()> {
        let AuditConfig { file, file_bytes_max, .. } = &self.0;
        // Under systemd these are sockets, which cannot be opened by their names.
        match file.to_str() {
            Some("/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1") => {
                return write_and_flush(io::stdout(), lines);
            }
            Some("/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2") => {
                return write_and_flush(io::stderr(), lines);
            }
            _ => {}
        }
        // A link is never rotated.
        match (fs::symlink_metadata(file), file.parent()) {
            (Ok(present), _) if present.len() >= *file_bytes_max => self.rotate()?,
            (Err(_), Some(folder)) => fs::create_dir_all(folder)?,
            _ => {}
        }
        OpenOptions::new().append(true).create(true).mode(0o640).open(file)?.write_all(lines.as_bytes())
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

fn write_and_flush(mut stream: impl Write, lines: &str) -> io::Result<()> {
    stream.write_all(lines.as_bytes())?;
    stream.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_files() {
        let folder = tempfile::tempdir().unwrap();
        let file =
            AuditFile(AuditConfig { file: folder.path().join("a.log"), file_bytes_max: 2, files_kept: 2 });
        (1..=7).for_each(|line| file.append(&line.to_string()).unwrap());
        let read = |name| fs::read_to_string(folder.path().join(name)).unwrap_or_default();
        assert_eq!(["a.log", "a.log.1", "a.log.2", "a.log.3"].map(read), ["7", "56", "34", ""]);
    }
}
