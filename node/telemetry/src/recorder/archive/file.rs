//! Saves the archive to a file, and loads that file at startup.
//!
//! Each line has the CRC-32 of a record in hexadecimal, a space, and the record as JSON. New
//! records are appended without an fsync, so they do not compete with the log. When the archive is
//! full, it is *thinned*: it drops records from anywhere in its list (see
//! [`thinning`](super::thinning)). The file is then rewritten. A line that is damaged, or that only
//! a later release understands, is skipped.
//!
//! The file is in the state directory, and has the member's id in its name. It therefore stays with
//! the data that it describes: a restore or a repair moves it aside, and a member that starts from
//! a copied disk ignores it.
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::MemberId;
use runtime::durable;

use super::record::Record;
use super::thinning::{Entry, thin};
use super::{Archive, Position};

/// The file of an archive. Its methods block on disk I/O.
#[derive(Debug)]
pub struct ArchiveFile {
    path: PathBuf,
    /// Whether the records of earlier runs have been loaded.
    is_read: bool,
    /// How much of the archive the file contains; `None` if the file must be rewritten.
    saved_up_to: Option<Position>,
}

impl ArchiveFile {
    /// The file of a member. This does not touch the disk.
    pub fn of(state_dir: &Path, member: MemberId) -> Self {
        Self {
            path: state_dir.join(format!("archive-of-member-{member}.v1")),
            is_read: false,
            saved_up_to: None,
        }
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds the records of earlier runs to the archive. After one success, further calls do
    /// nothing.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn read_once(&mut self, archive: &Archive) -> io::Result<()> {
        if self.is_read {
            return Ok(());
        }

        let FileContent { entries, skipped, matches_file } = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => FileContent::default(),
            file => read_entries(file?, archive.bytes_max)?,
        };
        if skipped > 0 {
            let file = self.path.display();
            tracing::warn!(%file, skipped, "lines of the archive cannot be read; explanations lack their records");
        }

        let position = archive.restore(entries);
        self.saved_up_to = matches_file.then_some(position);
        self.is_read = true;
        Ok(())
    }

    /// Writes the records that the file lacks. A file that could not be read is never overwritten.
    ///
    /// # Errors
    /// Errors of the file system. The next call then replaces the file.
    pub fn update(&mut self, archive: &Archive) -> io::Result<()> {
        self.read_once(archive)?;

        // After an error, the content of the file is unknown.
        let saved_up_to = self.saved_up_to.take();
        let (entries, position) = archive.entries_after(saved_up_to);
        let lines: Vec<u8> = entries.iter().flat_map(|entry| encode(&entry.record)).collect();

        let must_replace = saved_up_to.is_none_or(|saved| saved.thinnings != position.thinnings);
        if must_replace {
            // On failure, remove the staging file, so that it does not hold the last space of a
            // full disk.
            let remove_staged = |_: &_| drop(fs::remove_file(self.path.with_added_extension("new")));
            durable::replace(&self.path, &lines).inspect_err(remove_staged)?;
        } else if !lines.is_empty() {
            File::options().append(true).open(&self.path)?.write_all(&lines)?;
        }

        self.saved_up_to = Some(position);
        Ok(())
    }
}

/// What was read from a file.
#[derive(Default)]
struct FileContent {
    entries: Vec<Arc<Entry>>,
    /// The number of lines that cannot be read.
    skipped: usize,
    /// Whether the file exists and contains exactly these entries.
    matches_file: bool,
}

/// Reads all lines. `bytes_max` is the size of the archive, and also limits the length of a line.
fn read_entries(file: File, bytes_max: usize) -> io::Result<FileContent> {
    let mut input = BufReader::new(file);
    let mut content = FileContent { matches_file: true, ..FileContent::default() };
    let mut line = Vec::new();
    let mut bytes = 0;

    while input.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line)? > 0 {
        if let Some(record) = decode(&line) {
            let entry = Entry::new(record);
            bytes += entry.bytes;
            content.entries.push(Arc::new(entry));
        } else {
            content.skipped += 1;
            content.matches_file = false;
        }
        line.clear();

        // The file may come from a run with a larger archive.
        if bytes > 2 * bytes_max {
            thin(&mut content.entries, bytes_max, runtime::wall());
            bytes = bytes_max;
            content.matches_file = false;
        }
    }
    Ok(content)
}

/// Encodes a record as a line. Records contain no maps, so this cannot fail.
pub(super) fn encode(record: &Record) -> Vec<u8> {
    let json = serde_json::to_vec(record).unwrap_or_default();
    [format!("{:08x} ", crc32fast::hash(&json)).as_bytes(), &json, b"\n"].concat()
}

fn decode(line: &[u8]) -> Option<Record> {
    let (checksum, json) = line.strip_suffix(b"\n")?.split_at_checked(9)?;
    let is_intact = checksum == format!("{:08x} ", crc32fast::hash(json)).as_bytes();
    if is_intact { serde_json::from_slice(json).ok() } else { None }
}
