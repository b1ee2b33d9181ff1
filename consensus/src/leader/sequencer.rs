//! Packs waiting proposals into Raft entries, stamps them with the time and proposes them.
//!
//! 1. Each member sends its clients' proposals to the leader on one ordered stream, which pushes
//!    them into the queue of the [`Sequencer`].
//! 2. When the `Window` of entries in flight has room, the task packs the waiting proposals into
//!    one entry. It adds the time, and a flag if the memory or the disks are full.
//! 3. It appends the entry to Raft's log, in its own term or not at all.
//!
//! A stream is valid for one *generation*. The generation ends as soon as any proposal may be lost,
//! because Raft has rejected an entry or the term is over, and all streams end with it. The members
//! then open new streams and resend every proposal that they have not seen applied.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use machine::{EntryFlags, Machine};
use openraft::impls::OneshotResponder;
use proto::limits::{
    BATCH_HOLD_MAX, LARGE_TRANSACTION_BYTES, SEQUENCER_QUEUE_BYTES_MAX, SEQUENCER_QUEUE_MAX,
};
use runtime::clock;
use runtime::tasks::Tasks;
use runtime::watch_channel;
use storage::entry;
use storage::raft::types::Batch;
use storage::replica::{ApplyListener, Measurement, Replica};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::debug;

use crate::apply::Raft;
use crate::election::leadership::{LeaderTerm, Leadership, while_leading};
use crate::leader::disk_limit::DiskLimit;
use crate::leader::log_clock::LogClock;
use crate::leader::memory_limit::{Admitted, MemoryLimit};
use crate::leader::pending_transactions::PendingTransactions;
use crate::leader::window::{EntrySize, Window};
use crate::node::RaftNode;

/// Pause after a rejected entry. A new leader's entries are usually rejected because no quorum has
/// responded yet, which takes one round trip.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// How long [`Sequencer::propose_until`] waits for a proposal to be applied before it proposes
/// again.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// The Raft operations that the sequencer needs.
pub(crate) trait RaftLog: Send + Sync + 'static {
    /// Confirms with a quorum that this member leads. Without this, Raft may reject the first
    /// entries of a new leader.
    fn confirm_leadership(&self) -> impl Future<Output = Result<(), AppendError>> + Send;

    /// Appends an entry in `term` and in no other. Entries enter the log in the order of these
    /// calls. The returned future resolves when the entry is applied here, or when it may never be.
    fn append(
        &self,
        term: u64,
        batch: Bytes,
    ) -> impl Future<Output = BoxFuture<'static, Result<(), AppendError>>> + Send;

    /// Reads the state after the applied entries.
    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T;

    /// Reports how long the first transaction of the next entry has waited.
    fn batched(&self, _waited: Duration) {}
}

/// Why an entry may be missing from the log. The caller cannot know whether the entry was
/// committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct AppendError(pub(crate) String);

/// Queue of the proposals that wait to be packed into an entry.
#[derive(Clone, Debug)]
pub(crate) struct Sequencer {
    queue: mpsc::Sender<QueuedTransaction>,
    byte_permits: Arc<Semaphore>,
    /// The current generation; `None` while this member accepts no proposals.
    generation: watch_channel::Receiver<Option<u64>>,
}

/// Sends proposals to the sequencer during one generation.
#[derive(Clone, Debug)]
pub(crate) struct ProposalSender {
    generation: u64,
    queue: mpsc::Sender<QueuedTransaction>,
    /// One permit for each free byte of the queue. Only large transactions take permits.
    byte_permits: Arc<Semaphore>,
    current: watch_channel::Receiver<Option<u64>>,
}

/// The generation of a [`ProposalSender`] has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the sequencer's generation has ended")]
pub(crate) struct GenerationEnded;

#[derive(Debug)]
struct QueuedTransaction {
    generation: u64,
    transaction: Bytes,
    /// The permits of a large transaction.
    _permits: Option<OwnedSemaphorePermit>,
}

