//! Repairs a log with missing segments, if the state already contains their entries.
//!
//! A *segment* is one file of the log, which a cleanup job may have deleted. If the remaining
//! segments continue where the state on disk ends, nothing is lost. The repair then purges the log
//! up to that position, as a compaction would have.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use runtime::Fault;
use tracing::warn;

use super::disk::{Disk, LogLimits};
use super::journal::{self, Journal};
use super::keys;
use super::recovery::{self, LogReader, next_index};
use super::write_batch::LogBatch;
use crate::raft::convert;
use crate::raft::types::LogId;

/// What [`salvage`] has found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Salvaged {
    /// No segment is missing.
    NothingMissing,
    /// The log now begins after the state, and can be opened.
    Purged,
    /// This segment is missing, and may have had entries that the state lacks.
    Lost(String),
}

/// Looks for missing segments in a log that cannot be opened. `applied` is the last entry in the
/// state on disk.
///
/// # Errors
/// A [`Fault`] if the disk fails, or if a segment is damaged.
pub(crate) fn salvage(dir: &Path, applied: Option<LogId>) -> Result<Salvaged, Fault> {
    let lock = journal::lock(dir)?;
    if let Some(newest) = Journal::missing_newest_segment(dir) {
        return Ok(Salvaged::Lost(newest.display().to_string()));
    }

    // Read what follows the last gap. A missing first segment leaves no gap between segments, and
    // shows only by the entries that are missing after the purge point.
    let (rest, gap) = Journal::open_after_gaps(dir)?;
    let purged = recovery::purge_point(&rest)?;
    let lacks_first_entries = rest.first_index().is_some_and(|first| first > next_index(purged));
    let missing = match (gap, rest.oldest_segment()) {
        (Some(gap), _) => gap.display().to_string(),
        (None, Some(oldest)) if lacks_first_entries => format!("the segment before {}", oldest.display()),
        (None, _) => return Ok(Salvaged::NothingMissing),
    };

    let upto = match applied {
        Some(applied) if Some(applied) >= purged && continues(&rest, applied)? => applied,
        _ => return Ok(Salvaged::Lost(missing)),
    };

    let failed = |error| Fault::disk(format!("delete old segments in {}", dir.display()), error);
    rest.delete_earlier_segments(dir).map_err(failed)?;
    let mut batch = LogBatch::default();
    batch.put(&keys::PURGED_KEY, convert::encode_log_id(&upto).encode_to_vec());
    batch.purge(upto.index() + 1);
    Journal::open(dir, lock, Duration::ZERO, LogLimits::MINIMAL)?.write(batch, true)?;

    warn!(missing, "a segment of the log was deleted; continuing, because the state has its entries");
    Ok(Salvaged::Purged)
}

/// Whether the journal continues the state without a gap: it has all entries that its member wrote
/// after `applied`. A journal without entries does not, because it cannot show where the missing
/// ones ended.
fn continues(journal: &Journal, applied: LogId) -> Result<bool, Fault> {
    let Some(first) = journal.first_index() else { return Ok(false) };
    if first > applied.index() {
        return Ok(first == applied.index() + 1);
    }

    let logged = journal.entries(applied.index()).next().transpose()?;
    Ok(logged.is_none_or(|entry| entry.log_id == applied))
}
