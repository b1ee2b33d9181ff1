//! Applies committed entries to the replica, and builds and installs snapshots.
//!
//! [`Applier`] is openraft's state machine. For each run of committed entries, it:
//!
//! 1. decodes them into commands ([`DecodedEntries`]);
//! 2. applies the commands to the [`Replica`], which is the state in memory;
//! 3. tells openraft that they are applied;
//! 4. queues the changed records for the [`StateStore`], which writes them in the background.
//!
//! "Building a snapshot" only flushes the state on disk ([`SnapshotBuilder`]). Installing a
//! snapshot from the leader replaces both the state on disk and the replica.

use std::io;
use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt};
use machine::{Action, Command, FeatureLevel, Operation};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use proto::request::Write;
use proto::{MemberId, limits};
use runtime::Fault;
use runtime::clock;
use runtime::work_clock::WorkClock;
use runtime::{blocking, run_low_priority};
use storage::entry;
use storage::entry::DecodedBatch;
use storage::lineage::{Differences, Lineage};
use storage::log::LogStore;
use storage::raft::invariants;
use storage::raft::types::{Batch, Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use storage::replica::Replica;
use storage::snapshot::{Snapshot, SnapshotHandle, SnapshotReceiver};
use storage::state::digest::MarkerDigests;
use storage::state::durable::DurablePosition;
use storage::state::{AppliedPosition, ReceivedSnapshot, StateStore};

use crate::Measurement;

/// openraft, with this crate's state machine.
pub(crate) type Raft = openraft::Raft<TypeConfig, Applier>;

/// Applies committed entries to the replica and queues the changes for the state store. It waits
/// for the disk only when the store's queue is full.
pub(crate) struct Applier {
    /// For reading large entries again, because openraft passes them without their transactions.
    log: LogStore,
    replica: Arc<Replica>,
    store: StateStore,
    /// The last applied entry, and the membership at that entry.
    progress: AppliedPosition,
    /// The position up to which the state on disk would survive a crash.
    durable: DurablePosition,
    /// Computes the digest of the state at each *digest marker*, an entry that asks for one.
    digests: MarkerDigests,
    /// The newest feature level that this build supports.
    newest_level: FeatureLevel,
    failure: ApplyFailure,
    lock: ApplyLock,
    /// Times the waits for the state store, so that a stalled apply can be detected.
    store_waits: WorkClock,
    /// The evidence by which members detect diverged logs. See [`storage::lineage`].
    lineage: Lineage,
    /// Told which members had a different digest at the last comparison.
    differences: Differences,
    /// Receives the last entry that the replica shows.
    on_applied: Box<dyn Fn(Option<LogId>) + Send + Sync>,
    /// Off only for openraft's test suite, which applies entries with gaps.
    checks_order: bool,
}

/// Why the state machine has stopped. openraft may report only that its worker is gone.
pub(crate) type ApplyFailure = Arc<OnceLock<String>>;

/// Held during each apply and each installation of a snapshot. Any other holder thus pauses apply,
/// and knows that all of the replica's changes have been passed to the state store.
pub(crate) type ApplyLock = Arc<tokio::sync::Mutex<()>>;

impl Applier {
    /// Continues after `progress`, the log position of both the replica and the state on disk.
    pub(crate) fn new(
        log: LogStore,
        replica: Arc<Replica>,
        store: StateStore,
        progress: AppliedPosition,
        digests: MarkerDigests,
        newest_level: FeatureLevel,
    ) -> Self {
        let durable = DurablePosition::new(progress.applied);
        Self {
            log,
            replica,
            store,
            progress,
            durable,
            digests,
            newest_level,
            failure: ApplyFailure::default(),
            lock: ApplyLock::default(),
            store_waits: WorkClock::default(),
            lineage: Lineage::default(),
            differences: Differences::default(),
            on_applied: Box::new(|_| {}),
            checks_order: true,
        }
    }

    /// Keeps `lineage` and `differences` up to date with the state, from now on.
    pub(crate) fn reporting_to(self, lineage: Lineage, differences: Differences) -> Self {
        lineage.set_applied(self.progress.applied, &self.progress.lineage);
        differences.set_digests(&self.progress.differing);
        Self { lineage, differences, ..self }
    }

    /// Tells `on_applied` the last entry that the replica shows, now and after each change.
    pub(crate) fn notifying(self, on_applied: impl Fn(Option<LogId>) + Send + Sync + 'static) -> Self {
        on_applied(self.progress.applied);
        Self { on_applied: Box::new(on_applied), ..self }
    }

    /// Moves the applied position to `progress`, and publishes it.
    fn advance(&mut self, progress: AppliedPosition) {
        self.lineage.set_applied(progress.applied, &progress.lineage);
        if progress.differing != self.progress.differing {
            self.differences.set_digests(&progress.differing);
        }
        self.progress = progress;
    }

    /// Records in `store_waits` how long apply has been waiting for the state store.
    pub(crate) fn with_store_waits(self, store_waits: WorkClock) -> Self {
        Self { store_waits, ..self }
    }

    /// A cell that is set to the first error of an apply or of the installation of a snapshot.
    pub(crate) fn failure(&self) -> ApplyFailure {
        self.failure.clone()
    }

    /// The lock that pauses this applier.
    pub(crate) fn lock(&self) -> ApplyLock {
        self.lock.clone()
    }

    fn record_failure(&self, error: &io::Error) {
        self.failure.get_or_init(|| error.to_string());
    }

    /// The log position up to which the state on disk is durable.
    pub(crate) fn durable(&self) -> &DurablePosition {
        &self.durable
    }

    /// Applies the entries in groups, whose size [`DecodedEntries::must_be_applied`] limits.
    async fn apply_entries(
        &mut self,
        mut entries: impl Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
    ) -> io::Result<()> {
        let mut decoded = DecodedEntries::default();
        let mut previous = self.progress.applied;
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let entry = self.log.complete(entry).await?;
            if self.checks_order {
                invariants::check_follows(previous.replace(entry.log_id), entry.log_id)?;
            }

            decoded.add(&self.progress, entry, responder)?;

            // Stop before an entry that raises the feature level beyond what this build supports.
            if let Some(Action::RaiseFeatureLevel { to }) = decoded.commands.last().map(|last| &last.action)
                && *to > self.newest_level
            {
                return Err(entry::too_new(to.number()).into());
            }

            if decoded.must_be_applied() {
                self.apply_decoded(&mut decoded).await?;
            }
        }

        // If there is a single write, yield first, so that the leader's replication tasks send the
        // commit index before its client is answered. Otherwise the client's next read at another
        // member would often miss that write.
        if decoded.responders.len() == 1 && decoded.commands.len() == 1 {
            tokio::task::yield_now().await;
        }
        Ok(self.apply_decoded(&mut decoded).await?)
    }

    /// Installs a snapshot: first on disk, and then in the replica.
    async fn replace_state(&mut self, data: SnapshotHandle) -> io::Result<()> {
        invariants::check_keeps(self.progress.applied, data.meta().last_log_id)?;

        let _lock = self.lock().lock_owned().await;
        let started = Instant::now();
        let received = match data.take_received_snapshot() {
            Some(received) => received,
            None => copy_own_snapshot(&self.store, &data).await?,
        };

        let replica = self.replica.clone();
        let (machine, progress) = blocking(move || {
            // Free the old history of changes first, because that of the snapshot needs the memory.
            replica.discard_history();
            received.install()
        })
        .await?;

        self.store.wait_until_written(progress.applied).await?;
        self.durable.advance(progress.applied);
        self.digests.snapshot_installed(progress.applied.map_or(0, |applied| applied.index()));
        self.advance(progress);
        tracing::info!(last_zxid = %machine.last_zxid(), "the state was replaced by a snapshot");

        // Notifying the listeners and dropping the old state may take a long time.
        let replica = self.replica.clone();
        blocking(move || {
            replica.replace(machine);
            Ok(())
        })
        .await?;

        (self.on_applied)(self.progress.applied);
        self.replica.measured(Measurement::SnapshotInstalled(started.elapsed()));
        Ok(())
    }

    /// Applies the decoded entries, answers openraft and queues the changes for the store.
    async fn apply_decoded(&mut self, decoded: &mut DecodedEntries) -> Result<(), Fault> {
        let DecodedEntries { commands, responders, progress, digest_marker, .. } = std::mem::take(decoded);
        let Some(progress) = progress else { return Ok(()) };

        let _lock = self.lock().lock_owned().await;
        let mut changes = Vec::new();
        // The store receives only whole entries, so it gets the changes of all chunks together.
        for chunk in commands.chunks(limits::APPLY_TRANSACTIONS_PER_LOCK_MAX) {
            self.replica.apply(chunk, &mut changes);
        }

        // Measure the delay since the leader's timestamp. A clock reset has no real timestamp.
        if let Some(last) = commands.last().filter(|last| !entry::is_clock_reset(last)) {
            let delay = u64::try_from(clock::wall() - last.time).unwrap_or(0);
            self.replica.measured(Measurement::Propagated(Duration::from_millis(delay)));
        }

        (self.on_applied)(progress.applied);
        if let Some(last) = progress.applied {
            self.log.applied(last, commands.iter().map(count_operations).sum());
        }
        self.advance(progress);
        for responder in responders {
            responder.send(());
        }

        let _waiting = self.store_waits.begin();
        self.store.write(changes, self.progress.clone()).await?;
        if let Some(marker) = digest_marker
            && let Some(applied) = self.progress.applied
        {
            self.digests.marker_applied(marker, applied.index(), &self.store).await?;
        }
        Ok(())
    }
}