impl Sequencer {
    /// Starts the task that sequences proposals while this member leads. It stamps `flags` into
    /// each entry, and also marks the state as full while one of the limits is exceeded.
    pub(crate) fn start(
        tasks: &Tasks,
        log: impl RaftLog,
        leadership: watch_channel::Receiver<Leadership>,
        flags: EntryFlags,
        memory_limit: Arc<MemoryLimit>,
        disk_limit: Arc<DiskLimit>,
    ) -> Self {
        let (queue, receiver) = mpsc::channel(SEQUENCER_QUEUE_MAX);
        let (generation_sender, generation) = watch_channel::channel(None);
        let task = SequencerTask {
            log,
            generation_sender,
            queue: receiver,
            flags,
            memory_limit,
            disk_limit,
            generation: 0,
        };
        tasks.spawn("sequence", task.run(leadership));

        Self { queue, byte_permits: Arc::new(Semaphore::new(SEQUENCER_QUEUE_BYTES_MAX)), generation }
    }

    /// Returns a sender if this member leads and accepts proposals.
    pub(crate) fn try_sender(&self) -> Option<ProposalSender> {
        let generation = *self.generation.borrow();
        generation.map(|generation| self.sender_for(generation))
    }

    /// Waits until this member leads and accepts proposals, and returns a sender.
    ///
    /// # Errors
    /// [`GenerationEnded`] if the member stops.
    pub(crate) async fn sender(&self) -> Result<ProposalSender, GenerationEnded> {
        let mut current = self.generation.clone();
        // This generation may already be over. `push` reports that.
        let generation = *current.wait_for(Option::is_some).await.map_err(|_| GenerationEnded)?;
        generation.map(|generation| self.sender_for(generation)).ok_or(GenerationEnded)
    }

    /// Proposes a transaction repeatedly, whenever this member leads, until `is_applied` holds. The
    /// transaction may be applied several times.
    ///
    /// # Errors
    /// [`GenerationEnded`] if the member stops.
    pub(crate) async fn propose_until(
        &self,
        transaction: Bytes,
        replica: &Replica,
        is_applied: impl Fn(&Machine) -> bool,
    ) -> Result<(), GenerationEnded> {
        while !replica.read(&is_applied) {
            let sender = self.sender().await?;
            // Another member may have led in the meantime.
            if replica.read(&is_applied) {
                break;
            }

            if sender.push(transaction.clone()).await.is_ok() {
                // A queued transaction can still be lost.
                let _ = tokio::time::timeout(REPEAT_AFTER, replica.wait_for(&is_applied)).await;
            }
        }
        Ok(())
    }

    fn sender_for(&self, generation: u64) -> ProposalSender {
        ProposalSender {
            generation,
            queue: self.queue.clone(),
            byte_permits: self.byte_permits.clone(),
            current: self.generation.clone(),
        }
    }
}

impl ProposalSender {
    /// Queues a transaction after the earlier ones of this sender. Waits while the queue is full.
    ///
    /// # Errors
    /// [`GenerationEnded`] if the transaction will not be proposed. `Ok` means queued, not
    /// committed.
    pub(crate) async fn push(&self, transaction: Bytes) -> Result<(), GenerationEnded> {
        if *self.current.borrow() != Some(self.generation) {
            return Err(GenerationEnded);
        }

        let permits = self.reserve(transaction.len()).await?;
        let queued = QueuedTransaction { generation: self.generation, transaction, _permits: permits };
        self.queue.send(queued).await.map_err(|_| GenerationEnded)
    }

    /// Waits until the queue has room for a large transaction. A small one needs no permits.
    async fn reserve(&self, bytes: usize) -> Result<Option<OwnedSemaphorePermit>, GenerationEnded> {
        if bytes < LARGE_TRANSACTION_BYTES {
            return Ok(None);
        }

        // A transaction larger than the whole queue waits until the queue is empty.
        let bytes = u32::try_from(bytes.min(SEQUENCER_QUEUE_BYTES_MAX)).unwrap_or(u32::MAX);
        tokio::select! {
            biased;
            () = self.ended() => Err(GenerationEnded),
            permits = self.byte_permits.clone().acquire_many_owned(bytes) => {
                permits.map(Some).map_err(|_| GenerationEnded)
            }
        }
    }

