//! Locks and renames the data directories of a stopped member.
//!
//! The two directories are `dataLogDir/log` and `dataDir/state`. Old data is never deleted, but
//! *moved aside*. So they may have these siblings:
//!
//! | name | content |
//! |---|---|
//! | `log.new`, `state.new` | new data that is being written (see `installation.rs`) |
//! | `log.aside-TIME`, `state.aside-TIME` | data that was replaced |
//! | `diverged-TIME` | data whose log had diverged from that of the majority |

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::MemberId;
use runtime::clock;
use runtime::{Config, Fault};
use rustix::fs::{FlockOperation, fcntl_lock};

use super::files::{change_owner, io_fault, rename, sync_parent, with_suffix};
use super::staging_lock::delete_abandoned;
use crate::state;

/// The name prefix of a directory that holds a diverged log, or its state.
pub(super) const DIVERGED_PREFIX: &str = "diverged-";

/// The name suffix of a staging directory, which will replace the log or the state.
pub(super) const REPLACEMENT_SUFFIX: &str = ".new";

/// The data directories of a member.
#[derive(Clone, Debug)]
pub struct DataDirs {
    /// Id of the member.
    pub member: MemberId,
    /// Directory of the log.
    pub log: PathBuf,
    /// Directory of the state.
    pub state: PathBuf,
}

impl DataDirs {
    /// The directories in this configuration.
    pub fn of(config: &Config) -> Self {
        Self { member: config.member, log: config.log_dir.join("log"), state: config.data_dir.join("state") }
    }

    /// Whether the member has a log or a state.
    pub fn exist(&self) -> bool {
        self.log.exists() || self.state.exists()
    }

    /// Renames log and state, so that the member has no data. Returns their new paths.
    ///
    /// # Errors
    /// A [`Fault`] if the member is running, or a directory cannot be renamed.
    pub fn vacate(&self) -> Result<Vec<PathBuf>, Fault> {
        self.resume_installation()?;

        let _locks = self.lock()?;
        self.discard_staged()?;
        Ok(Self::move_aside(&self.state)?.into_iter().chain(Self::move_aside(&self.log)?).collect())
    }

    /// Locks the directories, so that the member cannot start.
    ///
    /// # Errors
    /// A [`Fault`] if the member is running, or if an interrupted installation had to be finished
    /// first, because the data is then no longer what the operator expects.
    pub(super) fn lock(&self) -> Result<DataDirLocks, Fault> {
        if let Some(report) = self.resume_installation()? {
            return Err(Fault::Other(format!("{report}. If that was this command, it is done")));
        }
        self.lock_databases()
    }

    /// Takes the locks that exist. An empty directory has none.
    pub(super) fn lock_databases(&self) -> Result<DataDirLocks, Fault> {
        let mut files = Vec::new();
        for database in std::iter::once(self.log.clone()).chain(state::database_dirs(&self.state)) {
            files.extend(self.lock_database(&database)?);
        }
        Ok(DataDirLocks { _files: files })
    }

    /// Takes the lock that the member itself uses: that of the journal, or RocksDB's own.
    fn lock_database(&self, database: &Path) -> Result<Option<File>, Fault> {
        let path = database.join("LOCK");
        let file = match File::options().read(true).write(true).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_fault("open", &path, error)),
        };

        match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(file)),
            Err(rustix::io::Errno::ACCESS | rustix::io::Errno::AGAIN) => Err(Fault::Other(format!(
                "member {} is running: {} is in use. Stop it first",
                self.member,
                database.display()
            ))),
            Err(error) => Err(io_fault("lock", &path, error.into())),
        }
    }

    /// The `diverged-TIME` directories in which [`set_aside`](super::set_aside) has left a state.
    pub fn histories_aside(&self) -> Vec<PathBuf> {
        siblings(&self.state, DIVERGED_PREFIX)
    }

    /// All directories with data that this member has given up, including diverged data.
    pub fn directories_aside(&self) -> BTreeSet<PathBuf> {
        let replaced = [siblings(&self.state, "state.aside-"), siblings(&self.log, "log.aside-")];
        let diverged = [self.histories_aside(), siblings(&self.log, DIVERGED_PREFIX)];
        replaced.into_iter().chain(diverged).flatten().collect()
    }

    /// Creates `dataDir` and `dataLogDir` if they are missing.
    pub(super) fn create_parents(&self) -> Result<(), Fault> {
        for parent in [&self.state, &self.log].into_iter().filter_map(|dir| dir.parent()) {
            if !parent.exists() {
                fs::create_dir_all(parent).map_err(|error| io_fault("create", parent, error))?;
                self.give_to_member(parent)?;
            }
        }
        Ok(())
    }

    /// When run as root, gives `path` to the user who owns the member's other directories.
    pub(super) fn give_to_member(&self, path: &Path) -> Result<(), Fault> {
        // The owner of the first of these that is not root's: `state`, `dataDir`, `log`,
        // `dataLogDir`.
        let known = [&self.state, &self.log].into_iter().flat_map(|dir| dir.ancestors().take(2));
        let owner = known.filter_map(|dir| fs::metadata(dir).ok()).find(|found| found.uid() != 0);
        match owner.filter(|_| rustix::process::geteuid().is_root()) {
            Some(owner) => change_owner(path, (owner.uid(), owner.gid()))
                .map_err(|error| io_fault("change the owner of", path, error)),
            None => Ok(()),
        }
    }

    /// Returns an unused directory beside `directory`, in which its replacement is created. Deletes
    /// an unfinished replacement there.
    pub(super) fn new_sibling(directory: &Path) -> Result<PathBuf, Fault> {
        let replacement = with_suffix(directory, REPLACEMENT_SUFFIX);
        delete_abandoned(&replacement)?;
        Ok(replacement)
    }

    /// Replaces `directory`, and returns the new path of the old directory, if there was one.
    pub(super) fn replace(directory: &Path, replacement: &Path) -> Result<Option<PathBuf>, Fault> {
        let old = Self::move_aside(directory)?;
        rename(replacement, directory)?;
        Ok(old)
    }

    /// Renames a directory instead of deleting it. Returns its new path, which ends with `.aside`
    /// and the time, or `None` if it did not exist.
    pub(super) fn move_aside(directory: &Path) -> Result<Option<PathBuf>, Fault> {
        if fs::symlink_metadata(directory).is_err() {
            return Ok(None);
        }

        let seconds = clock::wall() / 1_000;
        let aside = (0..)
            .map(|attempt| match attempt {
                0 => with_suffix(directory, &format!(".aside-{seconds}")),
                attempt => with_suffix(directory, &format!(".aside-{seconds}-{attempt}")),
            })
            .find(|aside| !aside.exists());
        let aside = aside.unwrap_or_else(|| with_suffix(directory, ".aside"));

        fs::rename(directory, &aside).map_err(|error| io_fault("move aside", directory, error))?;
        sync_parent(directory)?;
        Ok(Some(aside))
    }
}

/// The locks of a member's data directories, released on drop.
pub(super) struct DataDirLocks {
    _files: Vec<File>,
}

/// The entries beside `directory` whose names begin with `prefix`, in order.
fn siblings(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = directory.parent().and_then(|parent| fs::read_dir(parent).ok()).into_iter().flatten();
    let matching = entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));

    let mut found = Vec::from_iter(matching.map(|entry| entry.path()));
    found.sort();
    found
}
