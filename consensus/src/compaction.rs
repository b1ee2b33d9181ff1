//! Decides when old log entries are deleted, which openraft calls a *purge*.
//!
//! An entry may be purged once its changes are durable in the state on disk. There are two limits:
//!
//! * **Cost of a replay.** The last entries are kept for members that were down for a short time:
//!   at most `retention.keep`, and only as many as are quicker to apply than a snapshot. A member
//!   that has missed more receives the snapshot. openraft could count the entries itself, but it
//!   would also purge those that a member needs after the snapshot that it is receiving. Such a
//!   member has a *hold* on the log (`peer/log_holds.rs`).
//! * **Size.** Entries may have any size, and openraft keeps every entry that it is still sending
//!   to a slow member. So when the log exceeds its size limit, the state is flushed at once and the
//!   log is purged until half of the limit is left. Replication to members that still need purged
//!   entries is cut off; openraft then sends them a snapshot. The limit is lower while a disk is
//!   low on space.
//!
//! This task deletes no files itself. It asks openraft to purge, and openraft calls
//! `LogStore::purge` (`log/store/raft_storage.rs`). The log thread then records the purge, and
//! `JournalWriter::free` (`log/journal/writer.rs`) recycles or deletes the unused segment files.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::WaitError;
use proto::limits::{DISK_CHECK_INTERVAL, REPLAY_BYTES_MIN};
use runtime::LogRetention;
use storage::log::LogStore;
use storage::raft::types::{LogId, TypeConfig};
use storage::state::durable::DurablePosition;
use tokio::time::sleep;
use tracing::warn;

use crate::node::RaftNode;
use crate::peer::Peers;

/// Upper limit for [`LogCompaction::purge_threshold`], however rarely the state is flushed.
const PURGE_THRESHOLD_MAX: u64 = 10_000;

/// Pause after a flush of the state, in which the followers receive the entries that it covers. A
/// log that exceeds its size limit does not wait for this.
const FLUSH_PAUSE: Duration = Duration::from_millis(200);

/// Pause after each purge by size: openraft reports it shortly before the log is smaller.
const PURGE_PAUSE: Duration = Duration::from_millis(50);

/// How long to wait for the flush of the state, and for openraft's purge, before the size is
/// checked again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The task that compacts the log.
pub(crate) struct LogCompaction {
    pub(crate) node: Arc<RaftNode>,
    /// The position up to which the state on disk is durable.
    pub(crate) durable: DurablePosition,
    pub(crate) log: LogStore,
    pub(crate) peers: Peers,
    pub(crate) retention: LogRetention,
}

impl LogCompaction {
    /// Runs until Raft stops.
    pub(crate) async fn run(self) {
        let Err(Stopped) = self.enforce_limits().await;
    }

    async fn enforce_limits(&self) -> Result<Infallible, Stopped> {
        let metronome = self.peers.election().metronome();
        // What openraft calls building a snapshot is a flush of the state.
        let mut flushes = self.node.raft.watch_snapshot_progress();
        let mut requested_end = 0;
        let mut snapshot_bytes = self.snapshot_bytes();

        loop {
            self.limit_size().await?;
            requested_end = self.limit_entries(requested_end, snapshot_bytes).await?;

            let flushed = async {
                let changed = flushes.changed().await;
                sleep(FLUSH_PAUSE).await;
                changed
            };
            tokio::select! {
                biased;
                () = self.log.wait_for_growth() => {}
                changed = flushed => changed.map_err(|_| Stopped)?,
                // A low disk lowers the limit, and the end of a transfer releases entries.
                () = metronome.next_beat(DISK_CHECK_INTERVAL) => {
                    // Only here, so that no rate of writes causes more flushes than beats.
                    snapshot_bytes = self.snapshot_bytes();
                    if self.purge_target_by_cost(snapshot_bytes) > self.purgeable() {
                        self.node.raft.trigger().snapshot().await?;
                    }
                }
            }
        }
    }

    /// The position up to which the log must be purged because a snapshot of this size would be
    /// quicker than a replay.
    fn purge_target_by_cost(&self, snapshot_bytes: u64) -> Option<LogId> {
        self.log.purge_target_by_cost(snapshot_bytes).min(self.log.purge_target(REPLAY_BYTES_MIN))
    }

    fn snapshot_bytes(&self) -> u64 {
        self.node.replica.read(Machine::stats).total_bytes()
    }