    /// Returns when the generation has ended.
    pub(crate) async fn ended(&self) {
        let mut current = self.current.clone();
        // An error means that the sequencer has stopped, which ends every generation.
        drop(current.wait_for(|current| *current != Some(self.generation)).await);
    }
}

/// The task of a [`Sequencer`].
struct SequencerTask<L> {
    log: L,
    generation_sender: watch_channel::Sender<Option<u64>>,
    queue: mpsc::Receiver<QueuedTransaction>,
    flags: EntryFlags,
    memory_limit: Arc<MemoryLimit>,
    disk_limit: Arc<DiskLimit>,
    generation: u64,
}

/// The payload of the next entry.
struct PackedBatch<'a> {
    encoded: Bytes,
    size: EntrySize,
    /// Its claim on the memory reserve, which must be kept until the entry is applied.
    admitted: Option<Admitted<'a>>,
}

impl<L: RaftLog> SequencerTask<L> {
    async fn run(mut self, leadership: watch_channel::Receiver<Leadership>) {
        while_leading(leadership, async move |term| {
            if let Err(error) = self.run_generation(&term).await {
                debug!(
                    term = term.number, generation = self.generation, %error,
                    "proposal generation ended: the log rejected an entry"
                );
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        })
        .await;
    }

    /// Sequences proposals until the term ends. Returns an error if an entry was rejected.
    async fn run_generation(&mut self, term: &LeaderTerm) -> Result<(), AppendError> {
        self.log.confirm_leadership().await?;

        self.generation += 1;
        self.generation_sender.send_replace(Some(self.generation));
        let ended = self.propose_entries(term).await;
        self.generation_sender.send_replace(None);

        // Unblock the callers that wait for space in the queue, by dropping this generation's
        // items.
        while self.queue.try_recv().is_ok() {}
        ended
    }

    /// Proposes all entries that the window allows, waits for the next event, and repeats.
    async fn propose_entries(&mut self, term: &LeaderTerm) -> Result<(), AppendError> {
        // The entries in flight borrow the limit, so it cannot be borrowed from `self`.
        let memory_limit = self.memory_limit.clone();
        let mut in_flight = FuturesUnordered::new();
        let mut window = Window::default();
        let mut waiting = PendingTransactions::default();
        let mut term_ended = pin!(term.ended());
        // Fires when the newest entry has held the next one back for too long.
        let mut hold = pin!(tokio::time::sleep(BATCH_HOLD_MAX));

        loop {
            while window.has_room(memory_limit.entries_in_flight_max()) {
                self.drain_queue(&mut waiting);
                if !waiting.should_propose(window.transactions_to_await()) {
                    break;
                }

                let PackedBatch { encoded, size, admitted } = self.next_batch(&mut waiting, &memory_limit);
                let applied = self.log.append(term.number, encoded).await;

                window.add(size);
                in_flight.push(async move {
                    let _until_applied = admitted;
                    applied.await.map(|()| size)
                });
                hold.as_mut().reset(tokio::time::Instant::now() + BATCH_HOLD_MAX);
            }

            // Without room, transactions stay in the queue, which gives the senders backpressure.
            let has_room = window.has_room(memory_limit.entries_in_flight_max());
            tokio::select! {
                biased;
                () = &mut term_ended => return Ok(()),
                Some(applied) = in_flight.next() => window.remove(applied?),
                Some(item) = self.queue.recv(), if has_room => self.accept(item, &mut waiting),
                () = &mut hold, if window.may_become_slow() => window.mark_slow(),
            }
        }
    }

    /// Packs the oldest waiting transactions, with the time and the verdict of the two limits.
    fn next_batch<'a>(
        &self,
        waiting: &mut PendingTransactions,
        memory_limit: &'a MemoryLimit,
    ) -> PackedBatch<'a> {
        self.log.batched(waiting.since.map_or(Duration::ZERO, |since| since.elapsed()));

