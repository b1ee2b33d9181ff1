//! Keeps the newest entries and the metadata of the log in memory, and queues jobs for the disk.
//!
//! [`LogStore`] is the half of the [`log`](crate::log) that Raft calls. A change takes effect in
//! memory, and goes as a [`LogJob`] to the log thread, which writes it. openraft's traits are
//! implemented in [`raft_storage`]. This file has what the rest of the crate needs, which is mostly
//! the metadata that is stored with the log:
//!
//! * the cluster id;
//! * the flags of *voter recovery*, in which a member with a new log regains its vote
//!   (`docs/internals/voter-recovery.md`);
//! * the *incarnations*, numbers that order the logs of one member id;
//! * the *file edits*, server lines in `zoo.cfg` that override the addresses in the log.

mod checked;
mod raft_storage;
mod read_ahead;
mod view;

use std::fmt::{self, Debug, Formatter};
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use proto::{limits, log};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

pub use self::checked::CheckedLog;
pub use self::view::LogView;
use super::disk::EntryReader;
use super::entry_cache::{EntryCache, Ticket};
use super::keys;
use super::recovery::LogContents;
use super::writer::{LogJob, WriteProgress};
use crate::cluster_id::KnownClusterId;
use crate::incarnations::Incarnations;
use crate::lineage::Lineage;
use crate::raft::types::{Entry, LogId, Payload, Vote};
use crate::replica::{ApplyListener, Measurement};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::watch_channel;
use runtime::work_clock::WorkClock;

/// The log as openraft sees it. Clones share it.
#[derive(Clone)]
pub struct LogStore {
    /// Reads the entries that are no longer in the cache.
    disk: Arc<dyn EntryReader>,
    cache: Arc<SharedEntryCache>,
    metadata: Arc<Mutex<LogMetadata>>,
    known_cluster_id: KnownClusterId,
    incarnations: Incarnations,
    /// The fingerprints of the entries, by which members detect diverged logs.
    lineage: Lineage,
    /// The queue of the log thread.
    jobs: mpsc::Sender<LogJob>,
}

/// The newest entries, and notifications about them.
pub(in crate::log) struct SharedEntryCache {
    entries: Mutex<EntryCache>,
    /// Notified when appends have reached the disk.
    flushed: Notify,
    /// The last entry of the last append that is on disk.
    durable: watch_channel::Sender<Option<LogId>>,
    /// The log has grown.
    growth: Notify,
    /// Receives the fsync times.
    listener: OnceLock<Arc<dyn ApplyListener>>,
    /// Times the running writes.
    syncs: WorkClock,
}

impl WriteProgress for SharedEntryCache {
    fn saved(&self, ticket: Ticket) {
        let durable = self.entries.lock().saved(ticket);
        self.durable.send_replace(durable);
        self.flushed.notify_waiters();
    }

    fn synced(&self, took: Duration, entries: usize) {
        if let Some(listener) = self.listener.get() {
            listener.measured(Measurement::LogSynced { took, entries });
        }
    }
}

/// The metadata records, as last written or queued.
struct LogMetadata {
    vote: Option<Vote>,
    /// The vote that replaces `vote` as soon as it is durable.
    saving_vote: Option<Vote>,
    /// When the last vote became durable; `None` if there was none since the log was opened.
    voted_at: Option<Instant>,
    /// A copy of `vote`, if its candidate has won and that is not on disk yet. It is written with
    /// the next entries.
    won_vote: Option<Vote>,
    committed: Option<LogId>,
    /// Voter recovery has not finished.
    is_recovering: bool,
    /// This log replaces one with which this member may have voted.
    may_have_lost_votes: bool,
    /// When the log was opened, this member already knew the terms of enough peers, so its
    /// acknowledgements could count toward a quorum.
    may_promise: bool,
    /// This log is known to lack no acknowledged write, although it is new.
    is_cleared: bool,
    /// This log has begun without a state.
    began_empty: bool,
    /// The file edits that were on disk when the log was opened.
    file_edits: Option<log::FileEdits>,
    /// The number of the last append.
    last_ticket: Ticket,
    /// The highest index at which a membership was appended since the log was opened.
    last_membership_index: u64,
}

