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
        let (entries, skipped, is_whole) = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (Vec::new(), 0, false),
            file => read_entries(file?, archive.bytes_max)?,
        };
        if skipped > 0 {
            let file = self.path.display();
            tracing::warn!(%file, skipped, "lines of the archive cannot be read; explanations lack their records");
        }
        self.copied = Some(archive.restore(entries)).filter(|_| is_whole);
        self.is_read = true;
        Ok(())
    }

    /// Writes what the file lacks. It never replaces a file that it could not read.
    ///
    /// # Errors
    /// Errors of the file system. The next call then replaces the file.
    pub fn update(&mut self, archive: &Archive) -> io::Result<()> {
        self.read_once(archive)?;
        let copied = self.copied.take();
        let (entries, position) = archive.entries_after(copied);
        let lines: Vec<u8> = entries.iter().flat_map(|entry| encode(&entry.record)).collect();
        if copied.is_none_or(|copied| copied.thinnings != position.thinnings) {
            // A draft must not keep the last space of a full disk.
            let remove_draft = |_: &_| drop(fs::remove_file(self.path.with_added_extension("new")));
            durable::replace(&self.path, &lines).inspect_err(remove_draft)?;
        } else if !lines.is_empty() {
            File::options().append(true).open(&self.path)?.write_all(&lines)?;
        }
        self.copied = Some(position);
        Ok(())
    }
}

/// Returns the entries of a file, the number of lines that cannot be read, and whether the file has
/// nothing but these entries. It thins them as it goes, because the archive may have been larger.
fn read_entries(file: File, bytes_max: usize) -> io::Result<(Vec<Arc<Entry>>, usize, bool)> {
    let (mut input, mut line) = (BufReader::new(file), Vec::new());
    let (mut entries, mut bytes, mut skipped, mut is_whole) = (Vec::new(), 0, 0, true);
    while input.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line)? > 0 {
        let entry = decode(&line).map(|record| Arc::new(Entry::new(record)));
        line.clear();
        skipped += usize::from(entry.is_none());
        bytes += entry.as_ref().map_or(0, |entry| entry.bytes);
        entries.extend(entry);
        if bytes > 2 * bytes_max {
            thin(&mut entries, bytes_max, consensus::wall());
            (bytes, is_whole) = (bytes_max, false);
        }
    }
    Ok((entries, skipped, is_whole && skipped == 0))
}

/// The line of a record. Records have no maps, so this cannot fail.
pub(super) fn encode(record: &Record) -> Vec<u8> {
    let json = serde_json::to_vec(record).unwrap_or_default();
    [format!("{:08x} ", crc32fast::hash(&json)).as_bytes(), &json, b"\n"].concat()
}

fn decode(line: &[u8]) -> Option<Record> {
    let (checksum, json) = line.strip_suffix(b"\n")?.split_at_checked(9)?;
    let is_intact = checksum == format!("{:08x} ", crc32fast::hash(json)).as_bytes();
    is_intact.then(|| serde_json::from_slice(json).ok())?
}
