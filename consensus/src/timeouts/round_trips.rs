//! Keeps the shortest and the mean recent round trip to each other member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use tokio::time::Instant;

/// A sample is kept for one to two periods. Most samples include some processing delay, so only the
/// shortest one is close to the network's round trip.
const PERIOD: Duration = Duration::from_secs(10);

/// The round trips to the other members. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoundTrips(Arc<Mutex<Measurements>>);

#[derive(Debug, Default)]
struct Measurements {
    samples: BTreeMap<MemberId, Samples>,
    /// The current voters. Empty until the membership is known; then every member counts as one.
    voters: BTreeSet<MemberId>,
}

/// The samples of the current and of the previous period.
#[derive(Clone, Copy, Debug)]
struct Samples {
    period_began: Instant,
    last_sample: Instant,
    current: Period,
    previous: Period,
}

/// A summary of the samples of one period.
#[derive(Clone, Copy, Debug)]
struct Period {
    shortest: Duration,
    sum: Duration,
    count: u32,
}

const EMPTY: Period = Period { shortest: Duration::MAX, sum: Duration::ZERO, count: 0 };

impl RoundTrips {
    /// Records how long a member took to answer a call.
    pub(crate) fn record(&self, member: MemberId, time: Duration) {
        let now = Instant::now();
        let first = Samples { period_began: now, last_sample: now, current: EMPTY, previous: EMPTY };
        let mut measurements = self.0.lock();
        let samples = measurements.samples.entry(member).or_insert(first);
        if now.duration_since(samples.period_began) >= PERIOD {
            *samples = Samples { previous: samples.current, ..first };
        }

        let Period { shortest, sum, count } = samples.current;
        samples.current = Period { shortest: shortest.min(time), sum: sum + time, count: count + 1 };
        samples.last_sample = now;
    }

    /// The mean round trips to all members that have answered.
    pub(crate) fn means(&self) -> BTreeMap<MemberId, Duration> {
        self.0.lock().samples.iter().map(|(member, samples)| (*member, samples.mean())).collect()
    }

    /// The round trip to a member. `None` if it has never answered.
    pub(crate) fn get(&self, member: MemberId) -> Option<Duration> {
        self.0.lock().samples.get(&member).map(Samples::shortest)
    }

    /// The round trips to all members that have answered.
    pub(crate) fn all(&self) -> BTreeMap<MemberId, Duration> {
        self.0.lock().samples.iter().map(|(member, samples)| (*member, samples.shortest())).collect()
    }

    /// The longest round trip to a voter, or zero if none has answered.
    pub(crate) fn to_farthest_voter(&self) -> Duration {
        let measurements = self.0.lock();
        let voters = measurements.samples.iter().filter(|(member, _)| measurements.is_voter(**member));
        voters.map(|(_, samples)| samples.shortest()).max().unwrap_or_default()
    }

    /// Whether this member's distance counts for a quorum.
    pub(crate) fn is_voter(&self, member: MemberId) -> bool {
        self.0.lock().is_voter(member)
    }

    /// Records which members vote.
    pub(crate) fn set_voters(&self, voters: BTreeSet<MemberId>) {
        self.0.lock().voters = voters;
    }

    /// Whether a member has answered so recently that no measurement is needed.
    pub(crate) fn is_recent(&self, member: MemberId) -> bool {
        let measurements = self.0.lock();
        measurements.samples.get(&member).is_some_and(|samples| samples.last_sample.elapsed() < PERIOD / 2)
    }
}

impl Measurements {
    fn is_voter(&self, member: MemberId) -> bool {
        self.voters.is_empty() || self.voters.contains(&member)
    }
}

impl Samples {
    fn shortest(&self) -> Duration {
        self.current.shortest.min(self.previous.shortest)
    }

    fn mean(&self) -> Duration {
        (self.current.sum + self.previous.sum) / (self.current.count + self.previous.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: MemberId = MemberId::new(2);
    const FAR: MemberId = MemberId::new(3);

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[tokio::test(start_paused = true)]
    async fn shortest_recent_sample_counts() {
        let round_trips = RoundTrips::default();
        assert_eq!(round_trips.get(NEAR), None);

        for sample in [30, 10, 20] {
            round_trips.record(NEAR, millis(sample));
        }
        assert_eq!(round_trips.get(NEAR), Some(millis(10)));
        assert_eq!(round_trips.means()[&NEAR], millis(20));

        tokio::time::advance(PERIOD).await;
        round_trips.record(NEAR, millis(200));
        assert_eq!(round_trips.get(NEAR), Some(millis(10)), "it may be a single slow answer");

        tokio::time::advance(PERIOD).await;
        round_trips.record(NEAR, millis(210));
        assert_eq!(round_trips.get(NEAR), Some(millis(200)), "the path has become longer");
        assert_eq!(round_trips.means()[&NEAR], millis(205));
    }

    #[tokio::test(start_paused = true)]
    async fn last_known_round_trip_stays_while_a_member_is_silent() {
        let round_trips = RoundTrips::default();
        round_trips.record(NEAR, millis(10));
        assert!(round_trips.is_recent(NEAR));

        tokio::time::advance(10 * PERIOD).await;
        assert_eq!(round_trips.get(NEAR), Some(millis(10)));
        assert!(!round_trips.is_recent(NEAR));
    }

    #[test]
    fn distance_of_observers_does_not_count() {
        let round_trips = RoundTrips::default();
        assert_eq!(round_trips.to_farthest_voter(), Duration::ZERO);

        round_trips.record(NEAR, millis(10));
        round_trips.record(FAR, millis(300));
        assert_eq!(round_trips.to_farthest_voter(), millis(300));

        round_trips.set_voters([NEAR].into());
        assert_eq!(round_trips.to_farthest_voter(), millis(10));
    }
}
