//! Tracks which peers are recovering their votes, and so must not receive leadership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use tokio::time::Instant;

/// How long a peer counts as recovering after its last recovery request: several times the interval
/// of these requests.
const RECOVERING_FOR: Duration = Duration::from_secs(2);

/// The time of each peer's last recovery request. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecoveringPeers(Arc<Mutex<BTreeMap<MemberId, Instant>>>);

impl RecoveringPeers {
    /// Records a recovery request from this peer.
    pub(crate) fn record_request(&self, member: MemberId) {
        self.0.lock().insert(member, Instant::now());
    }

    /// Whether this peer has sent a recovery request recently.
    pub(crate) fn contains(&self, member: MemberId) -> bool {
        self.0.lock().get(&member).is_some_and(|requested_at| requested_at.elapsed() < RECOVERING_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn peer_counts_as_recovering_only_after_a_recent_request() {
        let recovering_peers = RecoveringPeers::default();
        recovering_peers.record_request(MemberId::new(2));
        assert_eq!(
            (recovering_peers.contains(MemberId::new(2)), recovering_peers.contains(MemberId::new(3))),
            (true, false)
        );

        tokio::time::advance(RECOVERING_FOR).await;
        assert!(!recovering_peers.contains(MemberId::new(2)));
    }
}
