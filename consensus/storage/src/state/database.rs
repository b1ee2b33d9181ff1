//! Reads and writes the replicated state in RocksDB.
//!
//! [`Database`] wraps one RocksDB directory. It has one record for each znode, each session and so
//! on ([`keys`]), and one for the position in the log. The *history*, which is the recent
//! transactions that watches replay, is stored in *packs* of several ([`history_pack`]). A write
//! reaches only RocksDB's memory, and is durable after [`Database::flush`].
//! [`state`](crate::state) has the overview.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use machine::{FeatureLevel, GlobalsRecord, Machine, Record, RecordKey};
use parking_lot::Mutex;
use prost::Message;
use proto::{Zxid, state};
use rocksdb::properties::{BASE_LEVEL, CURRENT_SUPER_VERSION_NUMBER, ESTIMATE_NUM_KEYS, LIVE_SST_FILES_SIZE};
use rocksdb::{
    CStrLike, DB, IngestExternalFileOptions, Options, SnapshotWithThreadMode, WriteBatch, WriteOptions,
};
use runtime::Fault;

use super::batch::StateBatch;
use super::blob_files::{self, BlobFiles};
use super::load::{decode_record, load, load_history};
use super::position::AppliedPosition;
use super::record::RECOVERY_HINT;
use super::scan::{read_error, rejected_data, scan};
use super::{history_pack, keys, options};
use crate::disk_space::SpaceGuard;

/// An open database, closed on drop.
pub struct Database {
    // `None` only during the drop, which closes the database before it deletes the directory.
    db: Option<DB>,
    dir: PathBuf,
    delete_on_drop: AtomicBool,
    /// Retries writes while the disk is full.
    guard: Arc<SpaceGuard>,
    /// The key of a znode that was deleted recently. `reclaim.rs` begins to compact there.
    last_deleted: Mutex<Vec<u8>>,
    /// The zxid at which the next range deletion of history begins. These ranges must not overlap:
    /// RocksDB cuts `n` nested ranges into `n² / 2` pieces, which take gigabytes after two quiet
    /// hours.
    history_start: Mutex<Zxid>,
    /// The share of the blob files, which hold large records, that each compaction empties. NaN if
    /// it is unknown.
    collected_share: Mutex<f64>,
    /// See [`Self::in_use`]. It must be the last field, so that it is dropped last.
    in_use: Arc<()>,
}

impl Database {
    /// Creates a database without a state in `dir`.
    pub(super) fn create(dir: &Path, guard: Arc<SpaceGuard>) -> Result<Self, Fault> {
        let database = Self::create_empty(dir, guard)?;
        let mut batch = WriteBatch::default();
        batch.put(keys::FORMAT_KEY, keys::FORMAT.to_be_bytes());
        database.write_batch(batch)?;
        Ok(database)
    }

    /// Creates an empty database in `dir`, without a format record.
    pub(super) fn create_empty(dir: &Path, guard: Arc<SpaceGuard>) -> Result<Self, Fault> {
        let mut options = options::for_writing(guard.unit());
        options.create_if_missing(true);
        Self::open_at(dir, &options, guard)
    }

    /// Opens the database in `dir`. Compactions wait until [`Self::enable_compactions`]: they are
    /// often due at startup, and would slow down the load.
    pub(super) fn open(dir: &Path, guard: &Arc<SpaceGuard>) -> Result<Self, Fault> {
        let mut options = options::for_writing(guard.unit());
        options.set_disable_auto_compactions(true);
        let database = guard.retry(|| Self::open_at(dir, &options, guard.clone()))?;
        database.check_format()?;
        Ok(database)
    }

    /// Enables compactions.
    pub(super) fn enable_compactions(&self) -> Result<(), Fault> {
        let enable = || self.db().set_options(&[("disable_auto_compactions", "false")]);
        self.guard.retry(|| enable().map_err(|error| self.failed("enable compactions", error)))
    }

    /// Opens the database in `dir` for reading. Another process may have it open.
    pub(super) fn open_to_read(dir: &Path) -> Result<Self, Fault> {
        let db = DB::open_for_read_only(&options::common(), dir, false)
            .map_err(|error| open_error(dir, &error))?;
        let database = Self::new(db, dir, Arc::default());
        database.check_format()?;
        Ok(database)
    }

    /// Reads the whole state and its position in the log.
    pub(super) fn load(&self) -> Result<(Machine, AppliedPosition), Fault> {
        // Errors are ignored here, because the scan reports what cannot be read.
        blob_files::read_ahead(&self.dir).ok();

        let snapshot = self.db().snapshot();
        let progress = read_position(&snapshot)?;

        // This counts all records; most of them are znodes.
        let estimated_records = self.property(ESTIMATE_NUM_KEYS) as usize;
        let pruned_to = globals(&snapshot)?.pruned_to;
        let machine = load(&snapshot, estimated_records, pruned_to, &self.dir.display().to_string())?;
        Ok((machine, progress))
    }

