//! Reads and writes the replicated state in RocksDB.

use std::collections::HashSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use foldhash::fast::RandomState;
use machine::{FeatureLevel, GlobalsRecord, Machine, Record, RecordKey};
use prost::Message;
use proto::limits::{DIRTY_BYTES_MAX, STATE_FILES_OPEN_MAX};
use proto::{Zxid, state};
use rocksdb::properties::ESTIMATE_NUM_KEYS;
use rocksdb::{
    BlockBasedOptions, DB, DBCompressionType, IngestExternalFileOptions, Options, SnapshotWithThreadMode,
    WriteBatch, WriteOptions,
};

use super::load::{decode_record, load};
use super::record::{self, RECOVERY_HINT};
use super::scan::{read_error, rejected_data, scan};
use super::{history_pack, keys};
use crate::Fault;
use crate::raft::convert;
use crate::raft::types::{LogId, SnapshotMeta, StoredMembership};

/// An open database, closed on drop.
pub(crate) struct Database {
    // `None` only during the drop, which closes the database before it deletes the directory.
    db: Option<DB>,
    dir: PathBuf,
    delete_on_drop: AtomicBool,
    /// Dropped last.
    in_use: Arc<()>,
}

/// The position of a state in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AppliedPosition {
    /// The last applied entry.
    pub(crate) applied: Option<LogId>,
    /// The membership at that position.
    pub(crate) membership: StoredMembership,
}

impl AppliedPosition {
    /// The metadata of a snapshot of this state.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        state::Progress {
            applied: self.applied.as_ref().map(convert::encode_log_id),
            membership: Some(convert::encode_stored_membership(&self.membership)),
        }
        .encode_to_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let progress = state::Progress::decode(bytes).map_err(|error| {
            Fault::newer_build(format_args!(
                "the position of the state in the log cannot be decoded ({error})"
            ))
        })?;
        Ok(Self {
            applied: progress.applied.map(convert::decode_log_id),
            membership: convert::decode_stored_membership(progress.membership.unwrap_or_default())?,
        })
    }
}

/// Changes that are written atomically.
#[derive(Default)]
pub(super) struct StateBatch {
    batch: WriteBatch,
}

impl StateBatch {
    /// Size of the changes in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.batch.size_in_bytes()
    }

    /// Adds the changes of log entries.
    pub(super) fn add(&mut self, changes: &[(RecordKey, Option<Record>)]) {
        for (key, record) in last_changes(changes) {
            if let Some(Record::Globals(globals)) = record {
                // An older build cannot read what follows from a newer level, or packed history.
                self.batch.put(keys::FORMAT_KEY, keys::disk_format(globals.feature_level).to_be_bytes());
            }
            let key = keys::encode(key);
            match record {
                Some(record) => self.batch.put(key, record::encode(record)),
                None => self.batch.delete(key),
            }
        }
        self.add_history(changes);
    }

    /// Adds the history of transactions. It grows and is deleted in order, so when one transaction
    /// is deleted, all older ones are deleted too.
    fn add_history(&mut self, changes: &[(RecordKey, Option<Record>)]) {
        let transactions = changes.iter().filter_map(|(key, record)| match key {
            RecordKey::History(zxid) => Some((*zxid, record)),
            _ => None,
        });
        let pruned_to =
            transactions.clone().filter(|(_, record)| record.is_none()).map(|(zxid, _)| zxid).max();
        if let Some(pruned_to) = pruned_to {
            for Range { start, end } in keys::history_up_to(pruned_to) {
                self.batch.delete_range(start, end);
            }
        }
        let kept = transactions.filter(|(zxid, _)| pruned_to.is_none_or(|pruned_to| *zxid > pruned_to));
        for (key, pack) in
            history_pack::pack(kept.filter_map(|(zxid, record)| Some((zxid, record.as_ref()?))))
        {
            self.batch.put(key, pack);
        }
    }
}

