//! Implements Raft's read index: waits until this member has applied everything committed anywhere.

use std::time::Duration;

use proto::limits::{READ_INDEX_QUEUE_MAX, READ_INDEX_TIMEOUT};
use proto::peer::ReadIndexRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::Unavailable;
use crate::apply::Raft;
use crate::election::leadership::Leadership;
use crate::peer::Peers;
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;

/// Pause before the leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// Queues requests for a read index. One query to the leader serves all requests that were
/// waiting when it was sent. Requests that arrive later need the next one, because the answer may
/// be older than they are.
#[derive(Clone, Debug)]
pub(crate) struct ReadIndex {
    requests: mpsc::Sender<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    deadline: Instant,
    reply: oneshot::Sender<Result<(), Unavailable>>,
}

impl ReadIndex {
    /// Starts the task that serves the requests.
    pub(crate) fn start(
        tasks: &Tasks,
        raft: Raft,
        leadership: watch_channel::Receiver<Leadership>,
        peers: Peers,
    ) -> Self {
        let (requests, receiver) = mpsc::channel(READ_INDEX_QUEUE_MAX);
        let task = ReadIndexTask { raft, leadership, peers };
        tasks.spawn("serve read indexes", task.run(receiver));
        Self { requests }
    }

    /// Returns when this member has applied everything that was committed at the time of the call.
    ///
    /// # Errors
    /// [`Unavailable`] if no leader answers in time, or this member does not catch up in time.
    pub(crate) async fn wait(&self) -> Result<(), Unavailable> {
        let deadline = Instant::now() + READ_INDEX_TIMEOUT;
        let (reply, receiver) = oneshot::channel();
        let request = async {
            self.requests.send(Waiter { deadline, reply }).await.map_err(|_| Unavailable)?;
            receiver.await.map_err(|_| Unavailable)?
        };
        timeout_at(deadline, request).await.unwrap_or(Err(Unavailable))
    }
}

/// The task that serves a [`ReadIndex`].
struct ReadIndexTask {
    raft: Raft,
    leadership: watch_channel::Receiver<Leadership>,
    peers: Peers,
}

/// How one query to the leader has ended.
enum Attempt {
    /// This member has applied the log up to the read index.
    CaughtUp,
    /// The leader has changed, or has given no read index.
    Retry,
    /// Raft has stopped.
    Stopped,
}

impl ReadIndexTask {
    async fn run(mut self, mut requests: mpsc::Receiver<Waiter>) {
        let mut waiters: Vec<Waiter> = Vec::new();
        loop {
            if waiters.is_empty() && requests.recv_many(&mut waiters, READ_INDEX_QUEUE_MAX).await == 0 {
                return;
            }

            // Requests that have arrived during a failed attempt share the next query.
            while waiters.len() < READ_INDEX_QUEUE_MAX
                && let Ok(waiter) = requests.try_recv()
            {
                waiters.push(waiter);
            }

            // The latest deadline counts. Requests with an earlier one time out by themselves.
            let Some(deadline) = waiters.iter().map(|waiter| waiter.deadline).max() else { continue };
            let answer = match timeout_at(deadline, self.attempt()).await {
                Ok(Attempt::CaughtUp) => Ok(()),
                Ok(Attempt::Stopped) | Err(_) => Err(Unavailable),
                Ok(Attempt::Retry) => {
                    waiters.retain(|waiter| !waiter.reply.is_closed());
                    continue;
                }
            };

            for waiter in waiters.drain(..) {
                // The caller may have given up.
                let _ = waiter.reply.send(answer);
            }
        }
    }

    /// Asks the leader once, and waits until its read index is applied here.
    async fn attempt(&mut self) -> Attempt {
        let known = *self.leadership.borrow_and_update();
        let mut leadership = self.leadership.clone();
        let catch_up = async {
            if let Err(reason) = self.catch_up_with(known).await {
                debug!(reason, "no read index from the leader");
                tokio::time::sleep(RETRY_PAUSE).await;
                return Attempt::Retry;
            }
            Attempt::CaughtUp
        };

        tokio::select! {
            biased;
            attempt = catch_up => attempt,
            // The leader may have failed before it could commit the entry at its read index, and
            // the next leader may not reach that index for a long time.
            changed = leadership.wait_for(|now| *now != known) => match changed {
                Ok(_) => Attempt::Retry,
                Err(_) => Attempt::Stopped,
            },
        }
    }

    async fn catch_up_with(&self, leadership: Leadership) -> Result<(), String> {
        let index = ask_leader(&self.raft, &self.peers, leadership).await?;
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::ReadIndexNotAwaited) {
            return Ok(());
        }

        let applied = self.raft.wait(None).applied_index_at_least(Some(index), "read index").await;
        applied.map(drop).map_err(|error| error.to_string())
    }
}

/// Returns the read index, after the leader has confirmed its leadership with a quorum.
pub(crate) async fn ask_leader(raft: &Raft, peers: &Peers, leadership: Leadership) -> Result<u64, String> {
    let leader = leadership.leader.ok_or("no leader is known")?;
    if leadership.is_self {
        let confirmed = peers.election().confirm_leadership(raft).await;
        return confirmed.map_err(|unconfirmed| unconfirmed.to_string());
    }

    let mut peer = peers.ensemble_client(leader).ok_or("the leader has no usable address")?;
    let reply = peer.read_index(ReadIndexRequest {}).await;
    reply.map(|reply| reply.into_inner().index).map_err(|status| status.to_string())
}
