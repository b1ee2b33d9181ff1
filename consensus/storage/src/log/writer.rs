//! Writes the log to disk on its own thread, with one fsync for all waiting jobs (group commit).
//!
//! The thread repeats these steps:
//!
//! 1. It takes the queued [`LogJob`]s, and collects their changes in one [`PendingWrite`].
//! 2. It writes them atomically, and notifies the callers that wait for them.
//! 3. It waits for the next job. If the log stays idle, it writes the commit index meanwhile.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use prost::Message;
use proto::{ClusterId, limits, log};
use runtime::Fault;
use runtime::work_clock::{RunningWork, WorkClock};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::error;

use super::disk::Disk;
use super::entry_cache::Ticket;
use super::keys;
use super::record;
use super::write_batch::LogBatch;
use crate::incarnations::IncarnationTable;
use crate::raft::convert;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// Changes of the log. They reach the disk in the order of the queue: a vote before the entries of
/// its term, a truncation before the entries that replace the old ones, entries before the commit
/// index that covers them.
pub(super) enum LogJob {
    /// Appends entries.
    ///
    /// `committed` is the commit index at the time of the append. It causes no write of its own: if
    /// the newest value is lost, the leader sends it again. The same holds for `won_vote`, a saved
    /// vote whose candidate has won since. When the entries are durable, the thread reports the
    /// `ticket` to the entry cache, and calls `flushed` for openraft.
    Append {
        entries: Vec<Entry>,
        won_vote: Option<Vote>,
        committed: Option<LogId>,
        ticket: Ticket,
        flushed: IOFlushed<TypeConfig>,
    },
    /// Saves a vote, and answers `saved` when it is durable.
    Vote {
        vote: Vote,
        saved: oneshot::Sender<Result<(), io::Error>>,
    },
    /// Saves the flags of voter recovery. See [`keys::RECOVERY_KEY`].
    SaveRecovery {
        flags: u8,
    },
    /// Deletes those flags.
    RecoveryFinished,
    SaveClusterId(ClusterId),
    /// Saves which server lines in `zoo.cfg` override the addresses in the log.
    SaveFileEdits(log::FileEdits),
    /// Saves the highest known incarnation of each member, and answers `saved` when it is durable.
    SaveIncarnations {
        table: IncarnationTable,
        saved: oneshot::Sender<Result<(), io::Error>>,
    },
    /// Removes the entries from this index on.
    Truncate {
        from: u64,
    },
    /// Removes the entries up to and including this one, and frees their space.
    Purge {
        upto: LogId,
    },
    /// Rewrites the log files that another program has deleted.
    RestoreDeletedFiles,
    /// Ends the thread. `committed` is written and fsynced.
    Stop {
        committed: Option<LogId>,
    },
}

/// Receives the progress of the log thread: the ticket of the last append that is on disk.
pub(super) trait WriteProgress: Send + 'static {
    fn saved(&self, ticket: Ticket);

    /// Reports the duration of a fsynced write and its number of entries.
    fn synced(&self, _took: Duration, _entries: usize) {}
}

/// Returns the commit index, and whether that is the end of the log.
pub(super) trait CommitIndex: Fn() -> (Option<LogId>, bool) + Send + 'static {}

impl<F: Fn() -> (Option<LogId>, bool) + Send + 'static> CommitIndex for F {}

/// Starts the log thread. It ends at a [`LogJob::Stop`], when the queue is closed, or at the first
/// error. It never retries, because the data on disk is undefined after a failed write or fsync.
pub(super) fn start<D: Disk>(
    disk: D,
    jobs: mpsc::Receiver<LogJob>,
    progress: impl WriteProgress,
    syncs: WorkClock,
    commit_index: impl CommitIndex,
) -> io::Result<JoinHandle<()>> {
    // A tokio channel can only be read with a timeout from inside a runtime.
    let timer = Builder::new_current_thread().enable_time().build()?;
    let writer = LogWriter { disk, jobs, progress, syncs };
    std::thread::Builder::new().name("log".to_owned()).spawn(move || writer.run(&timer, &commit_index))
}

/// The state of the log thread.
pub(super) struct LogWriter<D, S> {
    pub(super) disk: D,
    pub(super) jobs: mpsc::Receiver<LogJob>,
    pub(super) progress: S,
    /// Times each write, including its fsync.
    pub(super) syncs: WorkClock,
}

/// A caller that waits for a write.
enum Waiter {
    Entries(IOFlushed<TypeConfig>),
    Record(oneshot::Sender<Result<(), io::Error>>),
}

