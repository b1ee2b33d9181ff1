//! Hands the leadership over when this leader cannot do its work.
//!
//! Its heartbeats would otherwise keep the other voters from electing a leader that can.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use proto::limits::{HANDOVER_PAUSE, STALL_TIMEOUT};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::apply::Raft;
use crate::election::Election;
use crate::election::leadership::{Leadership, while_leading};
use crate::leader::backlog::Backlog;
use crate::leader::transfer_leadership;
use crate::recovery::close_terms::close_terms;
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};
use crate::runtime::watch_channel;

/// The longest pause between two hand-overs for the network. After twice as long without one, the
/// pauses begin again with the shortest.
const BACKOFF_MAX: Duration = Duration::from_secs(64);

/// Spaces the hand-overs that blame the network. If each leader fares alike, they cure nothing, and
/// each of them aborts the snapshots in flight.
#[derive(Debug, Default)]
struct Backoff {
    /// When the last hand-over began.
    begun_at: Option<Instant>,
    /// The time that must pass after it.
    pause: Duration,
}

impl Backoff {
    /// Whether a hand-over may begin. If so, it counts as begun.
    fn allows(&mut self, now: Instant) -> bool {
        let age = self.begun_at.map(|begun_at| now - begun_at);
        if age.is_some_and(|age| age < self.pause) {
            return false;
        }

        let is_repeated = age.is_some_and(|age| age < 2 * BACKOFF_MAX);
        self.pause = if is_repeated { BACKOFF_MAX.min(2 * self.pause) } else { HANDOVER_PAUSE };
        self.begun_at = Some(now);
        true
    }
}

/// Watches this member while it leads.
pub(crate) struct Handover<L> {
    pub(crate) raft: Raft,
    pub(crate) election: Election,
    /// Whether this member has not applied a committed entry within `syncLimit`.
    pub(crate) is_lagging: L,
}

impl<L: Fn() -> bool> Handover<L> {
    /// Runs until Raft has stopped.
    pub(crate) async fn run(self, leadership: watch_channel::Receiver<Leadership>) {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::NoHandover) {
            return;
        }

        let mut backlog = Backlog::default();
        let mut backoff = Backoff::default();
        // A hand-over ends the term and goes on after that, so the term must not cancel it.
        while_leading(leadership, async move |term| {
            let term = term.number;
            let stuck_since = backlog.stuck_since(&self.raft.metrics().borrow_watched());
            if let Some(cause) = self.obstacle(term, stuck_since, &mut backoff) {
                warn!(term, cause, "this leader cannot make progress; transferring leadership");
                self.hand_over(term).await;
            }
            self.election.metronome.next_beat(self.election.timeouts.near().election_max).await;
        })
        .await;
    }

    /// Why another voter should lead. This one has committed nothing since `stuck_since`.
    fn obstacle(&self, term: u64, stuck_since: Option<Instant>, backoff: &mut Backoff) -> Option<String> {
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

        // The remaining causes lie in the network. They count only if the others have a quorum.
        if !quorum.has_quorum_without_leader() {
            return None;
        }
        let is_stuck =
            stuck_since.is_some_and(|since| since.elapsed() >= STALL_TIMEOUT && !quorum.gets_entries(since));
        let cause = if is_stuck {
            "its heartbeats reach a majority, but its entries do not"
        } else if quorum.is_out_of_reach() {
            "a majority cannot connect to it"
        } else {
            return None;
        };
        backoff.allows(Instant::now()).then(|| cause.to_owned())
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
            let _ = close_terms(raft, term + 1).await;
        }

        sleep(HANDOVER_PAUSE).await;
        election.eligibility.set_handed_over(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hand_overs_in_a_row_slow_down_and_a_later_one_is_prompt() {
        let mut backoff = Backoff::default();
        let start = Instant::now();
        let wishes = (0..200).chain(400..403);
        let begun =
            Vec::from_iter(wishes.filter(|second| backoff.allows(start + Duration::from_secs(*second))));
        assert_eq!(begun, [0, 2, 6, 14, 30, 62, 126, 190, 400, 402]);
    }
}