    /// Writes changes and the position after them atomically. They are durable only after `flush`.
    pub(super) fn write(&self, changes: &mut StateBatch, progress: &AppliedPosition) -> Result<(), Fault> {
        let mut batch = changes.take_write_batch();
        batch.put(keys::PROGRESS_KEY, progress.encode());
        if let Some(key) = &changes.last_deleted {
            self.last_deleted.lock().clone_from(key);
        }

        // The history that was pruned since the last write is deleted in the same batch.
        let start = *self.history_start.lock();
        let Some(pruned_to) = changes.pruned_to.filter(|pruned_to| *pruned_to >= start) else {
            return self.write_batch(batch);
        };
        for range in keys::history_between(start, pruned_to) {
            batch.delete_range(range.start, range.end);
        }

        // The start moves only after a success, because a failed write is tried again.
        self.write_batch(batch)?;
        *self.history_start.lock() = pruned_to.next();
        Ok(())
    }

    /// Adds the history of a received snapshot to the state that was built from its other records.
    pub(super) fn load_history(&self, machine: &mut Machine) -> Result<(), Fault> {
        load_history(&self.db().snapshot(), machine)
    }

    /// Ingests files of records. If two files have the same key, the later file wins. Durable on
    /// return.
    pub(super) fn ingest(&self, files: Vec<PathBuf>) -> Result<(), Fault> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        let result = self.db().ingest_external_file_opts(&options, files);
        result.map_err(|error| self.failed("ingest a state", error))
    }

    /// Makes everything written so far durable. Waits for the disk, even while it is full.
    pub(crate) fn flush(&self) -> Result<(), Fault> {
        self.guard.retry(|| {
            self.check_writable()?;
            self.db().flush().map_err(|error| self.failed("sync the state", error))
        })
    }

    /// Fails until RocksDB has recovered from a full disk. No flush may be requested meanwhile:
    /// each flush occupies RocksDB's background thread for a second, and its recovery waits until
    /// that thread is idle.
    fn check_writable(&self) -> Result<(), Fault> {
        self.db()
            .write_opt(WriteBatch::default(), &without_wal())
            .map_err(|error| self.failed("sync the state", error))
    }

    /// Whether another program has deleted a file with records, or the list of these files.
    pub fn has_lost_files(&self) -> bool {
        let needed = || (self.db().live_files().unwrap_or_default().len(), self.blob_files().count as usize);
        let version = || self.property(CURRENT_SUPER_VERSION_NUMBER);

        let version_before = version();
        let (tables, blobs) = needed();
        let names: Vec<_> = match fs::read_dir(&self.dir) {
            Ok(entries) => entries.flatten().map(|entry| entry.file_name()).collect(),
            Err(error) => return error.kind() == ErrorKind::NotFound,
        };
        let present = |part| names.iter().filter(|name| name.to_string_lossy().contains(part)).count();

        // A compaction may have deleted files during the listing.
        let is_unchanged = version() == version_before;
        is_unchanged && (present(".sst") < tables || present(".blob") < blobs || present("MANIFEST-") == 0)
    }

    /// Bytes of the files with records.
    pub(super) fn file_bytes(&self) -> u64 {
        self.property(LIVE_SST_FILES_SIZE) + self.blob_files().bytes
    }

    /// The files with large records.
    pub(super) fn blob_files(&self) -> BlobFiles {
        BlobFiles {
            count: self.property("rocksdb.num-blob-files"),
            bytes: self.property("rocksdb.live-blob-file-size"),
            garbage_bytes: self.property("rocksdb.live-blob-file-garbage-size"),
        }
    }

    /// Makes every compaction from now on empty this share of the blob files.
    pub(super) fn collect_blob_files(&self, share: f64) -> Result<(), Fault> {
        let mut current = self.collected_share.lock();
        if current.total_cmp(&share).is_ne() {
            // RocksDB may apply the option and then fail to persist it. NaN differs from every
            // share, so after an error the next call sets the option again.
            *current = f64::NAN;
            let set = self.db().set_options(&[("blob_garbage_collection_age_cutoff", &share.to_string())]);
            set.map_err(|error| self.failed("free the space of large records", error))?;
            *current = share;
        }
        Ok(())
    }

    fn property(&self, name: impl CStrLike) -> u64 {
        self.db().property_int_value(name).ok().flatten().unwrap_or(0)
    }

    /// Bytes that the next compaction of level 0 may write. It is the only one without a bound: it
    /// rewrites the whole base level, which grows while writes are faster than compactions.
    pub(super) fn compaction_bytes(&self) -> u64 {
        let base_level = self.property(BASE_LEVEL);
        let files = self.db().live_files().unwrap_or_default();
        files.iter().filter(|file| file.level as u64 <= base_level).map(|file| file.size as u64).sum()
    }

    /// The sorted first keys of the files in the last level, which holds most of the data.
    pub(super) fn file_boundaries(&self) -> Vec<Vec<u8>> {
        let files = self.db().live_files().unwrap_or_default();
        let last_level = files.iter().map(|file| file.level).max();
        let files = files.into_iter().filter(|file| Some(file.level) == last_level);
        let mut keys: Vec<_> = files.filter_map(|file| file.start_key).collect();
        keys.sort_unstable();
        keys
    }

    /// The key of a znode that was deleted recently; empty if there is none.
    pub(super) fn last_deleted(&self) -> Vec<u8> {
        self.last_deleted.lock().clone()
    }

    /// Removes deleted and overwritten records between two keys from the files. Waits for the disk.
    /// RocksDB does not report whether that has succeeded.
    pub(super) fn compact(&self, start: &[u8], end: Option<&[u8]>) -> Result<(), Fault> {
        self.guard.retry(|| self.check_writable())?;
        self.db().compact_range(Some(start), end);
        Ok(())
    }

    /// Permanently stops all compactions, so that the database can be closed soon.
    pub(super) fn cancel_compactions(&self) {
        self.db().cancel_all_background_work(false);
    }

    /// A consistent view of the current state.
    pub(crate) fn view(&self) -> DatabaseView<'_> {
        DatabaseView { snapshot: self.db().snapshot() }
    }

    /// Its directory.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Deletes the directory when the database is closed.
    pub(super) fn delete_on_close(&self) {
        self.delete_on_drop.store(true, Ordering::Relaxed);
    }

    /// Reverts `delete_on_close`.
    pub(super) fn cancel_delete(&self) {
        self.delete_on_drop.store(false, Ordering::Relaxed);
    }

    /// Checks that this version reads the format.
    pub(super) fn check_format(&self) -> Result<(), Fault> {
        let directory = self.dir.display();
        let value = self.db().get(keys::FORMAT_KEY).map_err(|error| self.read_error(&error))?;
        let format = value.as_deref().and_then(|value| value.try_into().ok()).map(u64::from_be_bytes);

        match format {
            Some(format) if keys::FORMATS.contains(&format) => self.check_feature_level(),
            Some(format) => Err(Fault::Other(format!(
                "the state in {directory} has format {format}, but this version reads formats {} to {}. \
                 Start the version that wrote it",
                keys::FORMATS.start(),
                keys::FORMATS.end()
            ))),
            None => Err(Fault::Damaged(format!(
                "the state in {directory} does not name its format. {RECOVERY_HINT}"
            ))),
        }
    }

    /// Checks that this version supports the feature level of the state.
    fn check_feature_level(&self) -> Result<(), Fault> {
        let globals =
            self.db().get(keys::encode(&RecordKey::Globals)).map_err(|error| self.read_error(&error))?;

        // Damage is reported when the record is decoded.
        let globals = globals.and_then(|globals| state::World::decode(&*globals).ok()).unwrap_or_default();
        if FeatureLevel::from_number(globals.feature_level).is_some() {
            return Ok(());
        }

        Err(Fault::Other(format!(
            "the state in {} has feature level {}, but this version supports levels up to {}. Start a newer \
             version",
            self.dir.display(),
            globals.feature_level,
            FeatureLevel::NEWEST
        )))
    }

    fn open_at(dir: &Path, options: &Options, guard: Arc<SpaceGuard>) -> Result<Self, Fault> {
        let db = DB::open(options, dir).map_err(|error| open_error(dir, &error))?;
        Ok(Self::new(db, dir, guard))
    }

    fn new(db: DB, dir: &Path, guard: Arc<SpaceGuard>) -> Self {
        Self {
            db: Some(db),
            dir: dir.to_owned(),
            delete_on_drop: AtomicBool::new(false),
            guard,
            last_deleted: Mutex::default(),
            history_start: Mutex::default(),
            collected_share: Mutex::default(),
            in_use: Arc::default(),
        }
    }

    fn write_batch(&self, batch: WriteBatch) -> Result<(), Fault> {
        self.db().write_opt(batch, &without_wal()).map_err(|error| self.failed("write the state", error))
    }

    fn db(&self) -> &DB {
        #[expect(clippy::expect_used, reason = "it is taken out only when this is dropped")]
        self.db.as_ref().expect("the database is open")
    }

    fn failed(&self, doing: &str, error: rocksdb::Error) -> Fault {
        Fault::disk(format!("{doing} in {}", self.dir.display()), error)
    }

    fn read_error(&self, error: &rocksdb::Error) -> Fault {
        rejected_data(&format!("the state in {} cannot be read", self.dir.display()), error)
    }
}

