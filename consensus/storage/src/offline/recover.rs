//! Replaces damaged or diverged data by an empty log, so that the leader refills the member.
//!
//! [`recover`] does this for `corral recover`, and [`set_aside`] for a member that has asked for a
//! restart. The old directories are renamed, not deleted.
//!
//! The new log records that the member may have voted. An empty directory is not enough, because it
//! may belong to a new member. Two members with emptied directories could then bootstrap a new
//! ensemble together.

use std::fs;
use std::path::PathBuf;

use proto::ClusterId;
use runtime::clock;
use runtime::{Config, Fault};

use super::data_dirs::{DIVERGED_PREFIX, DataDirs};
use super::files::{io_fault, sync_parent};
use crate::log::{self, InitialLog, OfflineLog};
use crate::state;

/// The damage found, and the result.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// Descriptions of the damage; empty if there was none.
    pub damage: Vec<String>,
    /// The new paths of the old directories.
    pub old_dirs: Vec<PathBuf>,
    /// The ensemble that may fill the member; `None` if no cluster id was readable.
    pub cluster: Option<ClusterId>,
}

/// Renames the log and the state, and creates a log which records that this member may have voted.
/// So the member does not vote after its start until a leader has filled it.
///
/// # Errors
/// A [`Fault`] if the member is running, if there are no other members, or if nothing is damaged
/// and `even_if_well` is not set. Data of a newer build is not damaged.
pub fn recover(config: &Config, even_if_well: bool) -> Result<Recovered, Fault> {
    let dirs = DataDirs::of(config);
    if config.voters().len() < 2 {
        return Err(Fault::Other(format!(
            "member {} has no other members to receive its data from: restore a backup into \
             an empty directory",
            dirs.member
        )));
    }

    let _locks = dirs.lock()?;
    let damage = find_damage(&dirs);

    if !even_if_well {
        // The log of another member or of a newer version is not damaged, so a new log would not
        // help.
        if let Some(Fault::Other(reason)) = damage.iter().find(|fault| matches!(fault, Fault::Other(_))) {
            return Err(Fault::Other(format!("{reason}. This is not damage: nothing was changed")));
        }
        if damage.is_empty() {
            return Err(Fault::Other(format!(
                "nothing is wrong with the log and the state of member {}: nothing was changed",
                dirs.member
            )));
        }
    }

    let damage = damage.iter().map(Fault::to_string).collect();
    let cluster = read_cluster_id(&dirs);
    Ok(Recovered { damage, old_dirs: reset_to_empty_log(&dirs, cluster)?, cluster })
}

/// Why a member must stop, and restart after [`set_aside`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Restart {
    /// Its log has diverged from that of the majority, so it may have writes that the ensemble has
    /// lost.
    #[error("its log has diverged from the majority")]
    Outvoted,
    /// It has started with an outdated log, and must receive the data again. The ensemble has all
    /// its writes.
    #[error("its log is older than one that this member has had since")]
    Refill,
    /// Its data is discarded, and it bootstraps or joins an ensemble like a new member.
    #[error("no client has written to its data, and the voters in its configuration do not share it")]
    Empty,
}

/// Prepares a stopped member for the restart that it has asked for.
/// Returns the new paths of the old directories.
///
/// # Errors
/// A [`Fault`] if the disk fails.
pub fn set_aside(config: &Config, restart: Restart) -> Result<Vec<PathBuf>, Fault> {
    let dirs = DataDirs::of(config);
    match restart {
        Restart::Outvoted => set_diverged_aside(&dirs),
        Restart::Refill => dirs.lock().and_then(|_locks| reset_to_empty_log(&dirs, read_cluster_id(&dirs))),
        Restart::Empty => dirs.vacate(),
    }
}

/// Moves log and state into a directory that the tools can read like a `dataDir`.
fn set_diverged_aside(dirs: &DataDirs) -> Result<Vec<PathBuf>, Fault> {
    let _locks = dirs.lock()?;
    let name = format!("{DIVERGED_PREFIX}{}", clock::wall());

    // Moves `log.aside-TIME` to `diverged-TIME/log`, and the state likewise.
    let move_to_diverged = |old: PathBuf| {
        let kept = old.with_file_name(&name).join(old.file_stem().unwrap_or_default());
        let moved = fs::create_dir_all(old.with_file_name(&name)).and_then(|()| fs::rename(&old, &kept));
        moved.map_err(|error| io_fault("rename", &old, error))?;
        sync_parent(&kept).and_then(|()| sync_parent(&old)).map(|()| kept)
    };

    reset_to_empty_log(dirs, read_cluster_id(dirs))?.into_iter().map(move_to_diverged).collect()
}

/// Gives the member an empty log. Returns the new paths of the old directories.
fn reset_to_empty_log(dirs: &DataDirs, cluster: Option<ClusterId>) -> Result<Vec<PathBuf>, Fault> {
    dirs.create_parents()?;
    let new_log = DataDirs::new_sibling(&dirs.log)?;
    log::create(&new_log, &InitialLog { member: dirs.member, cluster, after: None })?;

    // Move the state first: a damaged log refuses to start, but a new log without a state may not.
    let state = DataDirs::move_aside(&dirs.state)?;
    let log = dirs.install_log(&new_log)?;
    Ok(log.into_iter().chain(state).collect())
}

/// Finds the damage that would keep the member from starting.
fn find_damage(dirs: &DataDirs) -> Vec<Fault> {
    let DataDirs { member, log, state } = dirs;
    let check_log = || {
        if !log.exists() {
            return Err(Fault::Damaged(format!("there is no log in {}", log.display())));
        }
        let offline_log = OfflineLog::open(log)?;
        match offline_log.member()? {
            Some(found) if found != *member => Err(Fault::Other(format!(
                "the log in {} belongs to member {found}, and this is member {member}",
                log.display()
            ))),
            _ => Ok((offline_log.cluster()?, offline_log.verify()?)),
        }
    };

    let check_state = || match state::read(state)? {
        Some((machine, progress)) => Ok((machine.cluster(), progress)),
        None => Err(Fault::Damaged(format!("there is no state in {}", state.display()))),
    };

    match (check_log(), check_state()) {
        (Ok((_, log)), Ok((_, progress))) if progress.applied < log.purged => {
            vec![Fault::Damaged("entries between the state and the log are missing".to_owned())]
        }
        (Ok((Some(log_cluster), _)), Ok((Some(state_cluster), _))) if log_cluster != state_cluster => {
            let message = format!(
                "the log belongs to ensemble {log_cluster}, but the state to ensemble {state_cluster}"
            );
            vec![Fault::Damaged(message)]
        }
        (log, state) => log.err().into_iter().chain(state.err()).collect(),
    }
}

/// Reads the cluster id from the log, or from the state if that fails.
fn read_cluster_id(dirs: &DataDirs) -> Option<ClusterId> {
    let own = |log: OfflineLog| log.member().is_ok_and(|found| found == Some(dirs.member)).then_some(log);
    let log = || OfflineLog::open(&dirs.log).ok().and_then(own)?.cluster().ok().flatten();
    let state = || state::read(&dirs.state).ok().flatten()?.0.cluster();
    log().or_else(state)
}
