//! Creates, opens and recycles the files of the journal.
//!
//! A *segment* is the header `corrallg salt:u32le check:u32le`, then the frames (the writes of the
//! log), then zeros that were written in advance. The salt is a random number with which the
//! checksums of the frames start, and `check` is the checksum of the header.
//!
//! A file begins as a [`SpareFile`] named `spare-…`, and becomes a segment when it is renamed to
//! `journal-…`. Once its entries are purged, it is *retired*: it becomes a spare again, with a new
//! salt that invalidates its old frames.
//!
//! Space is written before it is needed, because an fsync of a file that grows or gets new blocks
//! waits for the journal of the file system, and so for the writes of all other processes. An fsync
//! of existing blocks waits for the disk only. While frames are large, the space is only reserved:
//! they need few fsyncs, and the zeros would halve the disk's throughput.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use proto::limits::DIRTY_BYTES_MAX;
use rustix::fs::{FallocateFlags, fallocate};

use runtime::durable;

const MAGIC: &[u8; 8] = b"corrallg";
/// Offset of the first frame.
pub(super) const HEADER_SIZE: usize = 8 + 4 + 4;

const SEGMENT: &str = "journal-";
const SPARE: &str = "spare-";

/// The file with the name of the newest segment, whose loss would otherwise go unnoticed. It is not
/// fsynced, and older builds do not update it, so it may be missing or name an earlier segment.
const NEWEST: &str = "NEWEST";

/// Bytes of one write of zeros. Linux caches a file in units as large as the writes that created
/// it (large folios), and each later write and fsync of a frame visits all blocks of its unit. The
/// I/O statistics of the process count the whole unit, although only the changed blocks are
/// written. Smaller units would correct that figure, but cost more CPU time.
const FILL_WRITE_BYTES: usize = 64 << 10;

/// A file with frames.
#[derive(Debug)]
pub(super) struct Segment {
    /// Initial value of the checksums of its frames.
    pub(super) salt: u32,
    pub(super) file: File,
    path: PathBuf,
}

impl Segment {
    /// The segments in `dir`, in order: the number of the first frame of each, and its path.
    pub(super) fn list(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(parse_name);
            segments.extend(number.map(|number| (number, entry.path())));
        }
        segments.sort_unstable();
        Ok(segments)
    }

    /// The path of the segment in `dir` that starts with frame `number`.
    pub(super) fn path_in(dir: &Path, number: u64) -> PathBuf {
        dir.join(format!("{SEGMENT}{number:016x}"))
    }

    /// The newest segment that was written in `dir`, if it is missing.
    pub(super) fn missing_newest(dir: &Path) -> Option<PathBuf> {
        let recorded = parse_name(&fs::read_to_string(dir.join(NEWEST)).ok()?)?;
        let found = Self::list(dir).ok()?.last().map(|(number, _)| *number);
        (found < Some(recorded)).then(|| Self::path_in(dir, recorded))
    }

    /// Records that this is the newest segment. Its name must be durable.
    pub(super) fn record_as_newest(&self) {
        let name = self.path.file_name().unwrap_or_default().as_encoded_bytes();
        // Overwrite the old name in place, which works because all names have the same length. A
        // truncation would make the file system flush the file.
        let file =
            File::options().write(true).create(true).truncate(false).open(self.path.with_file_name(NEWEST));
        if let Err(error) = file.and_then(|file| file.write_all_at(name, 0)) {
            tracing::debug!(%error, "the name of the newest segment was not recorded");
        }
    }

    /// The path of its file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether another program has deleted the file. It stays readable for as long as it is open.
    pub(super) fn is_deleted(&self) -> bool {
        self.path.try_exists().is_ok_and(|exists| !exists)
    }

    /// Writes a deleted segment to its path again. The copy is durable on return, and receives no
    /// later write of this segment.
    pub(super) fn restore(&self, dir: &JournalDir) -> io::Result<()> {
        let mut bytes = vec![0; self.file.metadata()?.len() as usize];
        self.file.read_exact_at(&mut bytes, 0)?;

        let copy = dir.spare_path();
        let restored = fs::write(&copy, bytes).and_then(|()| durable::rename(&copy, &self.path));
        restored.inspect_err(|_| drop(fs::remove_file(&copy)))
    }

    /// Opens a segment and reads all of it. Returns `None` instead of the segment if its header
    /// is invalid.
    pub(super) fn open(path: &Path, writable: bool) -> io::Result<(Option<Self>, Vec<u8>)> {
        let mut file = File::options().read(true).write(writable).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let salt = bytes.first_chunk::<HEADER_SIZE>().and_then(read_salt);
        Ok((salt.map(|salt| Self { salt, file, path: path.to_owned() }), bytes))
    }

    /// Whether the file has been recycled, because the member has deleted the segment.
    pub(super) fn is_recycled(&self) -> bool {
        let mut bytes = [0; HEADER_SIZE];
        self.file.read_exact_at(&mut bytes, 0).is_ok() && read_salt(&bytes) != Some(self.salt)
    }

    /// Removes the segment from the journal. The file becomes a spare that must be prepared again.
    pub(super) fn retire(&self, dir: &JournalDir) -> io::Result<PathBuf> {
        let path = dir.spare_path();
        fs::rename(&self.path, &path)?;
        Ok(path)
    }
}

