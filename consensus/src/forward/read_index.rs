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
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;

/// Pause before the leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// Queues requests for a read index. One question to the leader serves all requests that were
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

impl ReadIndexTask {
    async fn run(mut self, mut requests: mpsc::Receiver<Waiter>) {
        let mut waiters = Vec::new();
        while requests.recv_many(&mut waiters, READ_INDEX_QUEUE_MAX).await > 0 {
            // The latest deadline counts. Requests with an earlier one time out by themselves.
            let Some(deadline) = waiters.iter().map(|waiter| waiter.deadline).max() else { continue };
            let answer = timeout_at(deadline, self.wait_until_applied()).await.unwrap_or(Err(Unavailable));
            for waiter in waiters.drain(..) {
                let _ = waiter.reply.send(answer);
            }
        }
    }

    /// Returns when everything committed at the time of the call is applied here. Fails if Raft has
    /// stopped.
    async fn wait_until_applied(&mut self) -> Result<(), Unavailable> {
        loop {
            let leadership = *self.leadership.borrow();
            match self.read_index().await {
                #[cfg(any(test, simulation))]
                Ok(_)
                    if crate::runtime::injected_bugs::is_injected(
                        crate::runtime::injected_bugs::Bug::ReadIndexNotAwaited,
                    ) =>
                {
                    return Ok(());
                }
                Ok(index) => {
                    let (mut leadership_change, wait) = (self.leadership.clone(), self.raft.wait(None));
                    tokio::select! {
                        biased;
                        applied = wait.applied_index_at_least(Some(index), "read index") => {
                            if applied.is_ok() {
                                return Ok(());
                            }
                        }
                        // The leader may have failed before it could commit the entry at this
                        // index, and the next leader may not reach the index for a long time. So
                        // the question is asked again.
                        _ = leadership_change.wait_for(|now| *now != leadership) => {}
                    }
                }
                Err(reason) => debug!(reason, "no read index from the leader"),
            }
            let known = *self.leadership.borrow_and_update();
            tokio::select! {
                biased;
                changed = self.leadership.wait_for(|now| *now != known) => {
                    // Raft has stopped. Without this return the loop would spin.
                    changed.map_err(|_| Unavailable)?;
                }
                () = tokio::time::sleep(RETRY_PAUSE) => {}
            }
        }
    }

    /// Returns the commit index, after the leader has confirmed its leadership with a quorum.
    async fn read_index(&self) -> Result<u64, String> {
        let leadership = *self.leadership.borrow();
        let leader = leadership.leader.ok_or("no leader is known")?;
        if leadership.is_self {
            let linearizer = self.raft.get_read_linearizer(self.peers.leader_lease().read_index()).await;
            return linearizer
                .map(|linearizer| linearizer.read_log_id().index())
                .map_err(|error| error.to_string());
        }
        let mut peer = self.peers.ensemble_client(leader).ok_or("the leader has no usable address")?;
        let mut leadership_change = self.leadership.clone();
        tokio::select! {
            biased;
            _ = leadership_change.wait_for(|now| *now != leadership) => Err("the leader changed".to_owned()),
            reply = peer.read_index(ReadIndexRequest {}) => {
                reply.map(|reply| reply.into_inner().index).map_err(|status| status.to_string())
            }
        }
    }
}
