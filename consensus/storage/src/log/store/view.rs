//! Exposes the vote, the log's end and the running fsyncs, without waiting for Raft or the disk.

use std::fmt::{self, Debug, Formatter};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::MemberId;
use runtime::watch_channel;
use runtime::work_clock::WorkClock;
use tokio::time::Instant;

use super::{LogMetadata, SharedEntryCache};
use crate::raft::types::{Entry, LogId, Vote};

/// What the log knows in memory. It keeps no file open, so it may outlive the log.
#[derive(Clone)]
pub struct LogView {
    pub(super) cache: Arc<SharedEntryCache>,
    pub(super) metadata: Arc<Mutex<LogMetadata>>,
}

impl LogView {
    /// The newest vote, even while it is being saved. No peer has received a newer one from this
    /// member, because Raft saves each vote first.
    pub fn vote(&self) -> Vote {
        let metadata = self.metadata.lock();
        metadata.saving_vote.or(metadata.vote).unwrap_or_else(|| Vote::new(0, MemberId::new(0)))
    }

    /// When the newest vote became durable, which is now while it is being saved. `None` if this
    /// member has not voted since its start.
    pub fn voted_at(&self) -> Option<Instant> {
        let metadata = self.metadata.lock();
        if metadata.saving_vote.is_some() { Some(Instant::now()) } else { metadata.voted_at }
    }

    /// The last entry, durable or not.
    pub fn last(&self) -> Option<LogId> {
        self.cache.entries.lock().last()
    }

    /// The last entry that was made durable since the log was opened.
    pub fn durable(&self) -> Option<LogId> {
        *self.cache.durable.borrow()
    }

    /// Signals each change of [`Self::durable`].
    pub fn watch_durable(&self) -> watch_channel::Receiver<Option<LogId>> {
        self.cache.durable.subscribe()
    }

    /// The highest index at which a membership was appended since the log was opened, or 0.
    pub fn last_membership_index(&self) -> u64 {
        self.metadata.lock().last_membership_index
    }

    /// Returns the commit index, and whether it has reached the end of the log. The index is `None`
    /// while it lies beyond that end, because the entries here may then differ from the committed
    /// ones.
    pub(in crate::log) fn commit_index(&self) -> (Option<LogId>, bool) {
        let committed = self.metadata.lock().committed;
        let last = self.last();
        (committed.filter(|_| committed <= last), committed >= last)
    }

    /// The last known commit index.
    pub fn committed(&self) -> Option<LogId> {
        self.metadata.lock().committed
    }

    /// The entries that the log has in this range. `None` if some of them are only on disk.
    pub fn cached(&self, range: Range<u64>) -> Option<Vec<Entry>> {
        let (on_disk, entries) = self.cache.entries.lock().read(range, usize::MAX);
        on_disk.is_empty().then_some(entries)
    }

    /// The writes of the log, each with its fsync.
    pub fn syncs(&self) -> &WorkClock {
        &self.cache.syncs
    }
}

impl Debug for LogView {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogView").field("vote", &self.vote()).field("last", &self.last()).finish()
    }
}