/// A file that can become a segment.
#[derive(Debug)]
pub(super) struct SpareFile {
    salt: u32,
    file: File,
    path: PathBuf,
    /// Bytes that were written in advance.
    pub(super) capacity: usize,
}

impl SpareFile {
    /// Creates a spare of `capacity` bytes in `dir`. It is durable on return.
    pub(super) fn create(dir: &JournalDir, capacity: usize) -> io::Result<Self> {
        let path = dir.spare_path();
        // Delete an unfinished file, because a full disk needs that space for other writes.
        Self::fill(&path, capacity).inspect_err(|_| drop(fs::remove_file(&path)))
    }

    /// As [`Self::create`], but only reserves the space if the file system can do that.
    pub(super) fn reserve(dir: &JournalDir, capacity: usize) -> io::Result<Self> {
        let spare = Self::create(dir, 0)?;
        if fallocate(&spare.file, FallocateFlags::empty(), 0, capacity as u64).is_err() {
            fs::remove_file(&spare.path)?;
            return Self::create(dir, capacity);
        }
        Ok(Self { capacity, ..spare })
    }

    fn fill(path: &Path, capacity: usize) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create_new(true).open(path)?;
        let zeros = vec![0; FILL_WRITE_BYTES];

        // Fsyncs in small steps, because the fsyncs of the log wait for each of them.
        for start in (0..capacity).step_by(DIRTY_BYTES_MAX as usize) {
            let end = capacity.min(start + DIRTY_BYTES_MAX as usize);
            for at in (start..end).step_by(zeros.len()) {
                file.write_all_at(&zeros[..zeros.len().min(end - at)], at as u64)?;
            }
            file.sync_data()?;
        }

        Self::write_header(file, path.to_owned(), capacity)
    }

    /// Turns a retired segment into a spare. It is durable on return.
    pub(super) fn prepare(dir: &JournalDir, path: &Path) -> io::Result<Self> {
        // The new name must be durable before the content changes. Otherwise a power loss could
        // leave a damaged segment.
        dir.sync()?;
        let file = File::options().read(true).write(true).open(path)?;
        let capacity = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
        Self::write_header(file, path.to_owned(), capacity)
    }

    fn write_header(file: File, path: PathBuf, capacity: usize) -> io::Result<Self> {
        let salt = rand::random();
        file.write_all_at(&header(salt), 0)?;
        file.sync_all()?;
        Ok(Self { salt, file, path, capacity })
    }

    /// Turns the spare into the segment that starts with frame `number`. The name is durable on
    /// return.
    pub(super) fn install(self, dir: &JournalDir, number: u64) -> io::Result<Segment> {
        let path = Segment::path_in(&dir.path, number);
        fs::rename(&self.path, &path)?;
        dir.sync()?;
        Ok(Segment { salt: self.salt, file: self.file, path })
    }
}

/// The directory of a journal. It stays open, so that a lack of file descriptors cannot keep the
/// log from starting a segment.
#[derive(Debug)]
pub(super) struct JournalDir {
    path: PathBuf,
    file: File,
}

impl JournalDir {
    /// Opens the directory.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), file: File::open(path)? })
    }

    /// Its path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes the file names in it durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    /// Removes the spare files that an earlier process has left.
    pub(super) fn delete_spares(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(SPARE) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn spare_path(&self) -> PathBuf {
        self.path.join(format!("{SPARE}{:016x}", rand::random::<u64>()))
    }
}

fn parse_name(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(SEGMENT)?, 16).ok()
}

fn header(salt: u32) -> [u8; HEADER_SIZE] {
    let mut bytes = [0; HEADER_SIZE];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&salt.to_le_bytes());
    let check = crc32fast::hash(&bytes[..12]);
    bytes[12..].copy_from_slice(&check.to_le_bytes());
    bytes
}

fn read_salt(bytes: &[u8; HEADER_SIZE]) -> Option<u32> {
    let salt = bytes[8..].first_chunk().map(|salt| u32::from_le_bytes(*salt))?;
    (*bytes == header(salt)).then_some(salt)
}
