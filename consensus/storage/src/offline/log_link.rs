//! Ties a state to its log, so that a missing or swapped log directory is noticed.
//!
//! The state is written in the background, so the newest acknowledged writes are only in the log.
//! The link consists of three small files, named by the constants below: the log has a random id,
//! the state remembers that id, and a marker says whether the state is complete without the log.
//! Older builds ignore these files, and data without them is accepted.

use std::fs;
use std::io;
use std::path::Path;

use runtime::{Config, Fault, durable};
use tracing::warn;

use crate::log::{self, InitialLog, Salvaged};
use crate::offline::DataDirs;
use crate::raft::types::LogId;

/// In the log directory: a random number. It moves with the directory.
const ID_FILE: &str = "ID";
/// In the state directory: that number, and in a second line the last path of the log.
const LINK_FILE: &str = "LOG_ID";
/// In the state directory, after a clean stop: the state has all writes that this member has
/// acknowledged.
const COMPLETE_FILE: &str = "COMPLETE";

/// Decides how a member continues if it has a state but no log.
///
/// # Errors
/// A [`Fault`] if acknowledged writes may be missing, and no other member can have them.
pub fn handle_missing_log(config: &Config, dirs: &DataDirs) -> Result<(), Fault> {
    let log = dirs.log.display();
    let previous = previous_path(dirs)?;

    if is_state_complete(dirs) {
        warn!(%log, previous, "the log is missing; continuing with the state, which is complete after a clean stop");
        return Ok(());
    }
    if has_other_members(config) {
        warn!(%log, previous, "the log is missing; this member cannot vote until it has resynced from the others");
        return log::create(&dirs.log, &InitialLog { member: dirs.member, cluster: None, after: None });
    }

    Err(Fault::Other(format!(
        "there is no log in {log}, and the state alone may lack acknowledged writes. The log was in \
         {previous}: correct `dataLogDir`, mount its disk, or move that directory here. If it is lost, run \
         `corral recover --force-new-ensemble`"
    )))
}

/// Repairs a log that could not be opened because of `damage`, if the cause is a missing segment.
/// If the state at `applied` cannot replace that segment, the whole log counts as missing.
///
/// # Errors
/// `damage` if it has another cause, and the errors of [`handle_missing_log`].
pub fn handle_damaged_log(
    config: &Config,
    dirs: &DataDirs,
    applied: Option<LogId>,
    damage: Fault,
) -> Result<(), Fault> {
    let missing = match log::salvage(&dirs.log, applied)? {
        Salvaged::NothingMissing => return Err(damage),
        Salvaged::Purged => return Ok(()),
        Salvaged::Lost(missing) => missing,
    };

    if !is_state_complete(dirs) && !has_other_members(config) {
        return Err(Fault::Damaged(format!(
            "{missing} is missing, and may have had acknowledged writes. Put that file back. If it is lost, \
             move {} away, and run `corral recover --force-new-ensemble`",
            dirs.log.display()
        )));
    }

    let moved_to = DataDirs::move_aside(&dirs.log)?.unwrap_or_default();
    warn!(missing, moved_to = %moved_to.display(), "a segment of the log was deleted; the log is moved aside");
    handle_missing_log(config, dirs)
}

/// Makes a closed log that is older than the state count as missing.
///
/// # Errors
/// A [`Fault`] if acknowledged writes may be missing, and no other member can have them.
pub fn handle_old_log(config: &Config, dirs: &DataDirs) -> Result<(), Fault> {
    if !is_state_complete(dirs) && !has_other_members(config) {
        return Err(Fault::Other(format!(
            "the log in {0} is older than the state, which alone may lack acknowledged writes. Put the \
             newest log back. If it is lost, move {0} away, and run `corral recover --force-new-ensemble`",
            dirs.log.display()
        )));
    }

    let moved_to = DataDirs::move_aside(&dirs.log)?.unwrap_or_default();
    warn!(
        moved_to = %moved_to.display(),
        "the log is older than the state, as after a restore of `dataLogDir`; the log is moved aside"
    );
    handle_missing_log(config, dirs)
}

fn is_state_complete(dirs: &DataDirs) -> bool {
    dirs.state.join(COMPLETE_FILE).exists()
}

fn has_other_members(config: &Config) -> bool {
    config.servers.0.len() > 1
}

/// Checks that the state was last used with this log.
///
/// # Errors
/// A [`Fault`] if it was used with another.
pub fn check_link(dirs: &DataDirs) -> Result<(), Fault> {
    let found_id = read(&dirs.log, ID_FILE)?;
    let old_link = read(&dirs.state, LINK_FILE)?;
    let expected = old_link.as_deref().and_then(|link| link.lines().next());
    if found_id.as_deref().zip(expected).is_some_and(|(found_id, expected)| found_id != expected) {
        return Err(Fault::Other(format!(
            "the log in {} is not the one that the state was last used with, which was in {}. Correct \
             `dataLogDir`. If the other log is lost, or if the member has run without its volume since, move this \
             log away",
            dirs.log.display(),
            previous_path(dirs)?
        )));
    }
    Ok(())
}

/// Records that the open log and state belong together. A log without an id gets `random` as its
/// id. The link is durable on return.
pub fn link(dirs: &DataDirs, random: u64) -> Result<(), Fault> {
    let found_id = read(&dirs.log, ID_FILE)?;
    let old_link = read(&dirs.state, LINK_FILE)?;
    let id = found_id.clone().unwrap_or_else(|| format!("{random:016x}"));
    let link = format!("{id}\n{}\n", dirs.log.display());
    // The state first: after a crash in between, a log without a number is accepted.
    if old_link.as_ref() != Some(&link) {
        write(&dirs.state, LINK_FILE, &link)?;
    }
    if found_id.is_none() {
        write(&dirs.log, ID_FILE, &id)?;
    }

    // From now on, the log can have writes that the state lacks.
    let complete_file = dirs.state.join(COMPLETE_FILE);
    if complete_file.exists() {
        let removed = fs::remove_file(&complete_file).and_then(|()| durable::fsync(&dirs.state));
        removed.map_err(|error| Fault::disk(format!("remove {}", complete_file.display()), error))?;
    }
    Ok(())
}

/// Records that the closed state needs nothing from the log.
pub fn mark_complete(dirs: &DataDirs) -> Result<(), Fault> {
    write(&dirs.state, COMPLETE_FILE, "")
}

fn previous_path(dirs: &DataDirs) -> Result<String, Fault> {
    let link = read(&dirs.state, LINK_FILE)?.unwrap_or_default();
    Ok(link.lines().nth(1).unwrap_or("the directory `log` of the previous `dataLogDir`").to_owned())
}

fn read(dir: &Path, name: &str) -> Result<Option<String>, Fault> {
    match fs::read(dir.join(name)) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Fault::disk(format!("read {name} in {}", dir.display()), error)),
    }
}

/// Replaces a file atomically. It is durable on return.
fn write(dir: &Path, name: &str, text: &str) -> Result<(), Fault> {
    let written = durable::replace(&dir.join(name), text.as_bytes());
    written.map_err(|error| Fault::disk(format!("write {name} in {}", dir.display()), error))
}
