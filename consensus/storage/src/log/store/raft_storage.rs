//! Implements openraft's log storage.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use futures_util::stream::{self, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use proto::limits;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{AppendMetadata, LogStore};
use crate::log::writer::LogJob;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(half_open(&range), usize::MAX).await
    }

    /// Only apply reads this way, and it must call [`LogStore::complete`].
    async fn entries_stream<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend {
        match self.read_ahead(half_open(&range)).await {
            Ok(entries) => stream::iter(entries.into_iter().map(Ok)).left_stream(),
            Err(error) => stream::iter([Err(error)]).right_stream(),
        }
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.metadata.lock().vote)
    }

    /// Limits the bytes, because each result becomes one message to a follower. Returns nothing if
    /// the first entry was purged in the meantime, since a follower cannot use entries after a gap.
    /// Use [`has_entries_after`](super::LogStart::has_entries_after) to detect this.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let entries = self.read(start..end, limits::APPEND_BYTES_MAX).await?;
        let follows = entries.first().is_some_and(|first| first.log_id.index() == start);
        Ok(if follows { entries } else { Vec::new() })
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let cache = self.cache.entries.lock();
        Ok(LogState { last_purged_log_id: cache.purged(), last_log_id: cache.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// openraft saves a vote a second time when its candidate has won. That promises nothing new,
    /// and no leader resumes its term after a restart. So it is written with the next entries,
    /// which saves two of the five fsyncs of an election.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        {
            let mut metadata = self.metadata.lock();
            let has_saved_candidate_won =
                vote.committed && metadata.vote.is_some_and(|saved| saved.leader_id == vote.leader_id);
            if has_saved_candidate_won {
                metadata.vote = Some(*vote);
                metadata.won_vote = Some(*vote);
                return Ok(());
            }
            metadata.won_vote = None;
            metadata.saving_vote = Some(*vote);
        }

        let (saved, receiver) = oneshot::channel();
        self.send_job(LogJob::Vote { vote: *vote, saved }).await?;
        receiver.await.map_err(|_| io::Error::other("the log thread has stopped"))??;

        let mut metadata = self.metadata.lock();
        metadata.vote = metadata.saving_vote.take();
        metadata.voted_at = Some(Instant::now());
        Ok(())
    }

    /// Written to disk with the next entries, after a pause, or at the end.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.metadata.lock().committed = committed;
        if let Some(committed) = committed {
            self.lineage.commit(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.committed())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let AppendMetadata { ticket, committed, won_vote } = self.begin_append(&entries);
        self.known_cluster_id.search(&entries);
        self.lineage.append(&entries);

        // openraft may read the entries when this returns, before they are on disk.
        let has_grown = self.cache.entries.lock().append(entries.iter().cloned(), ticket);
        if has_grown {
            self.cache.growth.notify_one();
        }

        self.send_job(LogJob::Append { entries, won_vote, committed, ticket, flushed }).await?;
        self.wait_for_flush().await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |last| last.index() + 1);
        self.cache.entries.lock().truncate(last);
        self.lineage.truncate(from);
        self.send_job(LogJob::Truncate { from }).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.lineage.purge(upto);
        let from = {
            let mut cache = self.cache.entries.lock();
            let from = cache.start();
            cache.purge(upto);
            from
        };

        if from > upto.index() {
            // A repeated request.
            return Ok(());
        }
        self.send_job(LogJob::Purge { upto }).await
    }
}

impl LogStore {
    /// Entries stay in memory until they are on disk. This wait applies backpressure to openraft
    /// when the disk is too slow, instead of using more and more memory.
    async fn wait_for_flush(&self) -> Result<(), io::Error> {
        loop {
            let flushed = self.cache.flushed.notified();
            tokio::pin!(flushed);
            flushed.as_mut().enable();

            if self.cache.entries.lock().unsaved_bytes() <= limits::LOG_CACHE_BYTES_MAX {
                return Ok(());
            }
            if self.jobs.is_closed() {
                return Err(io::Error::other("the log thread has stopped"));
            }

            tokio::select! {
                biased;
                () = flushed => {}
                () = self.jobs.closed() => {}
            }
        }
    }
}
