//! Simulates the disk of a log, with separate durable and cached content.
//!
//! A write first enters the *cache*, which stands for the page cache, and becomes durable with its
//! fsync. A crash keeps the durable content and a random prefix of the cached writes.
//!
//! After a crash, a write is there completely or not at all. That matches a real disk, where a
//! checksum detects a torn write, and nothing after it was durable.

mod faults;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::entry::RaftEntry;
use parking_lot::Mutex;
use prost::Message;
use proto::state;
use runtime::Fault;
use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::{SimRng, sleep_unless_zero};
use runtime::sim_process::SimProcess;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::disk::{Disk, EntryReader};
use super::keys;
use super::record;
use super::recovery;
use super::recovery::LogReader;
use super::store::LogStore;
use super::write_batch::{LogBatch, LogChange};
use super::writer::LogWriter;
use crate::raft::convert;
use crate::raft::types::{Entry, LogId};

/// Bytes of entries in memory: few, so that some reads go to the disk.
const MEMORY: usize = 2_000;

/// How often a hung write checks whether the disk works again.
const HANG_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How many of the newest writes stay in the cache of a disk that ignores fsyncs.
const LOSABLE_WRITES: usize = 8;

/// The content of a log, which survives restarts of its member. Clones share it.
#[derive(Clone)]
pub struct SimLogDisk(Arc<Mutex<LogDiskContent>>);

struct LogDiskContent {
    /// Milliseconds that a write takes.
    write_millis: Range<u64>,
    /// Whether all writes are blocked.
    hangs: bool,
    /// The disk reports writes as durable that are only cached.
    ignores_sync: bool,
    health: LogDiskHealth,
    /// The content that readers see.
    current: LogImage,
    /// The content that survives any crash.
    durable: LogImage,
    /// The writes that are not durable yet, oldest first.
    cached: Vec<LogBatch>,
}

/// Whether the disk works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogDiskHealth {
    Healthy,
    /// The next write fails.
    Failing,
    /// A write has failed, and all later ones fail too.
    Failed,
}

/// The content of a log at one moment: its metadata records by key, and its encoded entries by
/// index.
#[derive(Clone, Default)]
struct LogImage {
    metadata: BTreeMap<&'static [u8], Vec<u8>>,
    entries: BTreeMap<u64, Vec<u8>>,
}

impl SimLogDisk {
    /// Creates an empty disk.
    pub fn new(ignores_sync: bool) -> Self {
        let image = LogImage::empty();
        let durable = image.clone();
        let cached = Vec::new();
        let health = LogDiskHealth::Healthy;
        Self(Arc::new(Mutex::new(LogDiskContent {
            write_millis: 0..1,
            hangs: false,
            ignores_sync,
            health,
            current: image,
            durable,
            cached,
        })))
    }

