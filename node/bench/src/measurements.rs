//! Records latencies, errors and throughput over time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::mix::SampleKind;

/// Resolution of the throughput over time.
pub(crate) const SLICE: Duration = Duration::from_millis(100);

/// Longest latency that is recorded. Longer ones are clamped to it.
const LATENCY_MAX: Duration = Duration::from_secs(600);

/// The measurements of one thread, or of all together.
#[derive(Clone, Debug)]
pub(crate) struct Measurements {
    /// Start of the measurement. Earlier replies are ignored.
    start: Instant,
    latencies: [Option<Box<Histogram<u64>>>; SampleKind::COUNT],
    /// Number of replies in each [`SLICE`] since the start.
    slices: Vec<u64>,
    /// Number of replies with each error code.
    pub(crate) errors_by_code: BTreeMap<i32, u64>,
    /// Requests without a reply, because the connection failed or the server was too slow.
    pub(crate) unanswered: u64,
    /// Number of watch events.
    pub(crate) events: u64,
    /// Number of connection failures.
    pub(crate) broken_connections: u64,
}

impl Measurements {
    /// Creates empty measurements that begin at `start`.
    pub(crate) const fn new(start: Instant) -> Self {
        Self {
            start,
            latencies: [const { None }; SampleKind::COUNT],
            slices: Vec::new(),
            errors_by_code: BTreeMap::new(),
            unanswered: 0,
            events: 0,
            broken_connections: 0,
        }
    }

    /// Returns the start of the measurement.
    pub(crate) const fn start(&self) -> Instant {
        self.start
    }

    /// Records a reply that was received at `now`, to a request that was due at `since`.
    pub(crate) fn record_reply(&mut self, kind: SampleKind, since: Instant, now: Instant, code: i32) {
        let Some(at) = now.checked_duration_since(self.start) else { return };

        let slice = usize::try_from(at.as_millis() / SLICE.as_millis()).unwrap_or(usize::MAX);
        if slice >= self.slices.len() {
            self.slices.resize(slice + 1, 0);
        }
        self.slices[slice] += 1;

        if code != 0 {
            *self.errors_by_code.entry(code).or_default() += 1;
        }

        let took = now.saturating_duration_since(since).min(LATENCY_MAX);
        let latencies = self.latencies[kind as usize].get_or_insert_with(|| Box::new(histogram()));
        latencies.saturating_record(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX).max(1));
    }

    /// Adds the measurements of another thread.
    pub(crate) fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.latencies.iter_mut().zip(&other.latencies) {
            if let Some(theirs) = theirs {
                // Cannot fail, because both histograms have the same bounds.
                let _added = mine.get_or_insert_with(|| Box::new(histogram())).add(&**theirs);
            }
        }

        self.slices.resize(self.slices.len().max(other.slices.len()), 0);
        for (mine, theirs) in self.slices.iter_mut().zip(&other.slices) {
            *mine += theirs;
        }

        self.events += other.events;
        self.add_errors(other);
    }

    /// Adds only the errors of other measurements.
    pub(crate) fn add_errors(&mut self, other: &Self) {
        for (code, count) in &other.errors_by_code {
            *self.errors_by_code.entry(*code).or_default() += count;
        }
        self.unanswered += other.unanswered;
        self.broken_connections += other.broken_connections;
    }

    /// Returns the latencies of each type that occurred, in nanoseconds.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = (SampleKind, &Histogram<u64>)> {
        SampleKind::ALL
            .into_iter()
            .zip(&self.latencies)
            .filter_map(|(kind, histogram)| Some((kind, &**histogram.as_ref()?)))
    }

    /// Returns the latencies of all types together, in nanoseconds.
    pub(crate) fn all(&self) -> Histogram<u64> {
        let mut all = histogram();
        for (_, latencies) in self.latencies() {
            let _added = all.add(latencies);
        }
        all
    }

    /// Returns the number of replies in each [`SLICE`].
    pub(crate) fn slices(&self) -> &[u64] {
        &self.slices
    }
}

fn histogram() -> Histogram<u64> {
    #[expect(clippy::expect_used, reason = "the bounds are valid constants")]
    Histogram::new_with_bounds(1, LATENCY_MAX.as_nanos() as u64, 3).expect("valid histogram bounds")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_recorded_by_kind_and_time() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut one = Measurements::new(start);
        let mut other = Measurements::new(start);

        one.record_reply(SampleKind::Get, at(10), at(20), 0);
        one.record_reply(SampleKind::Set, at(100), at(250), -101);
        other.record_reply(SampleKind::Get, at(200), at(230), 0);
        one.add(&other);

        assert_eq!(one.slices(), [1, 0, 2]);
        assert_eq!(one.errors_by_code, BTreeMap::from([(-101, 1)]));
        let counts: Vec<_> = one
            .latencies()
            .map(|(kind, latencies)| (kind, latencies.len(), latencies.max() / 1_000_000))
            .collect();
        assert_eq!(counts, [(SampleKind::Get, 2, 30), (SampleKind::Set, 1, 150)]);
        assert_eq!(one.all().len(), 3);
    }

    #[test]
    fn replies_before_the_start_are_ignored() {
        let start = Instant::now() + Duration::from_secs(1);
        let mut measurements = Measurements::new(start);
        measurements.record_reply(
            SampleKind::Get,
            start,
            start.checked_sub(Duration::from_millis(1)).unwrap_or(start),
            0,
        );
        assert_eq!((measurements.all().len(), measurements.slices().len()), (0, 0));
    }
}
