//! Locks and replaces the data directories of a stopped member.
//!
//! New data is written to `state.new` and `log.new`, and the latter then becomes `log.ready`. It
//! takes four more renames to move both into place, perhaps on two disks. The first of them
//! decides, by moving the old log aside: **a ready log counts only while there is no other log.**
//!
//! So a crash before that rename changes nothing. After it, whoever opens the directories next
//! makes the other renames. An older release that does not know `log.ready` creates a log of its
//! own, and thereby cancels the installation.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use proto::MemberId;
use rustix::fs::{FlockOperation, fcntl_lock};

use crate::log::Log;
use crate::runtime::clock;
use crate::{Config, Fault, state};

/// The beginning of the name of a directory with a history that a majority has outvoted.
pub(super) const HISTORY_PREFIX: &str = "diverged-";

/// The end of the name of a directory that is to replace the log or the state.
const REPLACEMENT_SUFFIX: &str = ".new";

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
        self.ready_log().exists() || self.log.exists() || self.state.exists()
    }

    /// Renames log and state, so that the member has no data. Returns their new paths.
    ///
    /// # Errors
    /// A [`Fault`] if the member runs, or a directory cannot be renamed.
    pub fn vacate(&self) -> Result<Vec<PathBuf>, Fault> {
        self.resume_installation()?;

        let _locks = self.lock()?;
        Ok(Self::move_aside(&self.state)?.into_iter().chain(Self::move_aside(&self.log)?).collect())
    }

    /// Locks the directories, so that the member cannot start.
    ///
    /// # Errors
    /// A [`Fault`] if the member runs, or if an interrupted installation had to be finished first,
    /// because the data is then no longer what the operator expects.
    pub(super) fn lock(&self) -> Result<DataDirLocks, Fault> {
        if let Some(report) = self.resume_installation()? {
            return Err(Fault::Other(format!("{report}. Nothing else was done")));
        }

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
                "member {} runs: {} is in use. Stop it first",
                self.member,
                database.display()
            ))),
            Err(error) => Err(io_fault("lock", &path, error.into())),
        }
    }

    /// The directories in which [`set_aside`](super::set_aside) has left a state.
    pub fn histories_aside(&self) -> Vec<PathBuf> {
        siblings(&self.state, HISTORY_PREFIX)
    }

    /// All directories with data that this member has given up, including those histories.
    pub fn folders_aside(&self) -> BTreeSet<PathBuf> {
        let replaced = [siblings(&self.state, "state.aside-"), siblings(&self.log, "log.aside-")];
        let outvoted = [self.histories_aside(), siblings(&self.log, HISTORY_PREFIX)];
        replaced.into_iter().chain(outvoted).flatten().collect()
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

    /// Gives what root has created to the user of the member, who owns its other directories.
    fn give_to_member(&self, path: &Path) -> Result<(), Fault> {
        let known = [&self.state, &self.log].into_iter().flat_map(|dir| dir.ancestors().take(2));
        let owner = known.filter_map(|dir| fs::metadata(dir).ok()).find(|found| found.uid() != 0);
        match owner.filter(|_| rustix::process::geteuid().is_root()) {
            Some(owner) => change_owner(path, (owner.uid(), owner.gid()))
                .map_err(|error| io_fault("change the owner of", path, error)),
            None => Ok(()),
        }
    }

    /// Returns an unused directory beside `folder`, in which its replacement is created. Deletes an
    /// unfinished replacement there.
    pub(super) fn new_sibling(folder: &Path) -> Result<PathBuf, Fault> {
        let replacement = with_suffix(folder, REPLACEMENT_SUFFIX);
        match fs::remove_dir_all(&replacement) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io_fault("delete", &replacement, error))
            }
            _ => Ok(replacement),
        }
    }

    /// Moves a new state and its log into place. Returns the new paths of the old directories.
    pub(super) fn install(&self, new_state: &Path, new_log: &Path) -> Result<Vec<PathBuf>, Fault> {
        self.give_to_member(new_state)?;
        sync_parent(new_state)?;
        self.commit(new_log)
    }

    /// Moves a new log into place, and deletes any draft of a state. Returns the new path of the
    /// old log, if there was one.
    pub(super) fn install_log(&self, new_log: &Path) -> Result<Vec<PathBuf>, Fault> {
        let deleted_draft = Self::new_sibling(&self.state)?;
        sync_parent(&deleted_draft)?;
        self.commit(new_log)
    }

    fn commit(&self, new_log: &Path) -> Result<Vec<PathBuf>, Fault> {
        self.give_to_member(new_log)?;

        let _turn = take_turn(new_log)?;
        rename(new_log, &self.ready_log())?;
        self.move_into_place()
    }

    fn ready_log(&self) -> PathBuf {
        with_suffix(&self.log, ".ready")
    }

    /// Finishes or cancels an interrupted installation. Returns a report for the operator if it has
    /// finished one.
    pub(crate) fn resume_installation(&self) -> Result<Option<String>, Fault> {
        let ready_log = self.ready_log();
        let turn = take_turn(&ready_log);
        if !ready_log.exists() {
            return Ok(None);
        }
        let _turn = turn?;

        if Log::exists_in(&self.log) {
            rename(&ready_log, &Self::new_sibling(&self.log)?)?;
            return Ok(None);
        }
        self.move_into_place()?;

        let report = "an interrupted command had already taken effect, and its data is now in place";
        let folders = Vec::from_iter(self.folders_aside().iter().map(|folder| folder.display().to_string()));
        if folders.is_empty() {
            return Ok(Some(report.to_owned()));
        }
        Ok(Some(format!("{report}. Earlier data is in {}", folders.join(", "))))
    }

    /// Makes those of the four renames that are left. Returns the new paths of the old directories.
    fn move_into_place(&self) -> Result<Vec<PathBuf>, Fault> {
        let old_log = Self::move_aside(&self.log)?;

        let new_state = with_suffix(&self.state, REPLACEMENT_SUFFIX);
        let old_state = if new_state.exists() { Self::replace(&self.state, &new_state)? } else { None };

        rename(&self.ready_log(), &self.log)?;
        Ok(old_log.into_iter().chain(old_state).collect())
    }

    /// Replaces `folder`, and returns the new path of the old directory, if there was one.
    pub(super) fn replace(folder: &Path, replacement: &Path) -> Result<Option<PathBuf>, Fault> {
        let old = Self::move_aside(folder)?;
        rename(replacement, folder)?;
        Ok(old)
    }

    /// Renames a directory instead of deleting it. Returns its new path, which ends with `.aside`
    /// and the time, or `None` if it did not exist.
    pub(super) fn move_aside(folder: &Path) -> Result<Option<PathBuf>, Fault> {
        if fs::symlink_metadata(folder).is_err() {
            return Ok(None);
        }

        let seconds = clock::wall() / 1_000;
        let aside = (0..)
            .map(|attempt| match attempt {
                0 => with_suffix(folder, &format!(".aside-{seconds}")),
                attempt => with_suffix(folder, &format!(".aside-{seconds}-{attempt}")),
            })
            .find(|aside| !aside.exists());
        let aside = aside.unwrap_or_else(|| with_suffix(folder, ".aside"));

        fs::rename(folder, &aside).map_err(|error| io_fault("move aside", folder, error))?;
        sync_parent(folder)?;
        Ok(Some(aside))
    }
}