/// The jobs that are written together.
#[derive(Default)]
pub(super) struct PendingWrite {
    pub(super) batch: LogBatch,
    waiters: Vec<Waiter>,
    /// The number of jobs.
    jobs: usize,
    /// The size of their entries.
    bytes: usize,
    /// The number of their entries.
    entries: usize,
    /// The last append among them.
    appended: Option<Ticket>,
    /// Whether any job needs an fsync.
    sync: bool,
    /// Whether entries are purged, so that their space can be freed afterwards.
    purged: bool,
    /// Whether deleted files must be rewritten first.
    restores_files: bool,
    /// Whether the thread ends after this write.
    pub(super) stop: bool,
    /// Counts the write as running until it is dropped.
    running: Option<RunningWork>,
}

impl PendingWrite {
    fn set_vote(&mut self, vote: &Vote) {
        self.batch.put(&keys::VOTE_KEY, convert::encode_vote(vote).encode_to_vec());
    }

    fn set_committed(&mut self, committed: Option<LogId>) {
        if let Some(committed) = committed {
            self.batch.put(&keys::COMMITTED_KEY, convert::encode_log_id(&committed).encode_to_vec());
        }
    }
}

impl<D: Disk, S: WriteProgress> LogWriter<D, S> {
    fn run(mut self, timer: &Runtime, commit_index: &impl CommitIndex) {
        if let Err(fault) = self.write_until_stopped(timer, commit_index) {
            error!(%fault, "the log cannot be written: stopping this member");
            self.fail_remaining(&fault);
        }
    }

    fn write_until_stopped(&mut self, timer: &Runtime, commit_index: &impl CommitIndex) -> Result<(), Fault> {
        let mut next = self.jobs.blocking_recv();
        while let Some(first) = next {
            let pending = self.collect(first);
            let stop = pending.stop;
            self.write(pending)?;
            if stop {
                break;
            }
            next = self.next_job(timer, commit_index)?;
        }
        Ok(())
    }

    /// Waits for the next job after a write. If none arrives for a while, writes the commit index.
    /// That extra write makes damage to the previous one detectable, and lets a copy of the disk
    /// show that its entries were acknowledged.
    fn next_job(
        &mut self,
        timer: &Runtime,
        commit_index: &impl CommitIndex,
    ) -> Result<Option<LogJob>, Fault> {
        let mut has_written = false;
        let mut written_index = None;
        loop {
            // The delay grows with the fsync time, so that on a slow disk the next job rarely has
            // to wait for the extra write.
            let delay = limits::LOG_IDLE_FRAME_DELAY + 4 * self.syncs.duration();
            if let Ok(job) = timer.block_on(async { timeout(delay, self.jobs.recv()).await }) {
                return Ok(job);
            }

            // The log is idle.
            let (committed, is_all_committed) = commit_index();
            // A job that has just arrived may bring the entries that this index covers.
            if let Ok(job) = self.jobs.try_recv() {
                return Ok(Some(job));
            }
            if !has_written || written_index != committed {
                has_written = true;
                written_index = committed;
                let mut pending =
                    PendingWrite { running: Some(self.syncs.begin()), ..PendingWrite::default() };
                pending.set_committed(committed);
                self.disk.write(pending.batch, true)?;
            }

            // The commit index cannot rise any further without new entries.
            if is_all_committed {
                return Ok(self.jobs.blocking_recv());
            }
        }
    }

    /// Collects `first` and the jobs queued behind it, up to the limits of one write.
    pub(super) fn collect(&mut self, first: LogJob) -> PendingWrite {
        let mut pending = PendingWrite { running: Some(self.syncs.begin()), ..PendingWrite::default() };
        let mut next = Some(first);
        while let Some(job) = next {
            Self::add(job, &mut pending);
            let full = pending.jobs >= limits::LOG_JOBS_PER_SYNC_MAX
                || pending.bytes >= limits::LOG_BYTES_PER_SYNC_MAX;
            next = if full || pending.stop { None } else { self.jobs.try_recv().ok() };
        }
        pending
    }

