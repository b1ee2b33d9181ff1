//! Writes SST files (sorted tables) that RocksDB ingests unchanged.
//!
//! A state from another member arrives in the order of its keys, so it need not be sorted,
//! compacted and written again.

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use proto::limits::SST_FILE_BYTES;
use rocksdb::{Error, Options, SstFileWriter};
use runtime::Fault;

use super::options;

/// The same options as those of the database.
static OPTIONS: LazyLock<Options> = LazyLock::new(options::common);

/// Files in their own directory, which is deleted on drop.
pub(super) struct SstFiles {
    dir: PathBuf,
    paths: Vec<PathBuf>,
    open: Option<OpenFile>,
}

struct OpenFile {
    writer: SstFileWriter<'static>,
    /// The last key that was written.
    last: Vec<u8>,
    bytes: usize,
}

impl SstFiles {
    /// Creates the directory.
    pub(super) fn new(dir: PathBuf) -> Result<Self, Fault> {
        match fs::create_dir(&dir) {
            Ok(()) => Ok(Self { dir, paths: Vec::new(), open: None }),
            Err(error) => Err(Fault::disk(format!("create {}", dir.display()), error)),
        }
    }

    /// Adds a record. Starts a new file if the key is not greater than the last one, or if the file
    /// is full.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        let fits = |open: &OpenFile| open.bytes < SST_FILE_BYTES && *open.last < *key;
        if !self.open.as_ref().is_some_and(fits) {
            self.close_file()?;
        }
        self.add(key, value).map_err(|error| self.failed(error))
    }

    /// Returns all files in the order in which they were written. They are durable.
    pub(super) fn finish(&mut self) -> Result<Vec<PathBuf>, Fault> {
        self.close_file()?;
        Ok(std::mem::take(&mut self.paths))
    }

    fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let open = match &mut self.open {
            Some(open) => open,
            none => {
                let path = self.dir.join(self.paths.len().to_string());
                let writer = SstFileWriter::create(&OPTIONS);
                writer.open(&path)?;
                self.paths.push(path);
                none.insert(OpenFile { writer, last: Vec::new(), bytes: 0 })
            }
        };

        open.writer.put(key, value)?;
        open.last.clear();
        open.last.extend_from_slice(key);
        open.bytes += key.len() + value.len();
        Ok(())
    }

    fn close_file(&mut self) -> Result<(), Fault> {
        let result = self.open.take().map_or(Ok(()), |mut open| open.writer.finish());
        result.map_err(|error| self.failed(error))
    }

    fn failed(&self, error: Error) -> Fault {
        Fault::disk(format!("write a state to {}", self.dir.display()), error)
    }
}

impl Drop for SstFiles {
    fn drop(&mut self) {
        // A failure leaves nothing to do: the parent directory is deleted too.
        fs::remove_dir_all(&self.dir).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::super::database::Database;
    use super::*;

    #[test]
    fn last_record_of_a_key_counts_after_ingestion() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::create_empty(&dir.path().join("database"), Default::default()).unwrap();
        let mut files = SstFiles::new(dir.path().join("files")).unwrap();

        for (key, value) in [("a", "1"), ("c", "2"), ("b", "3"), ("d", "4"), ("c", "5")] {
            files.put(key.as_bytes(), value.as_bytes()).unwrap();
        }

        let written = files.finish().unwrap();
        assert_eq!(written.len(), 3, "a new file starts when a key is not greater than the last");

        database.ingest(written).unwrap();
        drop(files);
        assert!(!dir.path().join("files").exists());

        let records = database.view();
        let records = records.records().unwrap().map(Result::unwrap);
        let found: Vec<_> = records.map(|record| [record.key, record.value]).collect();
        assert_eq!(found, [["a", "1"], ["b", "3"], ["c", "5"], ["d", "4"]]);
    }
}