/// Each operation of a multi, and each change of a watch update, costs about as much as a write.
fn count_operations(command: &Command) -> u64 {
    match &command.action {
        Action::Write { operation: Operation { write: Some(Write::Multi(writes)), .. }, .. } => {
            writes.len() as u64
        }
        Action::UpdateWatches { changes, .. } => changes.len() as u64 + 1,
        _ => 1,
    }
}

/// Entries that are decoded and not yet applied.
#[derive(Default)]
struct DecodedEntries {
    commands: Vec<Command>,
    /// Their encoded size. A decoded multi is several times larger.
    bytes: usize,
    /// The callbacks that tell openraft that an entry is applied.
    responders: Vec<ApplyResponder<TypeConfig>>,
    /// The log position after these entries; `None` if there are none.
    progress: Option<AppliedPosition>,
    /// The digest marker of the last entry, if it has one. The digest is taken right after that
    /// entry, so nothing that follows it is applied together with it.
    digest_marker: Option<NonZeroU64>,
}

impl DecodedEntries {
    /// Whether no further entry may join these.
    fn must_be_applied(&self) -> bool {
        self.digest_marker.is_some()
            || self.commands.len() >= limits::APPLY_TRANSACTIONS_PER_LOCK_MAX
            || self.bytes >= limits::BATCH_BYTES_MAX
    }