/// The metadata that goes to the log thread together with the entries of an append.
struct AppendMetadata {
    ticket: Ticket,
    /// The commit index. All entries up to it are already in the queue.
    committed: Option<LogId>,
    /// The vote that is to be written with the entries.
    won_vote: Option<Vote>,
}

/// Tells where the log currently begins. It keeps no file open.
#[derive(Clone)]
pub struct LogStart(Arc<SharedEntryCache>);

impl LogStart {
    /// Whether all entries after `entry` are still in the log.
    pub fn has_entries_after(&self, entry: Option<LogId>) -> bool {
        entry.map_or(0, |entry| entry.index() + 1) >= self.0.entries.lock().start()
    }
}

impl Debug for LogStart {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LogStart").field(&self.0.entries.lock().start()).finish()
    }
}

impl LogStore {
    /// Creates the storage from what was read from disk, and the queue of jobs for the disk.
    pub(super) fn new(contents: LogContents, disk: Arc<dyn EntryReader>) -> (Self, mpsc::Receiver<LogJob>) {
        let LogContents {
            cache,
            fingerprints,
            vote,
            committed,
            is_recovering,
            may_have_lost_votes,
            may_promise,
            is_cleared,
            began_empty,
            cluster,
            incarnations,
            file_edits,
        } = contents;
        let known_cluster_id = KnownClusterId::new(cluster);
        known_cluster_id.search(cache.entries());

        let (jobs, receiver) = mpsc::channel(limits::LOG_JOBS_PER_SYNC_MAX);
        let cache = Arc::new(SharedEntryCache {
            entries: Mutex::new(cache),
            flushed: Notify::new(),
            durable: watch_channel::Sender::new(None),
            growth: Notify::new(),
            listener: OnceLock::new(),
            syncs: WorkClock::default(),
        });
        let metadata = Arc::new(Mutex::new(LogMetadata {
            vote,
            saving_vote: None,
            voted_at: None,
            won_vote: None,
            committed,
            is_recovering,
            may_have_lost_votes,
            may_promise,
            is_cleared,
            began_empty,
            file_edits,
            last_ticket: 0,
            last_membership_index: 0,
        }));

        let incarnations = Incarnations::new(incarnations);
        let lineage = Lineage::new(fingerprints, committed);
        (Self { disk, cache, metadata, known_cluster_id, incarnations, lineage, jobs }, receiver)
    }

    /// The newest entries.
    pub(super) fn cache(&self) -> Arc<SharedEntryCache> {
        self.cache.clone()
    }

    /// What the log knows in memory.
    pub fn view(&self) -> LogView {
        LogView { cache: self.cache.clone(), metadata: self.metadata.clone() }
    }