    fn add(job: LogJob, pending: &mut PendingWrite) {
        pending.jobs += 1;
        match job {
            LogJob::Append { entries, won_vote, committed, ticket, flushed } => {
                if let Some(vote) = &won_vote {
                    pending.set_vote(vote);
                }
                pending.appended = Some(ticket);
                pending.set_committed(committed);
                pending.batch.put_entries(&entries);
                pending.entries += entries.len();
                pending.bytes += entries.iter().map(record::size).sum::<usize>();
                pending.waiters.push(Waiter::Entries(flushed));
                pending.sync = true;
            }
            LogJob::Vote { vote, saved } => {
                pending.set_vote(&vote);
                pending.waiters.push(Waiter::Record(saved));
                pending.sync = true;
            }
            // Needs no fsync: every acknowledgement that depends on it is fsynced after it.
            LogJob::SaveRecovery { flags } => pending.batch.put(&keys::RECOVERY_KEY, [flags]),
            // Needs no fsync: the next start would find the same edits.
            LogJob::SaveFileEdits(edits) => pending.batch.put(&keys::FILE_EDITS_KEY, edits.encode_to_vec()),
            // Needs no fsync: if it is lost, the member only catches up again.
            LogJob::RecoveryFinished => pending.batch.delete(&keys::RECOVERY_KEY),
            // Written once in the life of a log. It is fsynced so that the log is refused if it
            // is ever paired with the state of another ensemble.
            LogJob::SaveClusterId(cluster) => {
                pending.batch.put(&keys::CLUSTER_KEY, cluster.get().to_be_bytes());
                pending.sync = true;
            }
            LogJob::SaveIncarnations { table, saved } => {
                let numbers = table.iter().flat_map(|(member, incarnation)| [member.get(), incarnation.0]);
                let value: Vec<u8> = numbers.flat_map(u64::to_be_bytes).collect();
                pending.batch.put(&keys::INCARNATIONS_KEY, value);
                pending.waiters.push(Waiter::Record(saved));
                pending.sync = true;
            }
            LogJob::Truncate { from } => pending.batch.truncate(from),
            LogJob::Purge { upto } => {
                pending.batch.put(&keys::PURGED_KEY, convert::encode_log_id(&upto).encode_to_vec());
                pending.batch.purge(upto.index() + 1);
                // Without a durable purge point, the next start would find a gap.
                pending.sync = true;
                pending.purged = true;
            }
            LogJob::RestoreDeletedFiles => pending.restores_files = true,
            LogJob::Stop { committed } => {
                pending.restores_files = true;
                pending.set_committed(committed);
                pending.sync = true;
                pending.stop = true;
            }
        }
    }

    /// Writes the jobs and notifies their callers.
    pub(super) fn write(&mut self, pending: PendingWrite) -> Result<(), Fault> {
        let PendingWrite { batch, waiters, appended, sync, purged, restores_files, entries, running, .. } =
            pending;
        let started = Instant::now();
        let restored = if restores_files { self.disk.restore_deleted_files() } else { Ok(()) };
        let result = restored.and_then(|()| self.disk.write(batch, sync));
        drop(running);

        if result.is_ok() {
            if entries > 0 {
                self.progress.synced(started.elapsed(), entries);
            }
            if let Some(ticket) = appended {
                self.progress.saved(ticket);
            }
        }
        for waiter in waiters {
            waiter.notify(result.as_ref().copied().map_err(|fault| io::Error::other(fault.to_string())));
        }
        result?;

        // The purge point is durable now, so the files before it can go.
        if purged {
            let _running = self.syncs.begin();
            self.disk.free()?;
        }
        Ok(())
    }

    /// Fails all later jobs.
    pub(super) fn fail_remaining(&mut self, fault: &Fault) {
        self.jobs.close();
        while let Some(job) = self.jobs.blocking_recv() {
            job.fail(fault);
        }
    }
}

impl LogJob {
    /// Returns the error to the caller, if it waits for a result.
    pub(super) fn fail(self, fault: &Fault) {
        let error = Err(io::Error::other(fault.to_string()));
        match self {
            Self::Append { flushed, .. } => flushed.io_completed(error),
            Self::Vote { saved, .. } | Self::SaveIncarnations { saved, .. } => {
                Waiter::Record(saved).notify(error);
            }
            Self::SaveRecovery { .. }
            | Self::RecoveryFinished
            | Self::SaveClusterId(_)
            | Self::SaveFileEdits(_)
            | Self::Truncate { .. }
            | Self::Purge { .. }
            | Self::RestoreDeletedFiles
            | Self::Stop { .. } => {}
        }
    }
}

impl Waiter {
    fn notify(self, result: Result<(), io::Error>) {
        match self {
            Self::Entries(flushed) => flushed.io_completed(result),
            // The caller may have stopped in the meantime.
            Self::Record(saved) => drop(saved.send(result)),
        }
    }
}

impl<T: WriteProgress> WriteProgress for Arc<T>
where
    T: Sync,
{
    fn saved(&self, ticket: Ticket) {
        self.as_ref().saved(ticket);
    }

    fn synced(&self, took: Duration, entries: usize) {
        self.as_ref().synced(took, entries);
    }
}
