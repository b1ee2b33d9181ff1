//! Checks each of Raft's operations on the log, and rejects those that break the [`invariants`].

use std::io;

use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};

use super::LogStore;
use crate::raft::invariants;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// The log of a running member. It is a separate type, because openraft's test suite for stores
/// takes steps that Raft never would.
pub struct CheckedLog(pub LogStore);

impl CheckedLog {
    /// Unlike the saved commit index, this includes an installed snapshot.
    fn committed(&self) -> Option<LogId> {
        self.0.lineage.committed().map(|hashed_log_id| hashed_log_id.at)
    }
}

impl RaftLogStorage<TypeConfig> for CheckedLog {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.0.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.0.clone()
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.0.read_committed().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if let Some(saved) = self.0.metadata.lock().vote {
            invariants::check_vote(saved, *vote)?;
        }
        self.0.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        invariants::check_keeps(self.0.committed(), committed)?;
        self.0.save_committed(committed).await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = Vec::from_iter(entries);
        let vote = self.0.view().vote();
        let mut previous = self.0.last();
        for entry in &entries {
            invariants::check_follows(previous.replace(entry.log_id), entry.log_id)?;
            invariants::check_term_entered(vote, entry.log_id)?;
        }

        self.0.append(entries, flushed).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        invariants::check_keeps(self.committed(), last)?;
        self.0.truncate_after(last).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        invariants::check_purge(self.committed(), upto)?;
        self.0.purge(upto).await
    }
}
