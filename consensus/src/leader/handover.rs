//! Hands the leadership over when this leader cannot do its work.
//!
//! Its heartbeats would otherwise keep the other voters from electing a leader that can.

use openraft::async_runtime::WatchReceiver;
use proto::limits::{HANDOVER_PAUSE, STALL_TIMEOUT};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::apply::Raft;
use crate::election::leadership::Leadership;
use crate::election::{Election, openraft_overrides};
use crate::leader::backlog::Backlog;
use crate::leader::transfer_leadership;
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};
use crate::runtime::watch_channel;

/// Watches this member while it leads.
pub(crate) struct Handover<L> {
    pub(crate) raft: Raft,
    pub(crate) election: Election,
    /// Whether this member has not applied a committed entry within `syncLimit`.
    pub(crate) is_lagging: L,
}

impl<L: Fn() -> bool> Handover<L> {
    /// Runs until Raft has stopped.
    pub(crate) async fn run(self, mut leadership: watch_channel::Receiver<Leadership>) {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::NoHandover) {
            return;
        }
        let mut backlog = Backlog::default();
        while let Ok(term) = leadership.wait_for(|now| now.is_self).await.map(|now| now.term) {
            let stuck_since = backlog.stuck_since(&self.raft.metrics().borrow_watched());
            if let Some(cause) = self.obstacle(term, stuck_since) {
                warn!(term, cause, "this leader cannot do its work; it hands over");
                self.hand_over(term).await;
            }
            sleep(self.election.timeouts.near().election_max).await;
        }
    }

    /// Why another voter should lead. This one has committed nothing since `stuck_since`.
    fn obstacle(&self, term: u64, stuck_since: Option<Instant>) -> Option<String> {
        let quorum = self.election.quorum(term);
        // Without a quorum nobody can take over, and a single voter has nobody to hand over to.
        if !quorum.has_quorum() || self.election.is_only_voter() {
            return None;
        }
        if let Some(work) = self.election.stall() {
            return Some(format!("{work} does not end"));
        }
        if (self.is_lagging)() {
            return Some("it has not applied committed entries within syncLimit".to_owned());
        }
        if !quorum.has_quorum_without_leader() {
            return None;
        }
        if stuck_since.is_some_and(|since| since.elapsed() >= STALL_TIMEOUT && !quorum.gets_entries(since)) {
            return Some("its heartbeats reach a majority, but its entries do not".to_owned());
        }
        quorum.is_out_of_reach().then(|| "no majority can call it".to_owned())
    }

    async fn hand_over(&self, term: u64) {
        let Self { raft, election, .. } = self;
        // This ends the heartbeats. So an election follows even if Raft is blocked, and with it all
        // of the following steps.
        election.leader_contact.record_transfer(term);
        election.eligibility.set_handed_over(true);
        transfer_leadership(raft, election).await;
        // No transfer may have begun, and this member sends no heartbeats in its term any more.
        if raft.metrics().borrow_watched().current_term == term {
            let _ = openraft_overrides::close_terms(raft, term + 1).await;
        }
        sleep(HANDOVER_PAUSE).await;
        election.eligibility.set_handed_over(false);
    }
}
