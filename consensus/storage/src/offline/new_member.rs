//! Creates the data of a member of a new ensemble from records that arrive over time.
//!
//! A migration from ZooKeeper uses this. It calls [`NewMember::create`], writes the converted
//! znodes and sessions as records, and ends with [`NewMember::finish`]. Until then, the data stays
//! in the staging directory `state.new`.

use std::path::PathBuf;

use machine::{Record, RecordKey};
use proto::ClusterId;
use runtime::{Config, Fault};

use super::data_dirs::DataDirs;
use super::restore::membership;
use super::staging_lock::StagingLock;
use crate::log::{self, InitialLog};
use crate::raft::types::{LogId, Vote};
use crate::state::{AppliedPosition, StagedState};

/// A member's data, which stays in a staging directory until it is finished.
pub struct NewMember {
    dirs: DataDirs,
    staged: StagedState,
    lock: StagingLock,
}

impl NewMember {
    /// Starts staging data for the configured member. Deletes what an unfinished attempt left.
    ///
    /// # Errors
    /// A [`Fault`] if the member has data, another process is creating it, or its directories
    /// cannot be written.
    pub fn create(config: &Config) -> Result<Self, Fault> {
        let dirs = DataDirs::of(config);
        let lock = dirs.claim_for_staging()?;

        let progress = AppliedPosition::of_new_ensemble(position(), membership(config)?);
        Ok(Self { staged: StagedState::create(&dirs.new_state(), progress)?, lock, dirs })
    }

    /// Writes and removes records.
    ///
    /// # Errors
    /// A [`Fault`] if the disk fails.
    pub fn write(&self, changes: &[(RecordKey, Option<Record>)]) -> Result<(), Fault> {
        self.staged.write(changes)
    }

    /// The staging directory that becomes the state directory. Files that the caller adds move with
    /// it.
    pub fn state_dir(&self) -> PathBuf {
        self.dirs.new_state()
    }

    /// Writes all records so far to disk, so that [`Self::finish`] has little left to do.
    ///
    /// # Errors
    /// A [`Fault`] if the disk fails.
    pub fn flush(&self) -> Result<(), Fault> {
        self.staged.flush()
    }

    /// Gives the member an empty log of an existing ensemble instead, which only a leader of that
    /// ensemble can fill.
    ///
    /// # Errors
    /// The same as those of [`Self::create`].
    pub fn join(self, cluster: ClusterId) -> Result<(), Fault> {
        let Self { dirs, staged, lock } = self;
        dirs.check_vacant()?;

        // The installation deletes the staging directory.
        drop(staged);
        drop(lock);

        let new_log = DataDirs::new_sibling(&dirs.log)?;
        log::create(&new_log, &InitialLog { member: dirs.member, cluster: Some(cluster), after: None })?;
        dirs.install_log(&new_log).map(drop)
    }

    /// Moves the data into place. The records must be a complete state with this cluster id.
    ///
    /// # Errors
    /// The same as those of [`Self::create`].
    pub fn finish(self, cluster: Option<ClusterId>) -> Result<(), Fault> {
        let Self { dirs, staged, lock: _lock } = self;
        dirs.check_vacant()?;
        staged.finish()?;

        let new_log = DataDirs::new_sibling(&dirs.log)?;
        let vote = Vote::new(TERM, dirs.member);
        log::create(
            &new_log,
            &InitialLog { member: dirs.member, cluster, after: Some((position(), Some(vote))) },
        )?;
        dirs.install(&dirs.new_state(), &new_log).map(drop)
    }
}

const TERM: u64 = 1;

/// The entry after which the log of every new member begins. It is above 0, so that empty members
/// see an ensemble that has already started.
fn position() -> LogId {
    LogId::new_term_index(TERM, 1)
}