    /// Decodes the next entry. `before` is the position of the state, without any of these entries.
    fn add(
        &mut self,
        before: &AppliedPosition,
        entry: Entry,
        responder: Option<ApplyResponder<TypeConfig>>,
    ) -> Result<(), Fault> {
        let progress = self.progress.get_or_insert_with(|| before.clone());
        let log_id = entry.log_id();
        let previous = progress.applied.replace(log_id);
        progress.lineage.advance(previous, &entry);

        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(Batch(bytes)) => {
                let DecodedBatch { mut commands, digest_marker, comparison } = entry::decode_batch(&bytes)?;
                if self.commands.is_empty() {
                    self.commands = commands;
                } else {
                    self.commands.append(&mut commands);
                }
                self.bytes += bytes.len();
                self.digest_marker = digest_marker;
                if let Some(comparison) = comparison {
                    progress.differing = comparison.differing.into_iter().map(MemberId::new).collect();
                }
            }
            EntryPayload::Membership(membership) => {
                progress.membership = StoredMembership::new(Some(log_id), membership);
            }
        }

        self.responders.extend(responder);
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.progress.applied, self.progress.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        self.apply_entries(entries).await.inspect_err(|error| self.record_failure(error))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            store: self.store.clone(),
            durable: self.durable.clone(),
            applied: self.progress.applied,
            zxid: self.replica.read(machine::Machine::last_zxid),
            replica: self.replica.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMeta,
        data: SnapshotHandle,
    ) -> Result<(), io::Error> {
        self.replace_state(data).await.inspect_err(|error| self.record_failure(error))
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        // A state without a log position cannot serve as a snapshot.
        if self.progress.applied.is_none() {
            return Ok(None);
        }

        // openraft calls this between two applies, so it must not wait until the view is open.
        let meta = self.progress.meta();
        let snapshot = SnapshotHandle::pending(meta.clone(), self.store.view_after_queued().await?);
        Ok(Some(Snapshot { meta, snapshot }))
    }
}

/// Makes the state on disk durable up to a log position, so that the log before it can be purged.
pub(crate) struct SnapshotBuilder {
    store: StateStore,
    durable: DurablePosition,
    /// The last applied entry at the time of the request. The flush covers at least this one.
    applied: Option<LogId>,
    /// The last zxid at that time, for the measurement.
    zxid: proto::Zxid,
    replica: Arc<Replica>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let started = Instant::now();
        self.store.wait_until_written(self.applied).await?;

        // First the read view, then the flush: everything in the view is then durable, and the log
        // before it can go.
        let handle = SnapshotHandle::open(&self.store).await?;
        handle.flush().await?;
        self.durable.advance(handle.meta().last_log_id);

        self.replica.measured(Measurement::StateFlushed { took: started.elapsed(), zxid: self.zxid });
        Ok(Snapshot { meta: handle.meta().clone(), snapshot: handle })
    }
}

/// Copies a snapshot that this member itself has produced, as if it had been received from a peer.
async fn copy_own_snapshot(
    store: &StateStore,
    data: &SnapshotHandle,
) -> Result<Box<dyn ReceivedSnapshot>, Fault> {
    let mut chunks = data.chunks().await?;
    let store = store.clone();
    let meta = data.meta().clone();

    let handle = run_low_priority(move || {
        let mut checksum = storage::snapshot::Checksum::default();
        let mut receiver = SnapshotReceiver::new(&store, meta)?;
        while let Some(chunk) = chunks.blocking_recv() {
            let chunk = chunk?;
            checksum.add(&chunk);
            receiver.push(chunk)?;
        }
        let (bytes, crc) = checksum.get();
        receiver.finish(bytes, crc)
    })
    .await?;

    handle.take_received_snapshot().ok_or_else(|| Fault::Other("a snapshot was installed twice".to_owned()))
}

#[cfg(test)]
mod tests;
