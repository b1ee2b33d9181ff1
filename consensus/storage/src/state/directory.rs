//! Manages the database directories: `CURRENT` names the one in use.
//!
//! The directory `state` holds RocksDB databases named `state-1`, `state-2` and so on, usually only
//! one. A snapshot from another member is written to a new one. It replaces the state by one
//! rename of `CURRENT`, so a crash leaves either the old state or the new one.
//!
//! Each database also has RocksDB's own file named `CURRENT`. Both are rarely written, so they are
//! the first that a job for cleaning up old files would delete. Either one is recreated if there is
//! only one possible content.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use machine::Machine;
use proto::limits::PERSIST_RECORDS_PER_WRITE_MAX;
use runtime::Fault;
use runtime::{create_private_dir, durable};

use super::batch::StateBatch;
use super::database::Database;
use super::position::AppliedPosition;
use crate::disk_space::SpaceGuard;

const CURRENT: &str = "CURRENT";
const PREFIX: &str = "state-";

/// The directory that contains all databases.
pub(super) struct DatabaseDirs {
    root: PathBuf,
    /// The number of the next database.
    next: AtomicU64,
    pub(super) guard: Arc<SpaceGuard>,
}

impl DatabaseDirs {
    /// Creates the directory.
    pub(super) fn create(root: &Path) -> Result<Self, Fault> {
        create_private_dir(root).map_err(|error| failed("create", root, error))?;
        Ok(Self { root: root.to_owned(), next: AtomicU64::new(1), guard: Arc::default() })
    }

    /// Opens the current database, or creates one with an empty state. Deletes the others, which a
    /// crash has left behind.
    pub(super) fn open(root: &Path, guard: &Arc<SpaceGuard>) -> Result<(Self, Database), Fault> {
        create_private_dir(root).map_err(|error| failed("create", root, error))?;
        // The log may have been purged because of a state whose name is not durable yet.
        durable::fsync(root).map_err(|error| failed("sync", root, error))?;
        for dir in databases_in(root) {
            restore_manifest_name(&dir).map_err(|error| failed("write CURRENT in", &dir, error))?;
        }

        let current = read_current(root)?;
        let mut next = 1;
        let mut left_over = Vec::new();
        for entry in fs::read_dir(root).map_err(|error| failed("list", root, error))? {
            let name = entry.map_err(|error| failed("list", root, error))?.file_name();
            let Some(number) = name.to_str().and_then(parse_number) else { continue };
            next = next.max(number + 1);
            if current.as_deref() != name.to_str() {
                left_over.push(root.join(&name));
            }
        }

        let directory = Self { root: root.to_owned(), next: AtomicU64::new(next), guard: guard.clone() };
        let database = match current {
            Some(name) => Database::open(&root.join(name), guard)?,
            None => directory.create_from(&Machine::new(), &AppliedPosition::default())?,
        };
        if !root.join(CURRENT).exists() {
            directory.set_current(&database)?;
        }

        // Delete them last: if the current database cannot be opened, another one may be the only
        // data left.
        for other in left_over {
            fs::remove_dir_all(&other).map_err(|error| failed("remove", &other, error))?;
        }
        Ok((directory, database))
    }

    /// Creates a database for a state from another member.
    pub(super) fn create_incoming(&self) -> Result<Database, Fault> {
        let dir = self.next_path();
        let database = Database::create_empty(&dir, self.guard.clone())
            .inspect_err(|_| drop(fs::remove_dir_all(&dir)))?;

        // It is deleted unless it is installed.
        database.delete_on_close();
        Ok(database)
    }

    /// Makes `database` the current one. Durable on return.
    pub(super) fn set_current(&self, database: &Database) -> Result<(), Fault> {
        let name = database.dir().file_name().unwrap_or_default();
        let write = || -> io::Result<()> {
            // Fsync the file names of the database first: they must exist when `CURRENT` names it.
            durable::fsync(database.dir())?;
            durable::fsync(&self.root)?;
            durable::replace(&self.root.join(CURRENT), name.as_encoded_bytes())
        };
        self.guard.retry(|| write().map_err(|error| failed("write CURRENT in", &self.root, error)))
    }

