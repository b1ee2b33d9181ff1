//! Decides how long a leader without a quorum holds other candidates back.
//!
//! A leader has a *lease* while a quorum answers its heartbeats, and supports no other candidate
//! during that time. openraft's own lease has a fixed length, which must fit the most distant
//! members. This one follows the measured round trips, so that nearby members can soon replace a
//! leader that has lost its quorum.
//!
//! Such a leader also pauses its heartbeats from time to time, because the followers that still
//! hear it would otherwise never vote for another candidate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::LinearizerOption;
use tokio::time::Instant;

use crate::election::quorum_view::QuorumView;
use crate::timeouts::AdaptiveTimeouts;

/// The lease of this member when it leads. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct LeaderLease {
    timeouts: AdaptiveTimeouts,
    heartbeats_paused: Arc<AtomicBool>,
}

impl LeaderLease {
    pub(super) fn new(timeouts: AdaptiveTimeouts) -> Self {
        Self { timeouts, heartbeats_paused: Arc::default() }
    }

    /// Whether a quorum has answered recently.
    pub(super) fn is_valid(&self, quorum: &QuorumView) -> bool {
        quorum.heard_at().is_some_and(|at| at.elapsed() < self.timeouts.quorum_lease())
    }

    /// Whether a member that has led since `leads_since` may send heartbeats now. Without a quorum
    /// it pauses them repeatedly, long enough for its followers to start an election.
    ///
    /// In an ensemble of five, a partial partition can leave a leader that reaches one follower,
    /// and a quorum without the leader that is connected only through that follower.
    pub(super) fn may_send_heartbeat(&self, quorum: &QuorumView, leads_since: Instant) -> bool {
        let silence = quorum.heard_at().unwrap_or(leads_since).elapsed();
        let may_send = !is_pause(silence, self.timeouts.quorum_silence_max());
        self.heartbeats_paused.store(!may_send, Ordering::Relaxed);
        may_send
    }

    /// The options with which a request for openraft's read index sends heartbeats and waits for a
    /// quorum. Its result shows only that the quorum is likely there;
    /// [`Election::confirm_leadership`](super::Election::confirm_leadership) proves it.
    pub(super) fn read_index_options(&self) -> LinearizerOption {
        // During a pause, no heartbeat may keep a follower from electing another leader.
        let sends_heartbeat = !self.heartbeats_paused.load(Ordering::Relaxed);
        LinearizerOption::new(Some(Duration::ZERO), sends_heartbeat)
            .with_wait_timeout(self.timeouts.quorum_lease())
    }
}

/// Whether a leader pauses its heartbeats when its quorum has been silent for this long. The first
/// pause begins after `silence_max`. Each pause lasts as long, and so does the time between two.
fn is_pause(silence: Duration, silence_max: Duration) -> bool {
    let full_periods = silence.as_nanos() / silence_max.as_nanos().max(1);
    full_periods % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_quorum_pauses_its_heartbeats() {
        let pauses = |silence| is_pause(Duration::from_millis(silence), Duration::from_millis(400));
        assert!([0, 399, 800, 1_199, 1_600].iter().all(|silence| !pauses(*silence)));
        assert!([400, 799, 1_200, 1_599].iter().all(|silence| pauses(*silence)));
    }
}