/// The last change of each key, in the order of the keys, because RocksDB finds the place of a
/// record from the one before it. Without history, which is never overwritten.
fn last_changes(changes: &[(RecordKey, Option<Record>)]) -> Vec<&(RecordKey, Option<Record>)> {
    let mut seen = HashSet::with_hasher(RandomState::default());
    let changes = changes.iter().rev().filter(|(key, _)| !matches!(key, RecordKey::History(_)));
    let mut last: Vec<_> = changes.filter(|(key, _)| seen.insert(key)).collect();
    last.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    last
}

impl Database {
    /// Creates a database without a state in `dir`.
    pub(super) fn create(dir: &Path) -> Result<Self, Fault> {
        let database = Self::create_empty(dir)?;
        let mut batch = WriteBatch::default();
        batch.put(keys::FORMAT_KEY, keys::disk_format(FeatureLevel::FIRST).to_be_bytes());
        database.write_batch(batch)?;
        Ok(database)
    }

    /// Creates an empty database in `dir`, without a format record.
    pub(super) fn create_empty(dir: &Path) -> Result<Self, Fault> {
        Self::open_at(dir, &options(true))
    }

    /// Opens the database in `dir`. Compactions wait until [`Self::enable_compactions`]: they are
    /// often due at a start, and would slow down the load.
    pub(super) fn open(dir: &Path) -> Result<Self, Fault> {
        let mut options = options(false);
        options.set_disable_auto_compactions(true);
        let database = Self::open_at(dir, &options)?;
        database.check_format()?;
        Ok(database)
    }

    /// Enables compactions.
    pub(super) fn enable_compactions(&self) -> Result<(), Fault> {
        let result = self.db().set_options(&[("disable_auto_compactions", "false")]);
        result.map_err(|error| self.failed("enable compactions", error))
    }

    /// Opens the database in `dir` for reading. Another process may have it open.
    pub(super) fn open_to_read(dir: &Path) -> Result<Self, Fault> {
        let db =
            DB::open_for_read_only(&options(false), dir, false).map_err(|error| open_error(dir, &error))?;
        let database = Self {
            db: Some(db),
            dir: dir.to_owned(),
            delete_on_drop: AtomicBool::new(false),
            in_use: Arc::default(),
        };
        database.check_format()?;
        Ok(database)
    }

    /// Reads the whole state and its position in the log.
    pub(super) fn load(&self) -> Result<(Machine, AppliedPosition), Fault> {
        let snapshot = self.db().snapshot();
        let progress = read_position(&snapshot)?;
        // This counts all records; most of them are znodes.
        let estimated_records =
            self.db().property_int_value(ESTIMATE_NUM_KEYS).ok().flatten().unwrap_or(0) as usize;
        let machine = load(
            &snapshot,
            estimated_records,
            globals(&snapshot)?.pruned_to,
            &self.dir.display().to_string(),
        )?;
        Ok((machine, progress))
    }

    /// Writes changes and the position after them atomically. They are durable only after `flush`.
    pub(super) fn write(&self, batch: StateBatch, progress: &AppliedPosition) -> Result<(), Fault> {
        let StateBatch { mut batch } = batch;
        batch.put(keys::PROGRESS_KEY, progress.encode());
        self.write_batch(batch)
    }