    /// The term of the durable vote.
    pub fn term(&self) -> u64 {
        let vote = recovery::load(&self.0.lock().durable, MEMORY).ok().and_then(|contents| contents.vote);
        vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// Makes the next write fail, unless one has failed already.
    pub fn fail_next_write(&self) {
        let mut disk = self.0.lock();
        if disk.health == LogDiskHealth::Healthy {
            disk.health = LogDiskHealth::Failing;
        }
    }

    /// Whether a write has failed.
    pub fn has_failed(&self) -> bool {
        self.0.lock().health == LogDiskHealth::Failed
    }

    /// Repairs the disk.
    pub fn repair(&self) {
        self.0.lock().health = LogDiskHealth::Healthy;
    }

    /// Sets the milliseconds that a write takes.
    pub fn set_write_millis(&self, write_millis: Range<u64>) {
        self.0.lock().write_millis = write_millis;
    }

    /// Lets all writes wait until this is called with `false`.
    pub fn set_hangs(&self, hangs: bool) {
        self.0.lock().hangs = hangs;
    }

    /// Returns when a write that begins now is durable.
    fn sync(&self, rng: &SimRng) -> impl Future<Output = ()> + use<> {
        let disk = self.clone();
        let time = rng.millis(self.0.lock().write_millis.clone());
        let done_at = Instant::now() + time;
        async move {
            sleep_unless_zero(done_at.saturating_duration_since(Instant::now())).await;
            while disk.0.lock().hangs {
                sleep_unless_zero(HANG_POLL_INTERVAL).await;
            }
        }
    }

    /// Cuts the power. Any number of the cached changes survives, in order and without a gap.
    pub fn crash(&self, rng: &SimRng) {
        let mut disk = self.0.lock();
        let cached = std::mem::take(&mut disk.cached);
        let kept = usize::try_from(rng.in_range(0..cached.len() as u64 + 1)).unwrap_or(0);
        for changes in &cached[..kept] {
            disk.durable.apply(changes);
        }
        disk.current = disk.durable.clone();
    }

    /// The index of the first entry.
    pub fn first(&self) -> Option<u64> {
        self.0.lock().current.entries.keys().next().copied()
    }

    /// The last entry that survives a crash.
    pub fn last_durable(&self) -> Option<LogId> {
        let disk = self.0.lock();
        let (index, record) = disk.durable.entries.last_key_value()?;
        Some(record::decode(*index, record).ok()?.log_id())
    }

    /// Whether its member has not finished voter recovery.
    pub fn is_recovering(&self) -> bool {
        self.0.lock().durable.metadata.contains_key(keys::RECOVERY_KEY.as_slice())
    }

    /// Whether its member has stored an incarnation.
    pub fn has_incarnations(&self) -> bool {
        self.0.lock().durable.metadata.contains_key(keys::INCARNATIONS_KEY.as_slice())
    }

    /// Opens the log for one run of its member. The future writes the remaining jobs and closes the
    /// log.
    pub fn open(&self, process: &Arc<SimProcess>) -> Result<(LogStore, BoxFuture<'static, ()>), Fault> {
        let contents = {
            let mut disk = self.0.lock();
            if process.bug == Some(Bug::EmptyDiskVotes) {
                let LogDiskContent { current, durable, .. } = &mut *disk;
                for image in [current, durable] {
                    image.metadata.remove(keys::RECOVERY_KEY.as_slice());
                }
            }
            recovery::load(&disk.current, MEMORY)?
        };

        let (store, jobs) = LogStore::new(contents, Arc::new(self.clone()));
        let disk_writer = SimLogWriter { disk: self.clone(), process: process.clone() };
        let writer = LogWriter {
            disk: disk_writer,
            jobs,
            progress: store.cache(),
            syncs: store.view().syncs().clone(),
        };

        let (ended, end) = oneshot::channel::<()>();
        runtime::spawn(run(writer, process.rng.clone(), ended));

        let closing = store.clone();
        let close = Box::pin(async move {
            closing.stop().await;
            drop(closing);
            let _ = end.await;
        });
        Ok((store, close))
    }
}

/// Does the work of the log thread in simulated time.
async fn run(
    mut writer: LogWriter<SimLogWriter, Arc<super::store::SharedEntryCache>>,
    rng: SimRng,
    ended: oneshot::Sender<()>,
) {
    let disk = writer.disk.disk.clone();
    while let Some(first) = writer.jobs.recv().await {
        // The changes enter the cache first, so that they may survive a crash during the write.
        let pending = writer.collect(first);
        disk.0.lock().cached.push(pending.batch.clone());
        disk.sync(&rng).await;

        let stop = pending.stop;
        if let Err(fault) = writer.write(pending) {
            writer.jobs.close();
            while let Some(job) = writer.jobs.recv().await {
                job.fail(&fault);
            }
            break;
        }
        if stop {
            break;
        }
    }
    drop(ended);
}

/// Writes to the simulated disk.
struct SimLogWriter {
    disk: SimLogDisk,
    process: Arc<SimProcess>,
}

impl Disk for SimLogWriter {
    /// Ends the write whose changes are the last ones in the cache.
    fn write(&mut self, changes: LogBatch, sync: bool) -> Result<(), Fault> {
        let mut disk = self.disk.0.lock();
        let disk = &mut *disk;

        if disk.health != LogDiskHealth::Healthy {
            disk.health = LogDiskHealth::Failed;
            if self.process.bug == Some(Bug::FailedWriteAcknowledged) {
                disk.cached.pop();
                return Ok(());
            }
            // Part of the write may be on disk nevertheless.
            return Err(Fault::disk("write the log", "the simulated disk is broken"));
        }

        disk.current.report_entries(self.process.member, &changes, &self.process.checker);
        disk.current.apply(&changes);

        // The fsync makes the cache durable.
        let is_vote = |change: &LogChange| match change {
            LogChange::Put { key, .. } => *key == keys::VOTE_KEY.as_slice(),
            _ => false,
        };
        let skips_sync =
            self.process.bug == Some(Bug::VoteNotFlushed) && changes.changes().iter().all(is_vote);
        let unsynced = if disk.ignores_sync { LOSABLE_WRITES } else { 0 };
        if sync && !skips_sync && disk.cached.len() > unsynced {
            let durable = disk.cached.len() - unsynced;
            for changes in disk.cached.drain(..durable) {
                if self.process.bug == Some(Bug::TruncationNotFlushed) {
                    disk.durable.apply_without_truncations(&changes);
                } else {
                    disk.durable.apply(&changes);
                }
            }
        }

        Ok(())
    }

