//! Copies the archive to a file, and reads that file after a start.
//!
//! Each line is the CRC-32 of a record in hexadecimal, a blank, and the record as JSON. New records
//! are appended without an fsync, so they do not compete with the log. After a thinning the file is
//! replaced. A line that is damaged, or that only a later release knows, costs that line.
//!
//! The file is in the directory of the state, and has the member's id in its name. So it goes
//! wherever its history goes: a restore or a repair moves it aside, and a copied disk ignores it.
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use consensus::durable;
use consensus::offline::DataDirs;

use super::record::Record;
use super::thinning::{Entry, thin};
use super::{Archive, Position};

/// The file of an archive. Its methods block as long as the disk does.
#[derive(Debug)]
pub struct ArchiveFile {
    path: PathBuf,
    is_read: bool,
    /// What the file contains; `None` if it must be replaced.
    copied: Option<Position>,
}

impl ArchiveFile {
    /// The file of a member. This does not touch the disk.
    pub fn of(dirs: &DataDirs) -> Self {
        Self {
            path: dirs.state.join(format!("archive-of-member-{}.v1", dirs.member)),
            is_read: false,
            copied: None,
        }
    }

    /// Its path.
    pub fn path(&self) -> &std::path::Path {
        &self.path
    }

    /// Adds the records of earlier runs to the archive, unless that is done.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn read_once(&mut self, archive: &Archive) -> io::Result<()> {
        if self.is_read {
            return Ok(());
        }

        let FileContent { entries, skipped, is_whole } = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => FileContent::default(),
            file => read_entries(file?, archive.bytes_max)?,
        };
        if skipped > 0 {
            let file = self.path.display();
            tracing::warn!(%file, skipped, "lines of the archive cannot be read; explanations lack their records");
        }

        let position = archive.restore(entries);
        self.copied = is_whole.then_some(position);
        self.is_read = true;
        Ok(())
    }

    /// Writes what the file lacks. It never replaces a file that it could not read.
    ///
    /// # Errors
    /// Errors of the file system. The next call then replaces the file.
    pub fn update(&mut self, archive: &Archive) -> io::Result<()> {
        self.read_once(archive)?;

        // After an error, the content of the file is unknown.
        let copied = self.copied.take();
        let (entries, position) = archive.entries_after(copied);
        let lines: Vec<u8> = entries.iter().flat_map(|entry| encode(&entry.record)).collect();

        let must_replace = copied.is_none_or(|copied| copied.thinnings != position.thinnings);
        if must_replace {
            // A draft must not keep the last space of a full disk.
            let remove_staged = |_: &_| drop(fs::remove_file(self.path.with_added_extension("new")));
            durable::replace(&self.path, &lines).inspect_err(remove_staged)?;
        } else if !lines.is_empty() {
            File::options().append(true).open(&self.path)?.write_all(&lines)?;
        }

        self.copied = Some(position);
        Ok(())
    }
}

/// What was read from a file.
#[derive(Default)]
struct FileContent {
    entries: Vec<Arc<Entry>>,
    /// The number of lines that cannot be read.
    skipped: usize,
    /// Whether the file exists, and has nothing but these entries.
    is_whole: bool,
}

fn read_entries(file: File, bytes_max: usize) -> io::Result<FileContent> {
    let mut input = BufReader::new(file);
    let mut content = FileContent { is_whole: true, ..FileContent::default() };
    let mut line = Vec::new();
    let mut bytes = 0;

    while input.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line)? > 0 {
        if let Some(record) = decode(&line) {
            let entry = Entry::new(record);
            bytes += entry.bytes;
            content.entries.push(Arc::new(entry));
        } else {
            content.skipped += 1;
            content.is_whole = false;
        }
        line.clear();

        // The file may come from a run with a larger archive.
        if bytes > 2 * bytes_max {
            thin(&mut content.entries, bytes_max, consensus::wall());
            bytes = bytes_max;
            content.is_whole = false;
        }
    }
    Ok(content)
}

/// The line of a record. Records have no maps, so this cannot fail.
pub(super) fn encode(record: &Record) -> Vec<u8> {
    let json = serde_json::to_vec(record).unwrap_or_default();
    [format!("{:08x} ", crc32fast::hash(&json)).as_bytes(), &json, b"\n"].concat()
}

fn decode(line: &[u8]) -> Option<Record> {
    let (checksum, json) = line.strip_suffix(b"\n")?.split_at_checked(9)?;
    let is_intact = checksum == format!("{:08x} ", crc32fast::hash(json)).as_bytes();
    if is_intact { serde_json::from_slice(json).ok() } else { None }
}