    /// Ingests files of records. If two files have the same key, the later file counts. Durable on
    /// return.
    pub(super) fn ingest(&self, files: Vec<PathBuf>) -> Result<(), Fault> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        let result = self.db().ingest_external_file_opts(&options, files);
        result.map_err(|error| self.failed("ingest a state", error))
    }

    /// Makes everything written so far durable. Waits for the disk.
    pub(crate) fn flush(&self) -> Result<(), Fault> {
        self.db().flush().map_err(|error| self.failed("sync the state", error))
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

    fn open_at(dir: &Path, options: &Options) -> Result<Self, Fault> {
        let db = DB::open(options, dir).map_err(|error| open_error(dir, &error))?;
        Ok(Self {
            db: Some(db),
            dir: dir.to_owned(),
            delete_on_drop: AtomicBool::new(false),
            in_use: Arc::default(),
        })
    }

    fn write_batch(&self, batch: WriteBatch) -> Result<(), Fault> {
        let mut options = WriteOptions::default();
        // The Raft log serves as the write-ahead log.
        options.disable_wal(true);
        self.db().write_opt(batch, &options).map_err(|error| self.failed("write the state", error))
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
    /// A weak reference that is gone only when the database is closed. A weak reference to the
    /// database itself would be gone when the close begins.
    pub(super) fn in_use(&self) -> Weak<()> {
        Arc::downgrade(&self.in_use)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        drop(self.db.take());
        if self.delete_on_drop.load(Ordering::Relaxed)
            && let Err(error) = std::fs::remove_dir_all(&self.dir)
        {
            let dir = self.dir.display();
            tracing::warn!(%dir, %error, "old state not deleted; the next start tries again");
        }
    }
}

/// The options of every database. With `create`, a missing database is created.
pub(super) fn options(create: bool) -> Options {
    let mut options = Options::default();
    options.create_if_missing(create);
    options.set_paranoid_checks(true);
    options.set_write_buffer_size(8 << 20);
    options.set_max_write_buffer_number(4);
    options.set_max_background_jobs(2);
    options.set_max_open_files(STATE_FILES_OPEN_MAX);
    options.set_bytes_per_sync(DIRTY_BYTES_MAX);
    // The log files of RocksDB itself, called LOG.
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(1 << 20);
    options.set_compression_type(DBCompressionType::Lz4);
    let mut tables = BlockBasedOptions::default();
    tables.set_format_version(keys::SST_FORMAT);
    options.set_block_based_table_factory(&tables);
    options
}

fn open_error(dir: &Path, error: &rocksdb::Error) -> Fault {
    let directory = dir.display();
    if error.kind() == rocksdb::ErrorKind::Corruption {
        return rejected_data(&format!("the state in {directory} cannot be opened"), error);
    }
    Fault::Other(format!("the state in {directory} cannot be opened: {error}"))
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

    /// All records as they are sent to other members.
    pub(crate) fn records(&self) -> Result<impl Iterator<Item = Result<state::Record, Fault>>, Fault> {
        let GlobalsRecord { pruned_to, feature_level, .. } = globals(&self.snapshot)?;
        let records = scan(&self.snapshot).flat_map(|batch| {
            let (records, fault) =
                batch.map_or_else(|fault| (None, Some(fault)), |it| (Some(it.records()), None));
            records.into_iter().flatten().map(Ok).chain(fault.map(Err))
        });
        Ok(records.flat_map(move |item| {
            let (one, many) = match item {
                Ok((key, pack)) if keys::is_packed_history(&key) => (None, unpack_records(pack, pruned_to)),
                Ok((key, _)) if *key == keys::FORMAT_KEY => (
                    Some(Ok(snapshot_record(
                        key,
                        keys::snapshot_format(feature_level).to_be_bytes().to_vec(),
                    ))),
                    Vec::new(),
                ),
                item => (Some(item.map(|(key, value)| snapshot_record(key, value))), Vec::new()),
            };
            one.into_iter().chain(many)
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

/// The values that have no record of their own.
fn globals(snapshot: &SnapshotWithThreadMode<'_, DB>) -> Result<GlobalsRecord, Fault> {
    let record = snapshot.get(keys::encode(&RecordKey::Globals)).map_err(|error| read_error(&error))?;
    match record
        .map(|record| decode_record(&keys::encode(&RecordKey::Globals), record.into()))
        .transpose()?
        .flatten()
    {
        Some(Record::Globals(record)) => Ok(record),
        // Without this record there is no state, which the caller reports.
        _ => Ok(GlobalsRecord::default()),
    }
}

fn read_position(snapshot: &SnapshotWithThreadMode<'_, DB>) -> Result<AppliedPosition, Fault> {
    match snapshot.get(keys::PROGRESS_KEY).map_err(|error| read_error(&error))? {
        Some(bytes) => AppliedPosition::decode(&bytes),
        None => Ok(AppliedPosition::default()),
    }
}
