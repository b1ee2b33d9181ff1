//! Implements Raft's read index: waits until this member has applied everything committed anywhere.
//!
//! All reads that are waiting when a query is sent share its answer. A read that arrives later
//! needs the next query, because the answer may be older than that read.
//!
//! With a near leader, the next query waits for the answer to the last, so that many reads share
//! it. With a distant one, that would cost up to a second round trip. So a query waits for no more
//! than an eighth of a round trip, or a millisecond if that is longer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use proto::limits::{READ_INDEX_TIMEOUT, READ_INDEXES_IN_FLIGHT_MAX};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::read_barrier::ReadBarrier;
use runtime::tasks::Tasks;
use runtime::watch_channel;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::Unavailable;
use crate::apply::Raft;
use crate::election::leadership::Leadership;
use crate::peer::Peers;

/// Pause before the leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The most queries in one round trip, and the shortest time between two that overlap.
const QUERIES_PER_ROUND_TRIP: u32 = 8;
const QUERY_GAP_MIN: Duration = Duration::from_millis(1);

/// Collects the reads for the next query. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadIndex(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The barrier of the reads whose query has not begun.
    next: Mutex<Option<ReadBarrier>>,
    /// Notified when `next` gets its first read.
    requested: Notify,
    /// Cancelled when the task has ended.
    stopped: CancellationToken,
}

impl ReadIndex {
    /// Starts the task that sends the queries.
    pub(crate) fn start(
        tasks: &Tasks,
        raft: Raft,
        leadership: watch_channel::Receiver<Leadership>,
        peers: Peers,
    ) -> Self {
        let read_index = Self::default();
        let stops = read_index.0.stopped.clone().drop_guard();
        let task = ReadIndexTask { shared: read_index.0.clone(), raft, leadership, peers };
        tasks.spawn("serve read indexes", async move {
            task.run().await;
            drop(stops);
        });
        read_index
    }

    /// Returns a barrier that opens when this member has applied everything that was committed at
    /// the time of the call. That may take any number of elections.
    pub(crate) fn barrier(&self) -> ReadBarrier {
        let mut next = self.0.next.lock();
        let is_first = next.is_none();
        let barrier = next.get_or_insert_default().clone();
        drop(next);

        if is_first {
            self.0.requested.notify_one();
        }
        barrier
    }

    /// Waits at a new [`Self::barrier`].
    ///
    /// # Errors
    /// [`Unavailable`] if no leader answers in time, or this member does not catch up in time.
    pub(crate) async fn wait(&self) -> Result<(), Unavailable> {
        tokio::select! {
            biased;
            () = self.barrier().wait() => Ok(()),
            () = self.0.stopped.cancelled() => Err(Unavailable),
            () = sleep(READ_INDEX_TIMEOUT) => Err(Unavailable),
        }
    }
}

/// The task that serves a [`ReadIndex`].
struct ReadIndexTask {
    shared: Arc<Shared>,
    raft: Raft,
    leadership: watch_channel::Receiver<Leadership>,
    peers: Peers,
}

struct RaftStopped;

impl ReadIndexTask {
    async fn run(&self) {
        let mut queries = FuturesUnordered::new();
        let mut sent_at = Instant::now();
        loop {
            let in_flight = queries.len();
            let last_in_flight = (in_flight > 0).then_some(sent_at);
            tokio::select! {
                biased;
                Some(served) = queries.next() => if matches!(served, Err(RaftStopped)) { return },
                barrier = self.take_reads(last_in_flight), if in_flight < READ_INDEXES_IN_FLIGHT_MAX => {
                    sent_at = Instant::now();
                    queries.extend(barrier.map(|barrier| self.serve(barrier)));
                }
            }
        }
    }

    /// Waits until a query is due, and returns the barrier of its reads. `last_in_flight` is when
    /// the last query began, if any is unfinished.
    async fn take_reads(&self, last_in_flight: Option<Instant>) -> Option<ReadBarrier> {
        while self.shared.next.lock().is_none() {
            self.shared.requested.notified().await;
        }

        if let Some(sent_at) = last_in_flight {
            let round_trip = self.peers.timeouts().round_trips().to_farthest_voter();
            sleep_until(sent_at + QUERY_GAP_MIN.max(round_trip / QUERIES_PER_ROUND_TRIP)).await;
        }
        self.shared.next.lock().take()
    }

    /// Asks one leader after the other, until the barrier is open or nobody waits at it.
    async fn serve(&self, barrier: ReadBarrier) -> Result<(), RaftStopped> {
        let mut leadership = self.leadership.clone();
        while !barrier.is_abandoned() {
            let known = *leadership.borrow_and_update();
            let attempt = tokio::select! {
                biased;
                attempt = self.catch_up_with(known), if known.leader.is_some() => attempt,
                // The leader may have failed before it could commit the entry at its read index,
                // and the next leader may not reach that index for a long time.
                has_changed = async { leadership.wait_for(|now| *now != known).await.is_ok() } => {
                    if has_changed { continue } else { return Err(RaftStopped) }
                }
            };

            let Err(reason) = attempt else { break };
            debug!(reason, "no read index from the leader");
            sleep(RETRY_PAUSE).await;
        }

        barrier.open();
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::ReadJoinsEarlierIndex) {
            self.shared.next.lock().take().inspect(ReadBarrier::open);
        }
        Ok(())
    }

    /// Asks the leader once, and waits until its read index is applied here.
    async fn catch_up_with(&self, leadership: Leadership) -> Result<(), String> {
        let index = ask_leader(&self.raft, &self.peers, leadership).await?;
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::ReadIndexNotAwaited) {
            return Ok(());
        }

        let mut metrics = self.raft.metrics();
        let applied = metrics.wait_for(|now| now.last_applied.is_some_and(|last| last.index() >= index));
        applied.await.map(drop).map_err(|_| "Raft has stopped".to_owned())
    }
}

/// Returns the read index, after the leader has confirmed its leadership with a quorum.
pub(crate) async fn ask_leader(raft: &Raft, peers: &Peers, leadership: Leadership) -> Result<u64, String> {
    let leader = leadership.leader.ok_or("no leader is known")?;
    if leadership.is_self {
        let confirmed = peers.election().confirm_leadership(raft, leadership.term, None).await;
        return confirmed.map_err(|unconfirmed| unconfirmed.to_string());
    }
    peers.ask_for_read_index(leader).await.map_err(|status| status.to_string())
}
