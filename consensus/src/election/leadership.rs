//! Publishes which member leads.

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use proto::MemberId;

use crate::apply::Raft;
use crate::raft::quorum::VoterSets;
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

/// Publishes changes of leadership for as long as the member runs. `set_voters` receives the voters
/// before each of them.
pub(crate) fn publish(
    tasks: &Tasks,
    raft: &Raft,
    set_voters: impl Fn(VoterSets) + Send + 'static,
) -> watch_channel::Receiver<Leadership> {
    let mut metrics = raft.server_metrics();
    let (sender, receiver) = watch_channel::channel(Leadership::default());
    tasks.spawn("watch leadership", async move {
        loop {
            let now = {
                // Copied at once, because Raft blocks while a reference to its metrics is held.
                let metrics = metrics.borrow_watched();
                set_voters(VoterSets::of(metrics.membership_config.membership()));
                Leadership {
                    leader: metrics.current_leader.map(MemberId::new),
                    term: metrics.vote.leader_id.term,
                    is_self: metrics.state == ServerState::Leader,
                }
            };
            sender.send_if_modified(|known| std::mem::replace(known, now) != now);
            if metrics.changed().await.is_err() {
                // Raft has stopped, so this member knows no leader.
                sender.send_replace(Leadership::default());
                return;
            }
        }
    });
    receiver
}
