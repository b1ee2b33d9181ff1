//! Publishes which member leads, and runs the leader's duties while this member does.

use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use proto::MemberId;
use runtime::tasks::Tasks;
use runtime::watch_channel;
use storage::raft::types::TypeConfig;

use crate::apply::Raft;
use crate::raft::quorum::VoterSets;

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

impl Leadership {
    /// Whether this member is the leader of `term`.
    pub(crate) fn leads_in(&self, term: u64) -> bool {
        self.is_self && self.term == term
    }
}

/// Calls `duty` whenever this member leads, and again if it returns while this member still leads.
/// Returns when Raft has stopped.
///
/// The end of the term does not cancel `duty`, which may have to finish a step or to clean up. It
/// passes the work that can be cancelled to [`LeaderTerm::run`].
pub(crate) async fn while_leading(
    mut leadership: watch_channel::Receiver<Leadership>,
    mut duty: impl AsyncFnMut(LeaderTerm),
) {
    while let Ok(number) = leadership.wait_for(|now| now.is_self).await.map(|now| now.term) {
        duty(LeaderTerm { number, leadership: leadership.clone() }).await;
    }
}

/// A term in which this member was elected.
pub(crate) struct LeaderTerm {
    pub(crate) number: u64,
    leadership: watch_channel::Receiver<Leadership>,
}

impl LeaderTerm {
    /// Runs `work`. If the term ends first, it cancels `work` and returns `None`.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.ended() => None,
            output = work => Some(output),
        }
    }

    /// Returns when this member no longer leads in this term.
    pub(crate) async fn ended(&self) {
        let mut leadership = self.leadership.clone();
        // An error means that Raft has stopped, which ends the term too.
        drop(leadership.wait_for(|now| !now.leads_in(self.number)).await);
    }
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
                leader: known.current_leader,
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
