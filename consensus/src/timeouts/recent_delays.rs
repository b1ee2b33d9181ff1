//! Tracks the recurring delay of each member's messages.
//!
//! A lossy link, a full queue or a CPU quota delays some messages repeatedly, while the
//! shortest round trip stays short. A single delay says nothing about the next: the member may have
//! been paused once.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use proto::limits::PEER_DELAY_MAX;
use tokio::time::Instant;

/// Delays that end within this time are one event, such as all replies after a pause.
const EVENT_DURATION: Duration = Duration::from_secs(1);

/// How long an event is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(20);

/// The start and the longest delay of each recent event, oldest first.
type Events = VecDeque<(Instant, Duration)>;

/// The delays of the other members. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentDelays(Arc<Mutex<BTreeMap<MemberId, Events>>>);

impl RecentDelays {
    pub(super) fn record(&self, member: MemberId, delay: Duration) {
        let mut members = self.0.lock();
        let events = members.entry(member).or_default();
        match events.back_mut() {
            Some((began_at, longest)) if began_at.elapsed() < EVENT_DURATION => {
                *longest = delay.max(*longest);
            }
            _ => {
                events.retain(|(began_at, _)| began_at.elapsed() < REMEMBERED_FOR);
                events.push_back((Instant::now(), delay));
            }
        }
    }

    /// The longest delay that this member has had twice.
    pub(super) fn of(&self, member: MemberId) -> Duration {
        self.0.lock().get(&member).map_or(Duration::ZERO, second_longest)
    }

    /// The longest of these delays among the members for which `counts` is true.
    pub(super) fn longest(&self, counts: impl Fn(MemberId) -> bool) -> Duration {
        let members = self.0.lock();
        let delays = members.iter().filter(|(member, _)| counts(**member));
        delays.map(|(_, events)| second_longest(events)).max().unwrap_or_default()
    }
}

fn second_longest(events: &Events) -> Duration {
    let now = Instant::now();
    let mut longest = Duration::ZERO;
    let mut second = Duration::ZERO;

    for (_, delay) in events.iter().filter(|(began_at, _)| now - *began_at < REMEMBERED_FOR) {
        second = second.max(longest.min(*delay));
        longest = longest.max(*delay);
    }

    second.min(PEER_DELAY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delay_counts_while_it_recurs() {
        let delays = RecentDelays::default();
        let member = MemberId::new(2);
        // Each row is (seconds since the last row, sample, delay afterwards), in milliseconds.
        let rows = [
            (0, 900, 0),
            (0, 800, 0),
            (1, 5, 5),
            (1, 300, 300),
            (1, 7_000, 900),
            (1, 7_000, 1_000),
            (30, 5, 0),
        ];
        for (seconds, sample, expected) in rows {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            delays.record(member, Duration::from_millis(sample));
            assert_eq!(delays.of(member).as_millis(), expected, "after {sample} ms");
        }
    }
}