        let lacks_memory = memory_limit.is_full();
        let lacks_disk = self.disk_limit.is_full();

        // Some writes may exceed the memory limit by using its reserve, but none may exceed the
        // disk limit.
        let (count, admitted) = if lacks_memory && !lacks_disk {
            self.log.read(|machine| memory_limit.admit(machine, waiting.next_entry()))
        } else {
            (waiting.next_entry().len(), None)
        };
        let rejects_new_data = (lacks_memory || lacks_disk) && admitted.is_none();
        let flags = self.flags | EntryFlags::MEMORY_FULL.when(rejects_new_data);

        let transactions = waiting.take(count);
        let encoded = entry::encode_batch(clock::wall(), flags, transactions);
        let size = EntrySize { transactions: count, bytes: encoded.len() };
        PackedBatch { encoded, size, admitted }
    }

    /// Moves queued transactions into `waiting`, as many as one entry may carry.
    fn drain_queue(&mut self, waiting: &mut PendingTransactions) {
        while !waiting.fills_entry() {
            let Ok(item) = self.queue.try_recv() else { return };
            self.accept(item, waiting);
        }
    }

    fn accept(&self, item: QueuedTransaction, waiting: &mut PendingTransactions) {
        if item.generation == self.generation {
            waiting.push(item.transaction);
        }
    }
}

/// A Raft instance that corrects the replicated clock, and reports measurements of its entries.
pub(crate) struct MeteredRaft {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) clock: Arc<LogClock>,
    pub(crate) listener: Arc<dyn ApplyListener>,
}

impl RaftLog for MeteredRaft {
    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        self.node.replica.read(read)
    }

    fn batched(&self, waited: Duration) {
        self.listener.measured(Measurement::Batched(waited));
    }

    async fn confirm_leadership(&self) -> Result<(), AppendError> {
        match self.node.raft.get_read_linearizer(self.node.election.read_index_options()).await {
            Ok(_) => Ok(()),
            Err(error) => Err(AppendError(error.to_string())),
        }
    }

    async fn append(&self, term: u64, batch: Bytes) -> BoxFuture<'static, Result<(), AppendError>> {
        if let Some(correction) = self.clock.correction(clock::wall()) {
            // If Raft rejects the correction, it rejects the batch too.
            drop(append(&self.node.raft, term, correction).await);
        }

        self.listener.measured(Measurement::Proposed(batch.len()));
        let started_at = Instant::now();
        let listener = self.listener.clone();
        let applied = append(&self.node.raft, term, batch).await;
        Box::pin(async move {
            applied.await?;
            listener.measured(Measurement::Committed(started_at.elapsed()));
            Ok(())
        })
    }
}

