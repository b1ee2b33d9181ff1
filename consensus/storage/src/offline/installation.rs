//! Moves a new log and a new state into place, so that a crash leaves the old data or the new data.
//!
//! Both are first written to the staging directories `log.new` and `state.new`. They may be on
//! different disks, so no single rename can swap both. The steps are:
//!
//! 1. `log.new` gets the file `STATE-PENDING`, and becomes `log.ready`.
//! 2. The old log is moved aside, and `log.ready` becomes `log`.
//! 3. The old state is moved aside, and `state.new` becomes `state`.
//! 4. `STATE-PENDING` is deleted.
//!
//! A crash before step 2 changes nothing. After that, whoever opens the directories next completes
//! the remaining steps. **The evidence for an unfinished installation is in `log` or `state`**: a
//! log with `STATE-PENDING`, or a state that has only a ready log. So an operator who removes both
//! directories cancels the installation. So does an older release that continues with the old log.
//!
//! Empty disks have no lock file that would reveal a running member. So a starting member and an
//! admin command such as a restore must *claim* them, one at a time: the member by creating `log`,
//! the command by creating `state.new`. Whichever comes second refuses.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use runtime::Fault;
use runtime::create_private_dir;

use super::data_dirs::{DataDirLocks, DataDirs, REPLACEMENT_SUFFIX};
use super::files::{delete, io_fault, rename, sync_parent, with_suffix};
use super::staging_lock::{StagingLock, check_abandoned, delete_abandoned};
use crate::log::Log;

/// The file in a new log whose state may still be `state.new`.
const STATE_PENDING: &str = "STATE-PENDING";

impl DataDirs {
    /// Moves a new state and its log into place. Returns the new paths of the old directories.
    pub(super) fn install(&self, new_state: &Path, new_log: &Path) -> Result<Vec<PathBuf>, Fault> {
        self.give_to_member(new_state)?;
        sync_parent(new_state)?;

        let marker = new_log.join(STATE_PENDING);
        File::create(&marker).map_err(|error| io_fault("create", &marker, error))?;
        sync_parent(&marker)?;
        self.commit(new_log)
    }

    /// Moves a new log into place, and deletes any staged state. Returns the new path of the
    /// old log, if there was one.
    pub(super) fn install_log(&self, new_log: &Path) -> Result<Vec<PathBuf>, Fault> {
        self.discard_staged()?;
        self.commit(new_log)
    }

    /// Finishes or cancels an interrupted installation. Returns a report for the operator if it has
    /// finished one.
    pub fn resume_installation(&self) -> Result<Option<String>, Fault> {
        if !self.ready_log().exists() && !self.is_state_pending() {
            return Ok(None);
        }

        let _lock = self.lock_installation()?;

        // Interrupted before step 2: cancel the installation.
        let is_log_ready = self.ready_log().exists();
        let is_old_log_aside = self.state.exists() && !Log::exists_in(&self.log);
        if is_log_ready && !is_old_log_aside {
            // Rename it first, because a half-deleted log must never be mistaken for a ready one.
            let cancelled = Self::new_sibling(&self.log)?;
            rename(&self.ready_log(), &cancelled)?;
            delete(&cancelled)?;
            return Ok(None);
        }

        // Interrupted later: complete it.
        if is_log_ready {
            self.move_log_into_place()?;
        } else if !self.is_state_pending() {
            // The command was still running, and has finished meanwhile.
            return Ok(None);
        }
        self.move_state_into_place()?;
        Ok(Some(self.report()))
    }

    /// Deletes the new state of an installation that has not taken effect.
    ///
    /// # Errors
    /// A [`Fault`] if the disk fails, or if a process is still writing that state.
    pub fn discard_staged(&self) -> Result<(), Fault> {
        if self.is_state_pending() || !self.new_state().exists() {
            return Ok(());
        }
        delete_abandoned(&self.new_state())?;
        sync_parent(&self.new_state())
    }

    /// Claims empty disks for a starting member. The caller must keep the result until its log is
    /// locked.
    pub fn claim_for_start(&self) -> Result<File, Fault> {
        let failed = |error| io_fault("create the directory", &self.log, error);
        fs::create_dir_all(self.log_parent()).map_err(failed)?;

        let lock = self.lock_installation()?;
        self.check_nothing_staged()?;
        create_private_dir(&self.log).map_err(failed)?;
        Ok(lock)
    }