    /// Writes this state to a new database and makes it the current one.
    pub(super) fn create_from(
        &self,
        machine: &Machine,
        progress: &AppliedPosition,
    ) -> Result<Database, Fault> {
        create_private_dir(&self.root).map_err(|error| failed("create", &self.root, error))?;
        let database = Database::create(&self.next_path(), self.guard.clone())?;

        let mut records = machine.records().map(|record| (record.key(), Some(record))).peekable();
        while records.peek().is_some() {
            let chunk: Vec<_> = records.by_ref().take(PERSIST_RECORDS_PER_WRITE_MAX).collect();
            let mut batch = StateBatch::default();
            batch.add(chunk);
            database.write(&mut batch, progress)?;
        }

        database.flush()?;
        self.set_current(&database)?;
        Ok(database)
    }

    /// The directory of the current database; `None` if there is none.
    pub(super) fn current_dir(root: &Path) -> Result<Option<PathBuf>, Fault> {
        Ok(read_current(root)?.map(|name| root.join(name)))
    }

    fn next_path(&self) -> PathBuf {
        self.root.join(format!("{PREFIX}{}", self.next.fetch_add(1, Ordering::Relaxed)))
    }
}

fn read_current(root: &Path) -> Result<Option<String>, Fault> {
    let path = root.join(CURRENT);
    match fs::read_to_string(&path) {
        Ok(name) if parse_number(&name).is_some() => Ok(Some(name)),
        Ok(name) => Err(Fault::Damaged(format!(
            "{} names {name:?}, which is not a state directory. {}",
            path.display(),
            super::record::RECOVERY_HINT
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => find_database_with_data(root),
        Err(error) => Err(failed("read", &path, error)),
    }
}

/// Finds the database that a missing `CURRENT` must have named. If a first start crashed before it
/// wrote that file, no database has applied entries.
fn find_database_with_data(root: &Path) -> Result<Option<String>, Fault> {
    let position = |dir: &Path| Database::open_to_read(dir)?.view().progress();
    let has_data = |dir: &PathBuf| match position(dir) {
        Ok(position) => position.applied.is_some(),
        // A damaged database may be the only copy of its data.
        Err(_) => {
            names_in(dir).any(|name| Path::new(&name).extension().is_some_and(|extension| extension == "sst"))
        }
    };

    let found = Vec::from_iter(databases_in(root).filter(has_data));
    match &found[..] {
        [] => Ok(None),
        [only] => Ok(only.file_name().map(|name| name.to_string_lossy().into_owned())),
        _ => Err(Fault::Damaged(format!(
            "{} is missing, and each of {found:?} holds data. Restore that file: it contains the name of \
             the directory, without a line break. {}",
            root.join(CURRENT).display(),
            super::record::RECOVERY_HINT
        ))),
    }
}

/// Writes RocksDB's own `CURRENT` again, if it is missing and the database has only one manifest.
fn restore_manifest_name(database: &Path) -> io::Result<()> {
    let manifests = Vec::from_iter(names_in(database).filter(|name| name.starts_with("MANIFEST-")));
    let file = database.join(CURRENT);
    match &manifests[..] {
        [only] if !file.exists() => durable::replace(&file, format!("{only}\n").as_bytes()),
        _ => Ok(()),
    }
}

fn databases_in(root: &Path) -> impl Iterator<Item = PathBuf> {
    names_in(root).filter(|name| parse_number(name).is_some()).map(|name| root.join(name))
}

fn names_in(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

fn parse_number(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

fn failed(doing: &str, what: &Path, error: io::Error) -> Fault {
    Fault::disk(format!("{doing} {}", what.display()), error)
}
