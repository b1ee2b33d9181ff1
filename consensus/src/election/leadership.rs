//! Publishes which member leads.

use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use proto::MemberId;

use crate::apply::Raft;
use crate::raft::quorum::VoterSets;
use crate::raft::types::TypeConfig;
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;

/// The current leader and term, as this member knows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// The leader, if one is known.
    pub(crate) leader: Option<MemberId>,
    /// The current term.
    pub(crate) term: u64,
    /// Whether this member leads.
    pub(crate) is_self: bool,
}

/// Signals each change of this member's vote, role, leader or membership. It closes when Raft has
/// stopped.
pub(crate) type RoleChanges = watch_channel::Receiver<()>;

/// Publishes changes of leadership for as long as the member runs. `set_voters` receives the voters
/// before each of them.
///
/// No other task should wait for openraft's server metrics: they contain the time of the last
/// contact with the leader, so they change with each append.
pub(crate) fn publish(
    tasks: &Tasks,
    raft: &Raft,
    set_voters: impl Fn(VoterSets) + Send + 'static,
) -> (watch_channel::Receiver<Leadership>, RoleChanges) {
    let mut metrics = raft.server_metrics();
    let (sender, receiver) = watch_channel::channel(Leadership::default());
    let (role_changed, role_changes) = watch_channel::channel(());
    tasks.spawn("watch leadership", async move {
        loop {
            // Copied at once, because Raft blocks while a reference to its metrics is held.
            let known = metrics.borrow_watched().clone();
            set_voters(VoterSets::of(known.membership_config.membership()));
            let now = Leadership {
                leader: known.current_leader.map(MemberId::new),
                term: known.vote.leader_id.term,
                is_self: known.state == ServerState::Leader,
            };
            sender.send_if_modified(|published| std::mem::replace(published, now) != now);
            role_changed.send_replace(());
            while has_same_roles(&known, &metrics.borrow_watched()) {
                if metrics.changed().await.is_err() {
                    // Raft has stopped, so this member knows no leader.
                    sender.send_replace(Leadership::default());
                    return;
                }
            }
        }
    });
    (receiver, role_changes)
}

fn has_same_roles(one: &RaftServerMetrics<TypeConfig>, other: &RaftServerMetrics<TypeConfig>) -> bool {
    one.vote == other.vote
        && one.state == other.state
        && one.current_leader == other.current_leader
        && Arc::ptr_eq(&one.membership_config, &other.membership_config)
}
