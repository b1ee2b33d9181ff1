//! Transfers leadership when this leader cannot do its work.
//!
//! Its heartbeats would otherwise keep the other voters from electing a leader that can. There are
//! four causes for such a *handover*:
//!
//! * The leader is *stalled*: an fsync, a write of the state or the Raft thread has been blocked
//!   for too long (`election/stall.rs`).
//! * It has not applied committed entries within `syncLimit`.
//! * Its heartbeats reach a majority, but its entries do not.
//! * A majority answers its heartbeats, but cannot connect to it.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use proto::limits::{HANDOVER_PAUSE, STALL_TIMEOUT};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::watch_channel;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::apply::Raft;
use crate::election::Election;
use crate::election::leadership::{Leadership, while_leading};
use crate::leader::backlog::Backlog;
use crate::leader::transfer_leadership;
use crate::recovery::close_terms::close_terms;

/// The longest pause between two handovers caused by the network. The backoff resets after twice
/// this time without a handover.
const BACKOFF_MAX: Duration = Duration::from_secs(64);

/// Spaces out the handovers that are caused by the network. If every leader has the same problem,
/// they fix nothing, and each one aborts the snapshot transfers in progress.
#[derive(Debug, Default)]
struct Backoff {
    /// When the last handover began.
    begun_at: Option<Instant>,
    /// The time that must pass before the next one.
    pause: Duration,
}

impl Backoff {
    /// Whether a handover may begin. If so, records that it has begun.
    fn try_begin(&mut self, now: Instant) -> bool {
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

/// The task that monitors this member's health while it leads.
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
        // A handover outlives the term that it ends, so the end of the term must not cancel it.
        while_leading(leadership, async move |term| {
            let term = term.number;
            let stuck_since = backlog.stuck_since(&self.raft.metrics().borrow_watched());
            if let Some(cause) = self.handover_cause(term, stuck_since, &mut backoff) {
                warn!(term, cause, "this leader cannot make progress; transferring leadership");
                self.hand_over(term).await;
            }
            self.election.metronome().next_beat(self.election.timeouts().near().election_max).await;
        })
        .await;
    }

    /// Returns why another voter should take over, if there is a reason. This leader has committed
    /// nothing since `stuck_since`.
    fn handover_cause(
        &self,
        term: u64,
        stuck_since: Option<Instant>,
        backoff: &mut Backoff,
    ) -> Option<String> {
        let quorum = self.election.quorum(term);
        // Without a quorum nobody can take over, and a single voter has nobody to hand over to.
        if !quorum.has_quorum() || self.election.is_only_voter() {
            return None;
        }

        if let Some(stalled_work) = self.election.stall() {
            return Some(format!("{stalled_work} is stalled"));
        }
        if (self.is_lagging)() {
            return Some("it has not applied committed entries within syncLimit".to_owned());
        }

        // The remaining causes are network faults. They count only if the other voters have a
        // quorum.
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
        backoff.try_begin(Instant::now()).then(|| cause.to_owned())
    }

    async fn hand_over(&self, term: u64) {
        let Self { raft, election, .. } = self;
        // This stops the heartbeats, so an election follows even if Raft is blocked and none of the
        // following steps completes.
        election.leader_contact().record_transfer(term);
        election.set_handed_over(true);
        transfer_leadership(raft, election).await;

        // The transfer may not have started. End the term anyway, since its heartbeats have
        // stopped.
        if raft.metrics().borrow_watched().current_term == term {
            let _ = close_terms(raft, term + 1).await;
        }

        sleep(HANDOVER_PAUSE).await;
        election.set_handed_over(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hand_overs_in_a_row_slow_down_and_a_later_one_is_prompt() {
        let mut backoff = Backoff::default();
        let start = Instant::now();

        let attempts = (0..200).chain(400..403);
        let begun =
            Vec::from_iter(attempts.filter(|second| backoff.try_begin(start + Duration::from_secs(*second))));

        assert_eq!(begun, [0, 2, 6, 14, 30, 62, 126, 190, 400, 402]);
    }
}