    /// Writes the remaining jobs and ends the writer.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) async fn stop(&self) {
        let _ = self.send_job(self.stop_job()).await;
    }

    /// Writes the remaining jobs and ends the writer, from a thread that may block.
    pub(super) fn stop_blocking(&self) {
        let _ = self.jobs.blocking_send(self.stop_job());
    }

    /// Reports the duration of each fsync to `listener`.
    pub fn set_listener(&self, listener: Arc<dyn ApplyListener>) {
        // It is set once, when the member starts.
        let _ = self.cache.listener.set(listener);
    }

    /// The last entry, or the purge point if no entry follows it.
    pub fn last(&self) -> Option<LogId> {
        self.cache.entries.lock().last()
    }

    /// Whether no entry follows the purge point.
    pub fn has_no_entries(&self) -> bool {
        let entries = self.cache.entries.lock();
        entries.last() == entries.purged()
    }

    /// The position up to which entries must be purged to keep half of `bytes_max`; `None` if all
    /// of them have no more than `bytes_max`.
    pub fn purge_target(&self, bytes_max: u64) -> Option<LogId> {
        self.cache.entries.lock().purge_target(bytes_max)
    }

    /// The same for the cost of a replay, in the bytes of a snapshot that would take as long.
    pub fn purge_target_by_cost(&self, cost_max: u64) -> Option<LogId> {
        self.cache.entries.lock().purge_target_by_cost(cost_max)
    }

    /// Records that the entries up to `last` are applied. Those since the previous call had this
    /// many operations.
    pub fn applied(&self, last: LogId, operations: u64) {
        self.cache.entries.lock().applied(last.index(), operations);
    }

    /// Returns when [`purge_target`](Self::purge_target) may have changed.
    pub async fn wait_for_growth(&self) {
        self.cache.growth.notified().await;
    }

    /// The last known commit index.
    pub fn committed(&self) -> Option<LogId> {
        self.metadata.lock().committed
    }

    /// Whether voter recovery has not finished.
    pub fn is_recovering(&self) -> bool {
        self.metadata.lock().is_recovering
    }

    /// Whether this is a new log that replaces one with which this member may have voted.
    pub fn may_have_lost_votes(&self) -> bool {
        let metadata = self.metadata.lock();
        metadata.is_recovering && metadata.may_have_lost_votes
    }

    /// The start of the log, for holders that may outlive it.
    pub fn log_start(&self) -> LogStart {
        LogStart(self.cache.clone())
    }

    /// Whether this member knew the terms of enough peers to follow a leader when the log was
    /// opened.
    pub fn may_promise(&self) -> bool {
        self.metadata.lock().may_promise
    }

    /// Whether this log is known to lack no acknowledged write, although it is new.
    pub fn is_cleared(&self) -> bool {
        self.metadata.lock().is_cleared
    }

    /// Records that this member knows the terms of enough peers to follow a leader.
    /// `is_cleared` is the new value of [`Self::is_cleared`].
    pub async fn save_may_promise(&self, is_cleared: bool) -> Result<(), io::Error> {
        self.metadata.lock().is_cleared = is_cleared;
        self.save_recovery(keys::MAY_PROMISE | if is_cleared { keys::CLEARED } else { 0 }).await
    }

    /// Whether this log is known to have begun without a state.
    pub fn began_empty(&self) -> bool {
        self.metadata.lock().began_empty
    }

    /// Records that this log has begun without a state. Call it before the first entry arrives.
    pub async fn save_began_empty(&self) -> Result<(), io::Error> {
        self.metadata.lock().began_empty = true;
        self.save_recovery(keys::BEGAN_EMPTY).await
    }

    async fn save_recovery(&self, flags: u8) -> Result<(), io::Error> {
        let lost = if self.may_have_lost_votes() { keys::MAY_HAVE_LOST_VOTES } else { 0 };
        self.send_job(LogJob::SaveRecovery { flags: flags | lost }).await
    }

    /// The evidence by which members detect diverged logs. See [`crate::lineage`].
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// The edits of the server lines that the last run has recorded.
    pub fn file_edits(&self) -> Option<log::FileEdits> {
        self.metadata.lock().file_edits.clone()
    }

    /// Records the edits of the server lines.
    pub async fn save_file_edits(&self, edits: log::FileEdits) -> Result<(), io::Error> {
        self.send_job(LogJob::SaveFileEdits(edits)).await
    }

    /// Discards the log and restarts it after `applied`, the last entry in the state, if the log
    /// conflicts with that entry.
    ///
    /// The state can reach the disk before the log, because an entry is applied as soon as a quorum
    /// has it. A crash then leaves a log that may end with entries which were replaced. The state
    /// contains only committed entries, so it wins.
    pub async fn restart_after_state(&self, applied: LogId) -> Result<(), io::Error> {
        let (from, last) = {
            let cache = self.cache.entries.lock();
            (cache.start(), cache.last())
        };
        let Some(last) = last else { return Ok(()) };
        if applied.index() < from {
            return Ok(());
        }

        let is_consistent = if last.index() < applied.index() {
            // openraft treats a log that ends before `applied` as purged up to there, unless the
            // log ends in a later term.
            last < applied
        } else {
            let entries = self.read(applied.index()..applied.index() + 1, usize::MAX).await?;
            entries.first().is_some_and(|entry| entry.log_id == applied)
        };
        if is_consistent {
            return Ok(());
        }

        tracing::warn!(
            state = %applied, log = %last,
            "the log ends with entries that were never committed; restarting it after the state"
        );
        {
            let mut cache = self.cache.entries.lock();
            cache.truncate(None);
            cache.purge(applied);
        }
        self.send_job(LogJob::Truncate { from: applied.index() }).await?;
        self.send_job(LogJob::Purge { upto: applied }).await
    }

    /// Makes the log thread rewrite the files that another program has deleted.
    pub async fn restore_deleted_files(&self) -> Result<(), io::Error> {
        let disk = self.disk.clone();
        if runtime::blocking(move || Ok(disk.has_deleted_files())).await? {
            self.send_job(LogJob::RestoreDeletedFiles).await?;
        }
        Ok(())
    }

    /// Records that voter recovery has finished.
    pub async fn finish_recovery(&self) -> Result<(), io::Error> {
        self.send_job(LogJob::RecoveryFinished).await?;
        self.metadata.lock().is_recovering = false;
        Ok(())
    }

    /// The cluster id, as far as this log shows it.
    pub fn known_cluster_id(&self) -> &KnownClusterId {
        &self.known_cluster_id
    }

    /// Waits until the cluster id is known, and saves it.
    pub async fn save_cluster_id(self) {
        let Some(cluster) = self.known_cluster_id.wait().await else { return };
        if let Err(error) = self.send_job(LogJob::SaveClusterId(cluster)).await {
            tracing::warn!(%error, %cluster, "cluster id not saved: the log has stopped");
        }
    }

    /// The incarnations of this member and its peers.
    pub fn incarnations(&self) -> &Incarnations {
        &self.incarnations
    }

    /// Saves each change of the incarnations, until the log stops.
    pub async fn save_incarnations(self) {
        while let Some(table) = self.incarnations.wait_for_change().await {
            #[cfg(any(test, feature = "simulation"))]
            if is_injected(Bug::IncarnationNotSaved) {
                self.incarnations.set_durable(table);
                continue;
            }

            let (saved, result) = oneshot::channel();
            let job = LogJob::SaveIncarnations { table: table.clone(), saved };
            // The log thread reports its own faults.
            if self.send_job(job).await.is_err() || !matches!(result.await, Ok(Ok(()))) {
                return;
            }
            self.incarnations.set_durable(table);
        }
    }

    /// Searches the entries after `applied` for the cluster id, including those that are no longer
    /// in memory.
    pub async fn find_cluster_id(&self, applied: Option<LogId>) -> Result<(), io::Error> {
        let start = self.cache.entries.lock().start();
        let mut next = applied.map_or(start, |applied| applied.index() + 1);
        while self.known_cluster_id.may_be_assigned_at(next) {
            let entries = self.read(next..u64::MAX, limits::APPEND_BYTES_MAX).await?;
            let Some(last) = entries.last() else { return Ok(()) };
            next = last.log_id.index() + 1;
            self.known_cluster_id.search(&entries);
        }
        Ok(())
    }

    /// Numbers an append, and takes the metadata that is written with it.
    fn begin_append(&self, entries: &[Entry]) -> AppendMetadata {
        let mut metadata = self.metadata.lock();

        if let Some(membership) =
            entries.iter().rfind(|entry| matches!(entry.payload, Payload::Membership(_)))
        {
            metadata.last_membership_index = metadata.last_membership_index.max(membership.log_id.index());
        }

        metadata.last_ticket += 1;
        AppendMetadata {
            ticket: metadata.last_ticket,
            committed: metadata.committed,
            won_vote: metadata.won_vote.take(),
        }
    }

    fn stop_job(&self) -> LogJob {
        LogJob::Stop { committed: self.committed() }
    }

    async fn send_job(&self, job: LogJob) -> Result<(), io::Error> {
        self.jobs.send(job).await.map_err(|_| io::Error::other("the log thread has stopped"))
    }

    /// Reads the entries in `range` from the disk and the cache. With a limit of `bytes_max`, it
    /// may return only the first of them.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, io::Error> {
        let (on_disk, in_memory) = self.cache.entries.lock().read(range, bytes_max);
        if on_disk.is_empty() {
            return Ok(in_memory);
        }

        // The disk may be slow, and this thread runs the elections.
        let reader = self.disk.clone();
        let missing = on_disk.clone();
        let mut entries = match runtime::blocking(move || reader.read(missing, bytes_max)).await {
            Ok(entries) => entries,
            // The entries were purged before the read. The reader is too far behind and gets
            // nothing.
            Err(_) if self.cache.entries.lock().start() > on_disk.start => return Ok(Vec::new()),
            Err(fault) => return Err(fault.into()),
        };

        // Entries in memory follow only if all before them were read from disk.
        if on_disk.end - on_disk.start == entries.len() as u64 && bytes_max == usize::MAX {
            entries.extend(in_memory);
        }
        Ok(entries)
    }
}