    fn free(&mut self) -> Result<(), Fault> {
        Ok(())
    }
}

impl EntryReader for SimLogDisk {
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Fault> {
        let disk = self.0.lock();
        if disk.health == LogDiskHealth::Failed {
            return Err(Fault::disk("read the log", "the simulated disk is broken"));
        }
        recovery::read_range(&disk.current, range, bytes_max)
    }
}

impl LogImage {
    fn empty() -> Self {
        let metadata = BTreeMap::from([(keys::RECOVERY_KEY.as_slice(), Vec::new())]);
        Self { metadata, entries: BTreeMap::new() }
    }

    fn apply(&mut self, changes: &LogBatch) {
        changes.changes().iter().for_each(|change| self.apply_change(change));
    }

    /// Applies the changes, but ignores truncations.
    fn apply_without_truncations(&mut self, changes: &LogBatch) {
        let truncates = |change: &&LogChange| matches!(change, LogChange::Truncate { .. });
        changes
            .changes()
            .iter()
            .filter(|change| !truncates(change))
            .for_each(|change| self.apply_change(change));
    }

    fn apply_change(&mut self, change: &LogChange) {
        match change {
            LogChange::Put { key, value } => {
                self.metadata.insert(key, value.clone());
            }
            LogChange::Delete { key } => {
                self.metadata.remove(key);
            }
            LogChange::Entry { index, record } => {
                self.entries.insert(*index, record.parts().concat());
            }
            LogChange::Truncate { from } => drop(self.entries.split_off(from)),
            LogChange::Purge { end } => self.entries = self.entries.split_off(end),
        }
    }

    fn purged(&self) -> Option<LogId> {
        let position = self.metadata.get(keys::PURGED_KEY.as_slice())?;
        Some(convert::decode_log_id(
            state::Position::decode(position.as_slice()).expect("the record is valid"),
        ))
    }

    /// Reports the entries that are about to be written to the checker.
    fn report_entries(&self, member: u64, changes: &LogBatch, checker: &InvariantChecker) {
        let mut written = BTreeMap::new();
        for change in changes.changes() {
            let LogChange::Entry { index, record } = change else { continue };
            let record = &record.parts().concat();
            let entry = record::decode(*index, record).expect("the record is valid");
            let term = **entry.log_id.committed_leader_id();

            // Find the term of the previous entry: in this batch, on disk, or at the purge point.
            let previous = index.checked_sub(1).and_then(|previous_index| {
                let on_disk = || {
                    self.entries
                        .get(&previous_index)
                        .and_then(|record| record::decode(previous_index, record).ok())
                };
                let purged = || self.purged().filter(|purged| purged.index() == previous_index);
                let in_batch = written.get(&previous_index).copied();
                in_batch.or_else(|| on_disk().map(|entry| entry.log_id())).or_else(purged)
            });
            let previous_term = previous.map(|log_id: LogId| **log_id.committed_leader_id());
            checker.check_entry(member, term, *index, previous_term, record);
            written.insert(*index, entry.log_id());
        }
    }
}

impl LogReader for LogImage {
    fn metadata(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(self.metadata.get(key).cloned())
    }

    fn entries(&self, from: u64) -> Box<dyn Iterator<Item = Result<Entry, Fault>> + '_> {
        Box::new(self.entries.range(from..).map(|(index, record)| record::decode(*index, record)))
    }
}
