//! Starts the tasks that talk to the leader on behalf of this member's clients.
//!
//! They run on every member, including the leader itself.

use std::sync::Arc;

use runtime::tasks::Tasks;
use tokio::runtime::Handle;

use crate::forward::read_index::ReadIndex;
use crate::forward::session_touches::TouchSender;
use crate::forward::{self, PendingProposals};
use crate::leader::Sequencer;
use crate::lifecycle::start_raft::StartedRaft;
use crate::node::RaftNode;
use crate::peer::warm_up;

/// Starts forwarding proposals, requesting read indexes and reporting session heartbeats. Also
/// starts voter recovery, which needs a read index.
pub(super) fn start(
    tasks: &Tasks,
    started: &StartedRaft,
    pending: Arc<PendingProposals>,
    sequencer: Sequencer,
    touch_sender: TouchSender,
    client_runtime: &Handle,
) -> ReadIndex {
    let StartedRaft { node, peers, log, .. } = started;
    let RaftNode { raft, leadership, .. } = &**node;

    {
        // On the clients' runtime: the thread that reads a request then also forwards it.
        // Waking another thread would cost as much as the work itself.
        let _guard = client_runtime.enter();
        forward::start(tasks, pending, leadership.clone(), sequencer, peers.clone());
        tasks.spawn("warm up connections", warm_up::run(peers.clone()));
    }

    let read_index = ReadIndex::start(tasks, raft.clone(), leadership.clone(), peers.clone());
    let confirm_read_index = read_index.clone();
    let confirm_caught_up = move || {
        let read_index = confirm_read_index.clone();
        async move { read_index.wait().await.is_ok() }
    };
    let voter_recovery = node.election.voter_recovery().clone();
    tasks.spawn("recover the vote", voter_recovery.run(raft.clone(), log.clone(), confirm_caught_up));

    tasks.spawn("send session heartbeats", touch_sender.run());
    read_index
}