impl Database {
    /// A weak reference that expires only once the database is closed. A weak reference to the
    /// database itself would expire as soon as the close begins.
    pub(super) fn in_use(&self) -> Weak<()> {
        Arc::downgrade(&self.in_use)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        drop(self.db.take());
        if self.delete_on_drop.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_dir_all(&self.dir)
        {
            let dir = self.dir.display();
            tracing::warn!(%dir, %error, "old state not deleted; the next start tries again");
        }
    }
}

/// The Raft log serves as the write-ahead log.
fn without_wal() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

fn open_error(dir: &Path, error: &rocksdb::Error) -> Fault {
    let directory = dir.display();
    // RocksDB's C interface exposes only the error text.
    let lacks_file = ["No such file", "does not exist"].iter().any(|text| error.as_ref().contains(text));
    if lacks_file || error.kind() == rocksdb::ErrorKind::Corruption {
        return rejected_data(&format!("the state in {directory} cannot be opened"), error);
    }

    let fault = Fault::disk(format!("the state in {directory} cannot be opened"), error.clone());
    if fault.is_disk_full() { fault } else { Fault::Other(fault.to_string()) }
}

/// A consistent view of a database.
pub(crate) struct DatabaseView<'a> {
    snapshot: SnapshotWithThreadMode<'a, DB>,
}

