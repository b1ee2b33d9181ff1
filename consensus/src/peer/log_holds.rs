//! Keeps log entries that a member needs after the snapshot it is receiving.
//!
//! openraft keeps the entries that it is sending, but none for a member that receives a snapshot.
//! Under a high write load these entries would be purged before the snapshot has arrived, and the
//! member would receive one snapshot after another, forever.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use tokio::time::Instant;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};

/// How long the entries are kept after a snapshot has ended, if no replication follows. By then
/// openraft has started another snapshot, or this member no longer leads.
const HOLD_AFTER_SNAPSHOT: Duration = Duration::from_secs(10);

/// One hold for each snapshot that is being sent or ended within [`HOLD_AFTER_SNAPSHOT`]. Clones
/// share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogHolds(Arc<Mutex<HoldTable>>);

#[derive(Debug, Default)]
struct HoldTable {
    next: u64,
    holds: BTreeMap<u64, Hold>,
}

#[derive(Debug)]
struct Hold {
    /// The receiver of the snapshot.
    member: MemberId,
    /// The last log index in the snapshot.
    index: u64,
    /// When the hold expires; `None` while the snapshot is being sent.
    expires_at: Option<Instant>,
}

impl LogHolds {
    /// Holds the log after `index` for a member that receives a snapshot up to there. The hold
    /// starts to expire when the result is dropped.
    pub(super) fn add(&self, member: MemberId, index: u64) -> HoldGuard {
        let mut holds = self.0.lock();
        let number = holds.next;
        holds.next += 1;
        holds.holds.insert(number, Hold { member, index, expires_at: None });
        HoldGuard { holds: self.clone(), number }
    }

    /// Replication to this member has started, so openraft itself keeps the entries from now on.
    pub(super) fn replication_started(&self, member: MemberId) {
        self.0.lock().holds.retain(|_, hold| hold.member != member || hold.expires_at.is_none());
    }

    /// The lowest index that must be kept; `None` if no snapshot is being sent.
    pub(crate) fn lowest_index(&self) -> Option<u64> {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::LogNotHeldForSnapshot) {
            return None;
        }

        let now = Instant::now();
        let mut holds = self.0.lock();
        holds.holds.retain(|_, hold| hold.expires_at.is_none_or(|until| now < until));
        holds.holds.values().map(|hold| hold.index).min()
    }
}

/// A snapshot transfer in progress.
#[derive(Debug)]
pub(super) struct HoldGuard {
    holds: LogHolds,
    number: u64,
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        if let Some(hold) = self.holds.0.lock().holds.get_mut(&self.number) {
            hold.expires_at = Some(Instant::now() + HOLD_AFTER_SNAPSHOT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn log_is_held_during_a_snapshot_and_shortly_after() {
        let holds = LogHolds::default();
        assert_eq!(holds.lowest_index(), None);

        let two = MemberId::new(2);
        let three = MemberId::new(3);
        let one = holds.add(two, 70);
        let other = holds.add(three, 50);
        assert_eq!(holds.lowest_index(), Some(50));

        tokio::time::advance(HOLD_AFTER_SNAPSHOT * 2).await;
        holds.replication_started(three);
        assert_eq!(holds.lowest_index(), Some(50), "the snapshot is still being sent");

        drop(other);
        assert_eq!(holds.lowest_index(), Some(50), "replication has not started yet");

        holds.replication_started(three);
        assert_eq!(holds.lowest_index(), Some(70));

        // The first snapshot failed, and a second one is being sent.
        let again = holds.add(two, 90);
        drop(one);
        tokio::time::advance(HOLD_AFTER_SNAPSHOT).await;
        assert_eq!(holds.lowest_index(), Some(90));

        drop(again);
        tokio::time::advance(HOLD_AFTER_SNAPSHOT).await;
        assert_eq!(holds.lowest_index(), None);
    }
}