/// Appends an entry in this term. The result is known when the entry is applied.
pub(super) async fn append(
    raft: &Raft,
    term: u64,
    batch: Bytes,
) -> BoxFuture<'static, Result<(), AppendError>> {
    let (responder, answer) = OneshotResponder::new_pair();
    let sent = raft.write(Batch(batch)).responder(responder).with_leader(term).await;
    Box::pin(async move {
        sent.map_err(|fatal| AppendError(fatal.to_string()))?;
        match answer.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(AppendError(error.to_string())),
            Err(_) => Err(AppendError("raft has stopped".to_owned())),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use machine::Machine;
    use parking_lot::Mutex;
    use proto::limits::{BATCH_BYTES_MAX, BATCH_TRANSACTIONS_MAX};
    use proto::{Attachment, MemberId, SessionId};
    use tokio::sync::oneshot;

    use super::*;

    type Answer = oneshot::Sender<Result<(), AppendError>>;

    /// Term, sessions named by the entry, flags, and the channel for its result.
    type AppendedEntry = (u64, Vec<i64>, EntryFlags, Option<Answer>);

    /// A log that completes entries when the test says so.
    #[derive(Clone, Default)]
    struct MockLog(Arc<Mutex<Vec<AppendedEntry>>>);

    impl RaftLog for MockLog {
        fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
            read(&Machine::new())
        }

        async fn confirm_leadership(&self) -> Result<(), AppendError> {
            Ok(())
        }

        async fn append(&self, term: u64, batch: Bytes) -> BoxFuture<'static, Result<(), AppendError>> {
            let (answer, receiver) = oneshot::channel();
            let commands = entry::decode(&batch).unwrap();
            let flags = commands.first().unwrap().flags;
            let sessions = commands.into_iter().map(|command| match command.action {
                machine::Action::ExpireSession { session, .. } => session.to_wire(),
                action => panic!("unexpected {action:?}"),
            });
            self.0.lock().push((term, sessions.collect(), flags, Some(answer)));
            receiver.map(|answer| answer.unwrap_or(Err(AppendError("lost".to_owned())))).boxed()
        }
    }

    impl MockLog {
        fn entries(&self) -> Vec<(u64, Vec<i64>)> {
            self.0.lock().iter().map(|(term, sessions, ..)| (*term, sessions.clone())).collect()
        }

        fn flags(&self) -> Vec<EntryFlags> {
            self.0.lock().iter().map(|(_, _, flags, _)| *flags).collect()
        }

        fn complete(&self, batch: usize, answer: Result<(), AppendError>) {
            let sender = self.0.lock()[batch].3.take().unwrap();
            sender.send(answer).unwrap();
        }
    }

    fn expiry_of(n: i64) -> Bytes {
        entry::encode_expiry(SessionId::from_wire(n), Attachment::new(1))
    }

    fn take_entry(waiting: &mut PendingTransactions) -> Vec<Bytes> {
        let count = waiting.next_entry().len();
        waiting.take(count)
    }

    fn leader_in(term: u64) -> Leadership {
        Leadership { leader: Some(MemberId::new(1)), term, is_self: true }
    }

    async fn run_ready_tasks() {
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    }

    fn start(leadership: Leadership) -> (Sequencer, MockLog, watch_channel::Sender<Leadership>, Tasks) {
        start_with(leadership, Arc::new(MemoryLimit::new(None, &Machine::new())))
    }

    fn start_with(
        leadership: Leadership,
        memory_limit: Arc<MemoryLimit>,
    ) -> (Sequencer, MockLog, watch_channel::Sender<Leadership>, Tasks) {
        let log = MockLog::default();
        let tasks = Tasks::default();
        let (sender, receiver) = watch_channel::channel(leadership);
        let flags = EntryFlags::QUOTA_ENFORCED;
        let disk_limit = Arc::new(DiskLimit::new(Arc::default(), Duration::from_secs(1)));
        let sequencer = Sequencer::start(&tasks, log.clone(), receiver, flags, memory_limit, disk_limit);
        (sequencer, log, sender, tasks)
    }

    #[test]
    fn entry_is_bounded_in_bytes_and_transactions() {
        let sized = |bytes: usize| Bytes::from(vec![0; bytes]);
        let mut waiting = PendingTransactions::default();
        [BATCH_BYTES_MAX + 1, BATCH_BYTES_MAX - 1, 1, 1]
            .map(sized)
            .into_iter()
            .for_each(|transaction| waiting.push(transaction));

        assert_eq!(
            take_entry(&mut waiting).len(),
            1,
            "a transaction above the limit gets an entry of its own"
        );
        assert_eq!(take_entry(&mut waiting).len(), 2);
        assert_eq!(take_entry(&mut waiting).len(), 1);
        assert!(take_entry(&mut waiting).is_empty());

        (0..=BATCH_TRANSACTIONS_MAX).for_each(|_| waiting.push(Bytes::new()));
        assert_eq!(take_entry(&mut waiting).len(), BATCH_TRANSACTIONS_MAX);
        assert_eq!(take_entry(&mut waiting).len(), 1);
    }

    #[test]
    fn transactions_wait_until_they_equal_those_in_flight() {
        let mut waiting = PendingTransactions::default();
        assert!(!waiting.should_propose(0), "nothing waits");

        waiting.push(Bytes::new());
        assert!(waiting.should_propose(0) && waiting.should_propose(1));
        assert!(!waiting.should_propose(2));

        waiting.push(vec![0; BATCH_BYTES_MAX].into());
        assert!(waiting.should_propose(1_000), "the entry is full, so waiting gains nothing");
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_transactions_share_the_next_entry() {
        let (sequencer, log, _leadership, _tasks) = start(leader_in(3));
        let sender = sequencer.sender().await.unwrap();

        // Each entry is as large as all earlier ones together.
        let mut expected = vec![(3, vec![0]), (3, vec![1]), (3, vec![2, 3]), (3, vec![4, 5, 6, 7])];
        assert_eq!(expected.len(), proto::limits::BATCHES_IN_FLIGHT_MAX);

        for n in 0..18 {
            sender.push(expiry_of(n)).await.unwrap();
            run_ready_tasks().await;
        }
        assert_eq!(log.entries(), expected);

        log.complete(1, Ok(()));
        run_ready_tasks().await;
        expected.push((3, (8..18).collect()));
        assert_eq!(log.entries(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_entry_ends_the_generation_for_all_senders() {
        let (sequencer, log, _leadership, _tasks) = start(leader_in(3));
        let sender = sequencer.sender().await.unwrap();
        let clone = sender.clone();

        sender.push(expiry_of(1)).await.unwrap();
        run_ready_tasks().await;
        log.complete(0, Err(AppendError("lease expired".to_owned())));
        sender.push(expiry_of(2)).await.unwrap();

        clone.ended().await;
        sender.ended().await;
        assert_eq!(sender.push(expiry_of(3)).await, Err(GenerationEnded));

        // The next generation starts without them.
        let sender = sequencer.sender().await.unwrap();
        sender.push(expiry_of(4)).await.unwrap();
        run_ready_tasks().await;
        let later: Vec<_> = log.entries().into_iter().skip(1).flat_map(|batch| batch.1).collect();
        assert_eq!(later, [4]);
    }

    #[tokio::test(start_paused = true)]
    async fn near_the_memory_limit_entries_are_applied_one_by_one() {
        let empty = Machine::new();
        let memory_limit = Arc::new(MemoryLimit::new(Some(empty.state_bytes()), &empty));
        let (sequencer, log, _leadership, _tasks) = start_with(leader_in(3), memory_limit.clone());
        let sender = sequencer.sender().await.unwrap();

        for n in 0..3 {
            sender.push(expiry_of(n)).await.unwrap();
            run_ready_tasks().await;
        }
        assert_eq!(log.entries(), [(3, vec![0])]);

        log.complete(0, Ok(()));
        run_ready_tasks().await;
        assert_eq!(log.entries().last(), Some(&(3, vec![1, 2])));

        memory_limit.set_used(empty.state_bytes() + 1);
        log.complete(1, Ok(()));
        for n in 3..5 {
            sender.push(expiry_of(n)).await.unwrap();
            run_ready_tasks().await;
        }
        assert_eq!(log.entries()[2..], [(3, vec![3])]);

        log.complete(2, Ok(()));
        run_ready_tasks().await;
        assert_eq!(log.entries()[3..], [(3, vec![4])]);

        let own = EntryFlags::QUOTA_ENFORCED;
        let full = EntryFlags::QUOTA_ENFORCED | EntryFlags::MEMORY_FULL;
        assert_eq!(log.flags(), [own, own, full, full]);
    }

    #[tokio::test(start_paused = true)]
    async fn new_term_starts_a_new_generation() {
        let (sequencer, log, leadership, _tasks) = start(leader_in(3));
        let sender = sequencer.sender().await.unwrap();

        leadership.send_replace(leader_in(5));
        sender.ended().await;

        let sender = sequencer.sender().await.unwrap();
        sender.push(expiry_of(1)).await.unwrap();
        run_ready_tasks().await;
        assert_eq!(log.entries(), [(5, vec![1])]);

        leadership.send_replace(Leadership { is_self: false, ..leader_in(6) });
        sender.ended().await;
        run_ready_tasks().await;
        assert!(sequencer.try_sender().is_none());
    }
}