impl DatabaseView<'_> {
    /// The position in the log.
    pub(crate) fn progress(&self) -> Result<AppliedPosition, Fault> {
        read_position(&self.snapshot)
    }

    /// All records as they are sent to other members, with the history unpacked.
    pub(crate) fn records(&self) -> Result<impl Iterator<Item = Result<state::Record, Fault>>, Fault> {
        let GlobalsRecord { pruned_to, .. } = globals(&self.snapshot)?;
        let stored = scan(&self.snapshot, ..).flat_map(|batch| {
            let (records, fault) = match batch {
                Ok(batch) => (Some(batch.records()), None),
                Err(fault) => (None, Some(fault)),
            };
            records.into_iter().flatten().map(Ok).chain(fault.map(Err))
        });

        // A pack of history becomes many records. Any other record stays one, and needs no `Vec`.
        Ok(stored.flat_map(move |item| {
            let mut single = None;
            let mut unpacked = Vec::new();
            match item {
                Ok((key, pack)) if keys::is_packed_history(&key) => {
                    unpacked = unpack_records(pack, pruned_to);
                }
                Ok((key, value)) => single = Some(Ok(snapshot_record(key, value))),
                Err(fault) => single = Some(Err(fault)),
            }
            single.into_iter().chain(unpacked)
        }))
    }
}

/// The records of the transactions in a pack, one by one.
fn unpack_records(pack: Bytes, pruned_to: Zxid) -> Vec<Result<state::Record, Fault>> {
    match history_pack::unpack(pack, pruned_to) {
        Ok(transactions) => {
            transactions.map(|(key, value)| Ok(snapshot_record(keys::encode(&key), value))).collect()
        }
        Err(fault) => vec![Err(fault)],
    }
}

fn snapshot_record(key: impl Into<Bytes>, value: impl Into<Bytes>) -> state::Record {
    state::Record { key: key.into(), value: value.into() }
}

/// Reads the global record, which has values such as the last zxid and the feature level.
fn globals(snapshot: &SnapshotWithThreadMode<'_, DB>) -> Result<GlobalsRecord, Fault> {
    let key = keys::encode(&RecordKey::Globals);
    if let Some(value) = snapshot.get(&key).map_err(|error| read_error(&error))?
        && let Some(Record::Globals(globals)) = decode_record(&key, value.into())?
    {
        return Ok(globals);
    }

    // Without this record there is no state, which the caller reports.
    Ok(GlobalsRecord::default())
}

fn read_position(snapshot: &SnapshotWithThreadMode<'_, DB>) -> Result<AppliedPosition, Fault> {
    match snapshot.get(keys::PROGRESS_KEY).map_err(|error| read_error(&error))? {
        Some(bytes) => AppliedPosition::decode(&bytes),
        None => Ok(AppliedPosition::default()),
    }
}