    /// Claims empty disks for a command, and creates its staging directory.
    pub(super) fn claim_for_staging(&self) -> Result<StagingLock, Fault> {
        self.create_parents()?;

        let _lock = self.lock_installation()?;
        self.check_vacant()?;
        StagingLock::create(&self.new_state())
    }

    /// Creates a staging directory to replace existing data, whose locks the caller holds.
    pub(super) fn begin_replacement(&self) -> Result<StagingLock, Fault> {
        self.create_parents()?;
        StagingLock::create(&self.new_state())
    }

    /// Creates a staging directory to replace existing directories. They may have been empty when
    /// the caller locked them, so a member may have started in them since.
    pub(super) fn claim_for_replacement(&self) -> Result<(StagingLock, DataDirLocks), Fault> {
        self.create_parents()?;

        let _lock = self.lock_installation()?;
        let locks = self.lock_databases()?;
        Ok((StagingLock::create(&self.new_state())?, locks))
    }

    /// Refuses if the member has a log or a state.
    pub(super) fn check_vacant(&self) -> Result<(), Fault> {
        let Some(used) = [&self.state, &self.log].into_iter().find(|dir| dir.exists()) else { return Ok(()) };
        Err(Fault::Other(format!(
            "member {} has data in {}: stop it, and move that directory away",
            self.member,
            used.display()
        )))
    }

    /// Refuses to begin with an empty tree where a command was about to put data. Applications
    /// would conclude that their znodes had been deleted.
    fn check_nothing_staged(&self) -> Result<(), Fault> {
        let staging_dir = self.new_state();
        if !staging_dir.exists() {
            return Ok(());
        }

        check_abandoned(&staging_dir)?;
        Err(Fault::Other(format!(
            "member {} has no data, and {} is from an import, a restore or a recovery that has not \
             finished. If the other members have the tree, or if you want an empty tree, delete that \
             directory. Otherwise repeat that command",
            self.member,
            staging_dir.display()
        )))
    }

    /// Renames `new_log` to `log.ready`, and does steps 2 to 4. Returns the new paths of the old
    /// directories.
    fn commit(&self, new_log: &Path) -> Result<Vec<PathBuf>, Fault> {
        self.give_to_member(new_log)?;

        let _lock = self.lock_installation()?;
        // An attempt on empty disks may have been interrupted before its step 2.
        delete(&self.ready_log())?;
        rename(new_log, &self.ready_log())?;

        let old_log = self.move_log_into_place()?;
        let old_state = self.move_state_into_place()?;
        Ok(old_log.into_iter().chain(old_state).collect())
    }

    /// Step 2. Returns the new path of the old log, if there was one.
    fn move_log_into_place(&self) -> Result<Option<PathBuf>, Fault> {
        Self::replace(&self.log, &self.ready_log())
    }

    /// Steps 3 and 4. Returns the new path of the old state, if one was moved aside.
    fn move_state_into_place(&self) -> Result<Option<PathBuf>, Fault> {
        if !self.is_state_pending() {
            return Ok(None);
        }

        let new_state = self.new_state();
        let old_state = if new_state.exists() { Self::replace(&self.state, &new_state)? } else { None };

        let marker = self.log.join(STATE_PENDING);
        fs::remove_file(&marker).map_err(|error| io_fault("delete", &marker, error))?;
        sync_parent(&marker)?;
        Ok(old_state)
    }

    /// Takes the lock that serializes installations, because a member may start during a command.
    fn lock_installation(&self) -> Result<File, Fault> {
        let log_dir = self.log_parent();
        let locked = File::open(log_dir).and_then(|directory| directory.lock().map(|()| directory));
        locked.map_err(|error| io_fault("lock", log_dir, error))
    }

    fn report(&self) -> String {
        let report = "an interrupted command had already taken effect, and its data is now in place";
        let directories =
            Vec::from_iter(self.directories_aside().iter().map(|directory| directory.display().to_string()));
        if directories.is_empty() {
            return report.to_owned();
        }
        format!("{report}. Earlier data is in {}", directories.join(", "))
    }

    fn is_state_pending(&self) -> bool {
        self.log.join(STATE_PENDING).exists()
    }

    fn log_parent(&self) -> &Path {
        self.log.parent().unwrap_or(Path::new("."))
    }

    fn ready_log(&self) -> PathBuf {
        with_suffix(&self.log, ".ready")
    }

    /// The directory in which a new state is written.
    pub(super) fn new_state(&self) -> PathBuf {
        with_suffix(&self.state, REPLACEMENT_SUFFIX)
    }
}
