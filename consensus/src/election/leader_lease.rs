//! Fits the leader's lease to the measured round trips.
//!
//! A leader has a lease while a quorum answers: no other candidate is supported. openraft has one
//! lease for all leaders, which fits the most distant members. This one ends earlier for near ones,
//! so that they can replace a leader that has lost its quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, LinearizerOption, ServerState};
use tokio::time::Instant;

use crate::apply::Raft;
use crate::election::adaptive_timeouts::AdaptiveTimeouts;

/// The lease of this member when it leads. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct LeaderLease {
    timeouts: AdaptiveTimeouts,
    heartbeats_paused: Arc<AtomicBool>,
}

impl LeaderLease {
    pub(crate) fn new(timeouts: AdaptiveTimeouts) -> Self {
        Self { timeouts, heartbeats_paused: Arc::default() }
    }

    /// Whether this member leads and a quorum has answered recently.
    pub(crate) fn is_valid(&self, raft: &Raft) -> bool {
        let lease = self.timeouts.for_quorum().election_max;
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Leader
            && metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() < lease)
    }

    /// Whether a member that has led since `leads_since` may send heartbeats now. Without a quorum
    /// it pauses them repeatedly, long enough for its followers to start an election.
    ///
    /// In an ensemble of five, a partial partition can leave a leader that reaches one follower,
    /// and a quorum without the leader that is connected only through that follower.
    pub(crate) fn may_send_heartbeat(&self, raft: &Raft, leads_since: Instant) -> bool {
        let silence = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
            let acked = metrics.last_quorum_acked.map(|acked| acked.elapsed());
            // The acknowledgements of an earlier term do not count.
            let led_for = leads_since.elapsed();
            if is_alone { Duration::ZERO } else { acked.map_or(led_for, |acked| acked.min(led_for)) }
        };
        let may_send = !is_pause(silence, self.timeouts.for_quorum().election_max);
        self.heartbeats_paused.store(!may_send, Ordering::Relaxed);
        may_send
    }

    /// Makes openraft send heartbeats and wait for its quorum. The result shows that the quorum is
    /// likely there; only [`Election::confirm_leadership`](super::Election::confirm_leadership)
    /// proves it.
    pub(crate) fn read_index(&self) -> LinearizerOption {
        // During a pause the reads of one follower's clients must not keep that follower.
        let sends_heartbeat = !self.heartbeats_paused.load(Ordering::Relaxed);
        LinearizerOption::new(Some(Duration::ZERO), sends_heartbeat)
            .with_wait_timeout(self.timeouts.for_quorum().election_max)
    }
}

/// Whether a leader pauses its heartbeats when its quorum has been silent for this long. Each pause
/// lasts for two leases, and so does the time between two pauses.
fn is_pause(silence: Duration, lease: Duration) -> bool {
    silence >= lease && ((silence - lease).as_nanos() / (2 * lease).as_nanos().max(1)).is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_quorum_pauses_its_heartbeats() {
        let pauses = |silence| is_pause(Duration::from_millis(silence), Duration::from_millis(200));
        assert!([0, 199, 600, 999, 1_400].iter().all(|silence| !pauses(*silence)));
        assert!([200, 599, 1_000, 1_399].iter().all(|silence| pauses(*silence)));
    }
}