    /// Purges all entries but the newest ones, as soon as there are enough of them.
    ///
    /// `requested_end` is the index of the first entry that the previous request has kept. Returns
    /// its new value.
    async fn limit_entries(&self, requested_end: u64, snapshot_bytes: u64) -> Result<u64, Stopped> {
        let (durable, purged) = {
            // Read in place: the metrics change all the time, and copying them is expensive.
            let metrics = self.node.raft.metrics();
            let current = metrics.borrow_watched();
            (self.durable.purgeable(&current), current.purged)
        };

        // A member that receives a snapshot up to index `held` needs the entries after it, and also
        // the id of the entry at `held`, to check that they follow its snapshot.
        let held = self.peers.holds().lowest_index().unwrap_or(u64::MAX);
        let by_count = next_index(durable).saturating_sub(self.retention.keep);
        let by_cost = next_index(self.purge_target_by_cost(snapshot_bytes).min(durable));
        let end = by_count.max(by_cost).min(held);

        // A purge by cost frees half of the log, however few entries that is.
        let threshold = if by_cost > by_count { 1 } else { self.purge_threshold() };
        if end < next_index(purged).max(requested_end) + threshold {
            return Ok(requested_end);
        }

        // Raft purges at once, or when it no longer needs these entries for replication.
        self.node.raft.trigger().purge_log(end - 1).await?;
        Ok(end)
    }

    /// Smallest number of entries to purge at a time, because each purge costs an fsync.
    fn purge_threshold(&self) -> u64 {
        (self.retention.snapshot_every / 10).clamp(1, PURGE_THRESHOLD_MAX)
    }

    /// Purges the log until it is within its size limit.
    async fn limit_size(&self) -> Result<(), Stopped> {
        let mut has_timed_out = false;
        while let Some(upto) = self.log.purge_target(self.node.disk_space.log_bytes_max(&self.retention)) {
            has_timed_out = !self.purge_to(upto, has_timed_out).await?;
            sleep(PURGE_PAUSE).await;
        }
        Ok(())
    }

    /// Purges the log up to this entry. Returns whether that was done in time. `has_timed_out`
    /// means that the previous attempt was not.
    async fn purge_to(&self, upto: LogId, has_timed_out: bool) -> Result<bool, Stopped> {
        if !has_timed_out && self.peers.holds().lowest_index().is_some_and(|held| held < upto.index()) {
            warn!(
                bytes_max = self.node.disk_space.log_bytes_max(&self.retention),
                "the log limit forces a purge of entries that a member needs after its snapshot; \
                 it will receive another snapshot. If this repeats, raise corral.logMaxMiB"
            );
        }

        // Flush the state first, unless it is durable up to there.
        if self.purgeable() < Some(upto) {
            self.node.raft.trigger().snapshot().await?;
            if !self.wait_for(|current| self.durable.purgeable(current) >= Some(upto)).await? {
                return Ok(false);
            }
        }

        self.node.raft.trigger().purge_log(upto.index()).await?;
        let mut floor = upto.index() + 1;
        if has_timed_out {
            // openraft purges either up to a position of its own choice or not at all. That
            // position may be after `upto`, so cut off the members that need entries before it too.
            let kept_from = self.purgeable().map_or(0, |durable| durable.index());
            floor = floor.max(kept_from.saturating_sub(self.retention.keep));
        }

        // openraft keeps the entries that it is sending. So stop replication to the members that
        // need entries before `floor`, and allow it again after the wait.
        self.peers.stop_replication_below(floor);
        let purged = self.wait_for(|current| current.purged >= Some(upto)).await;
        self.peers.stop_replication_below(0);
        purged
    }

    /// The last entry that may be purged now.
    fn purgeable(&self) -> Option<LogId> {
        self.durable.purgeable(&self.node.raft.metrics().borrow_watched())
    }

    /// Waits for the condition. Returns false if it was not met in time.
    async fn wait_for(
        &self,
        condition: impl Fn(&RaftMetrics<TypeConfig>) -> bool + Send,
    ) -> Result<bool, Stopped> {
        match self.node.raft.wait(Some(RETRY_AFTER)).metrics(condition, "compact the log").await {
            Ok(_) => Ok(true),
            Err(WaitError::Timeout(..)) => Ok(false),
            Err(_) => Err(Stopped),
        }
    }
}

fn next_index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index() + 1)
}

/// Raft has stopped.
struct Stopped;

impl From<Fatal<TypeConfig>> for Stopped {
    fn from(_: Fatal<TypeConfig>) -> Self {
        Self
    }
}
