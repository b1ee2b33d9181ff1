//! Rewrites the data of a standalone server without `myid` under its newly configured id.
//!
//! Such a server runs as member 0, and both its log and its membership name that id. When it gets
//! a `myid`, the data must be rewritten for the new id. `lifecycle/first_id.rs` decides whether
//! that is safe.

use std::path::PathBuf;

use proto::MemberId;
use runtime::{Config, Fault};

use super::data_dirs::{DataDirLocks, DataDirs};
use super::force_new_ensemble::{LoadedSurvivor, load, replace_data, single_member};
use crate::log::OfflineLog;
use crate::raft::types::LogId;

/// The id of a single server without `myid`.
const UNNUMBERED: MemberId = MemberId::new(0);

/// The locked data of such a server.
pub struct UnnumberedServer {
    loaded: LoadedSurvivor,
    _locks: DataDirLocks,
}

impl UnnumberedServer {
    /// Loads the data, if it is that of a single server and this member can take it over.
    pub fn find(config: &Config) -> Option<Self> {
        let dirs = DataDirs { member: UNNUMBERED, ..DataDirs::of(config) };
        let is_new_voter = config.member != UNNUMBERED && config.voters().contains(&config.member);
        if !is_new_voter || OfflineLog::open(&dirs.log).ok()?.member().ok()? != Some(UNNUMBERED) {
            return None;
        }

        let locks = dirs.lock().ok()?;
        let loaded = load(&dirs).ok()?;

        // An interrupted run may have replaced the state already.
        let is_single = [[UNNUMBERED], [config.member]].iter().any(|only| loaded.survivor.voters == only);
        is_single.then_some(Self { loaded, _locks: locks })
    }

    /// The end of its log.
    pub fn last(&self) -> LogId {
        self.loaded.last
    }

    /// Whether a client has changed its tree.
    pub fn is_written(&self) -> bool {
        !self.loaded.machine.is_unwritten()
    }

    /// Leaves the member without data. Returns the new paths of the old directories.
    pub fn discard(self, config: &Config) -> Result<Vec<PathBuf>, Fault> {
        drop(self);
        DataDirs::of(config).vacate()
    }

    /// Rewrites the log and the state under the new id, keeping cluster id, sessions and zxids.
    /// Returns the new paths of the old directories.
    pub fn renumber(self, config: &Config) -> Result<Vec<PathBuf>, Fault> {
        let LoadedSurvivor { survivor, machine, last, term } = &self.loaded;
        let cluster = survivor.cluster.ok_or_else(|| {
            Fault::Other("this server has never served: empty its `dataDir` before it gets an id".to_owned())
        })?;

        let dirs = DataDirs::of(config);
        let membership = single_member(config)?;
        replace_data(&dirs, dirs.begin_replacement()?, membership, machine, (*last, *term), cluster)
    }
}
