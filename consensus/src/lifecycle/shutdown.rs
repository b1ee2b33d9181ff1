//! Stops consensus: finishes its proposals, transfers leadership and closes log and state.
//!
//! This is one step in stopping a member. `node/server` stops the whole member, including its
//! client connections.

use std::sync::Arc;

use proto::limits::{DRAIN_TIMEOUT, PEER_REPLY_TIMEOUT};
use runtime::dedicated::DedicatedRuntime;
use runtime::tasks::Tasks;
use runtime::watch_channel;
use storage::log::LogStore;
use tokio::time::timeout;
use tracing::warn;

use crate::Status;
use crate::forward::PendingProposals;
use crate::forward::session_touches::TouchSender;
use crate::leader;
use crate::lifecycle::resources::CloseFuture;
use crate::node::RaftNode;

/// The parts that end at shutdown: Raft, the log and the background tasks.
pub(super) struct Engine {
    pub(super) node: Arc<RaftNode>,
    pub(super) log: LogStore,
    pub(super) tasks: Tasks,
    pub(super) status: watch_channel::Sender<Status>,
    pub(super) pending: Arc<PendingProposals>,
    pub(super) touch_sender: TouchSender,
    pub(super) close: CloseFuture,
    // Last, so that the fields above are dropped while the runtime still exists.
    pub(super) runtime: DedicatedRuntime,
}

impl Engine {
    /// Stops all parts. Returns the runtime, because a runtime must not be dropped by a task that
    /// runs on it.
    pub(super) async fn shut_down(self) -> DedicatedRuntime {
        self.drain_and_transfer().await;

        let Self { node, log, tasks, status, close, runtime, .. } = self;
        node.digests.stop();
        tasks.shutdown().await;

        // The task that records the cluster id may have been cancelled just before its write.
        if log.known_cluster_id().get().is_some() {
            log.save_cluster_id().await;
        } else {
            // `close` waits for the last reference.
            drop(log);
        }

        if let Err(error) = node.raft.shutdown().await {
            warn!(%error, "Raft not stopped cleanly");
        }
        status.send_modify(Status::stop);
        close.await;
        runtime
    }

    /// Waits for outstanding proposals, sends the last session heartbeats and transfers leadership.
    async fn drain_and_transfer(&self) {
        // Without Raft nothing more is applied, and there is no leader to reach.
        let stopped = async {
            drop(self.status.subscribe().wait_for(|status| status.stopped).await);
        };
        let leave = async {
            if timeout(DRAIN_TIMEOUT, self.pending.wait_until_empty()).await.is_err() {
                warn!(
                    proposals = self.pending.len(),
                    "stopping before all proposals of this member's clients were applied"
                );
            }
            // The leader then counts the full session timeout from the client's last request here,
            // which leaves the client time to reconnect elsewhere.
            let _elapsed = timeout(PEER_REPLY_TIMEOUT, self.touch_sender.report()).await;
            leader::transfer_leadership(&self.node.raft, &self.node.election).await;
        };

        tokio::select! {
            biased;
            () = stopped => {}
            () = leave => {}
        }
    }
}
