//! Replays a whole log to find the zxid of each command, which the log itself does not contain.

use std::path::Path;

use machine::{Applied, Command, Machine};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use runtime::Fault;

use super::inspect::LogPosition;
use crate::entry;
use crate::log::OfflineLog;
use crate::raft::types::{Batch, LogId};

/// Applies all committed entries to an empty state, and passes each command with its outcome to
/// `each`. Returns the last position.
///
/// # Errors
/// A [`Fault`] at the first damage, or if the first entries were purged.
pub fn replay_log(
    dir: &Path,
    mut each: impl FnMut(LogPosition, &Command, &Applied),
) -> Result<Option<LogPosition>, Fault> {
    let log = OfflineLog::open(dir)?;
    let summary = log.verify()?;
    if let Some(purged) = summary.purged.map(LogPosition::of) {
        return Err(Fault::Other(format!("the log starts after {purged}, so the zxids cannot be computed")));
    }

    let mut machine = Machine::new();
    visit_committed(&log, None, summary.committed, |position, command| {
        let applied = machine.apply(command);
        each(position, command, &applied);
        // The changes are not stored.
        let _changes = machine.take_changes();
    })
}

/// Returns the last entry that compaction has removed from a log.
///
/// # Errors
/// A [`Fault`] at the first damage.
pub fn purged_position(dir: &Path) -> Result<Option<LogPosition>, Fault> {
    Ok(OfflineLog::open(dir)?.verify()?.purged.map(LogPosition::of))
}

/// Passes each committed command to `each`, even from a compacted log. Returns the last position.
///
/// # Errors
/// A [`Fault`] at the first damage.
pub fn read_commands(
    dir: &Path,
    each: impl FnMut(LogPosition, &Command),
) -> Result<Option<LogPosition>, Fault> {
    let log = OfflineLog::open(dir)?;
    let summary = log.verify()?;
    visit_committed(&log, summary.purged, summary.committed, each)
}

fn visit_committed(
    log: &OfflineLog,
    purged: Option<LogId>,
    committed: Option<LogId>,
    mut each: impl FnMut(LogPosition, &Command),
) -> Result<Option<LogPosition>, Fault> {
    for log_entry in log.entries_after(purged) {
        let log_entry = log_entry?;
        if Some(log_entry.log_id()) > committed {
            break;
        }

        if let EntryPayload::Normal(Batch(batch)) = &log_entry.payload {
            let position = LogPosition::of(log_entry.log_id());
            entry::decode(batch)?.iter().for_each(|command| each(position, command));
        }
    }

    Ok(committed.map(LogPosition::of))
}
