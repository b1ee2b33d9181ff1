//! Reads or creates the log of a stopped member.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use proto::{ClusterId, MemberId};
use runtime::Fault;

use super::disk::{Disk, LogLimits, initial_records};
use super::journal::Journal;
use super::keys;
use super::open::{format_error, has_journal, open_journal};
use super::recovery;
use super::recovery::{LogContents, LogReader, next_index};
use crate::raft::convert;
use crate::raft::types::{Entry, LogId, Vote};

/// A log opened for reading only.
pub(crate) struct OfflineLog {
    journal: Journal,
}

/// The metadata records of a log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogSummary {
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    /// Voter recovery has not finished: the member catches up with a leader before it votes.
    pub(crate) is_recovering: bool,
}

impl OfflineLog {
    /// Opens the log in `dir`.
    ///
    /// # Errors
    /// A [`Fault`] if it is too damaged to be opened, or has another format.
    pub(crate) fn open(dir: &Path) -> Result<Self, Fault> {
        let directory = dir.display();
        if !has_journal(dir)? && !Journal::exists_in(dir).is_ok_and(|exists| exists) {
            return Err(Fault::Other(format!("there is no log in {directory}")));
        }

        let journal = Journal::open_to_read(dir)?;
        match recovery::metadata_number(&journal, &keys::FORMAT_KEY)? {
            Some(keys::FORMAT) => Ok(Self { journal }),
            Some(format) => Err(format_error(dir, format)),
            None => Err(Fault::Damaged(format!("the log in {directory} does not name its format"))),
        }
    }

    /// The member that owns the log.
    pub(crate) fn member(&self) -> Result<Option<MemberId>, Fault> {
        Ok(recovery::metadata_number(&self.journal, &keys::MEMBER_KEY)?.map(MemberId::new))
    }

    /// The cluster id, if the member knows it.
    pub(crate) fn cluster(&self) -> Result<Option<ClusterId>, Fault> {
        Ok(recovery::metadata_number(&self.journal, &keys::CLUSTER_KEY)?.and_then(ClusterId::new))
    }

    /// Reads and verifies the whole log, as a member does at startup.
    pub(crate) fn verify(&self) -> Result<LogSummary, Fault> {
        let LogContents { cache, vote, committed, is_recovering, .. } = recovery::load(&self.journal, 0)?;
        Ok(LogSummary { purged: cache.purged(), last: cache.last(), vote, committed, is_recovering })
    }

    /// The log id of the entry at `index`, if it is there.
    pub(crate) fn log_id_at(&self, index: u64) -> Result<Option<LogId>, Fault> {
        let first = self.journal.entries(index).next().transpose()?;
        Ok(first.map(|entry| entry.log_id).filter(|found| found.index() == index))
    }

    /// The entries after this position, in order.
    pub(crate) fn entries_after(&self, after: Option<LogId>) -> impl Iterator<Item = Result<Entry, Fault>> {
        self.journal.entries(next_index(after))
    }
}

/// The initial records of a log.
#[derive(Clone, Copy, Debug)]
pub struct InitialLog {
    pub(crate) member: MemberId,
    pub(crate) cluster: Option<ClusterId>,
    /// The last entry that is in the state, which this log continues, and the vote at that time.
    pub(crate) after: Option<(LogId, Option<Vote>)>,
}

/// Creates a log in `dir`, where there is none. It is durable on return.
///
/// Without `after`, the log replaces one with which the member may have voted: the member does not
/// vote until a leader has filled the log again.
pub fn create(dir: &Path, initial_log: &InitialLog) -> Result<(), Fault> {
    let InitialLog { member, cluster, after } = *initial_log;
    let (mut writer, _) = open_journal(dir, member, Duration::ZERO, LogLimits::MINIMAL)?;

    let mut batch = initial_records(member);
    if let Some(cluster) = cluster {
        batch.put(&keys::CLUSTER_KEY, cluster.get().to_be_bytes());
    }
    match after {
        None => batch.put(&keys::RECOVERY_KEY, [keys::MAY_HAVE_LOST_VOTES]),
        Some((last, vote)) => {
            batch.delete(&keys::RECOVERY_KEY);
            batch.put(&keys::PURGED_KEY, convert::encode_log_id(&last).encode_to_vec());
            batch.put(&keys::COMMITTED_KEY, convert::encode_log_id(&last).encode_to_vec());
            if let Some(vote) = vote {
                batch.put(&keys::VOTE_KEY, convert::encode_vote(&vote).encode_to_vec());
            }
        }
    }

    writer.write(batch, true)
}