/// The locks of a member's data directories, released on drop.
pub(super) struct DataDirLocks {
    _files: Vec<File>,
}

/// Waits until nobody else installs `new_log`, because a member may start while a command runs. The
/// lock follows the directory through its renames.
fn take_turn(new_log: &Path) -> Result<File, Fault> {
    let locked = File::open(new_log).and_then(|folder| folder.lock().map(|()| folder));
    locked.map_err(|error| io_fault("lock", new_log, error))
}

/// Changes a directory last, so that its new owner cannot exchange an entry for a link meanwhile.
pub(super) fn change_owner(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| change_owner(&entry?.path(), owner))?;
    }
    lchown(path, Some(owner.0), Some(owner.1))
}

fn with_suffix(folder: &Path, suffix: &str) -> PathBuf {
    let mut name = folder.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    folder.with_file_name(name)
}

/// Gives a directory another name in its parent. That name is durable on return.
fn rename(from: &Path, to: &Path) -> Result<(), Fault> {
    fs::rename(from, to).map_err(|error| io_fault("rename", from, error))?;
    sync_parent(to)
}

pub(super) fn sync_parent(folder: &Path) -> Result<(), Fault> {
    let parent = folder.parent().unwrap_or(Path::new("."));
    File::open(parent).and_then(|dir| dir.sync_all()).map_err(|error| io_fault("sync", parent, error))
}

pub(super) fn io_fault(doing: &str, what: &Path, error: io::Error) -> Fault {
    Fault::disk(format!("{doing} {}", what.display()), error)
}

/// The entries beside `folder` whose names begin with `prefix`, in order.
fn siblings(folder: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = folder.parent().and_then(|parent| fs::read_dir(parent).ok()).into_iter().flatten();
    let matching = entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));

    let mut found = Vec::from_iter(matching.map(|entry| entry.path()));
    found.sort();
    found
}
