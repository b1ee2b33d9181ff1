//! Prepares a member with damaged data to receive everything from the others.

use std::path::PathBuf;

use proto::ClusterId;

use super::data_dirs::{DataDirs, io_fault};
use crate::log::{self, InitialLog, OfflineLog};
use crate::{Config, Fault, state};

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
/// A [`Fault`] if the member runs, if there are no other members, or if nothing is damaged and
/// `even_if_well` is not set. Data of a newer build is not damaged.
pub fn recover(config: &Config, even_if_well: bool) -> Result<Recovered, Fault> {
    let dirs = DataDirs::of(config);
    if config.members.len() < 2 {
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
    for dir in [&dirs.log, &dirs.state] {
        let parent = dir.parent().unwrap_or(dir);
        std::fs::create_dir_all(parent).map_err(|error| io_fault("create", parent, error))?;
    }
    let new_log = DataDirs::new_sibling(&dirs.log)?;
    log::create(&new_log, &InitialLog { member: dirs.member, cluster, after: None })?;
    // Move the state first: a damaged log refuses to start, but a new log without a state may not.
    let state = DataDirs::move_aside(&dirs.state)?;
    let log = DataDirs::replace(&dirs.log, &new_log)?;
    Ok(Recovered { damage, old_dirs: log.into_iter().chain(state).collect(), cluster })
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
                "the log in {} is that of member {found}, and this is member {member}",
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
