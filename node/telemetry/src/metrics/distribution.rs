//! Computes distributions: count, sum, minimum, maximum and quantiles.
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// Quantiles cover the last one to two windows. Quantiles since the start would say nothing about a
/// server that has been running for months.
const WINDOW: Duration = Duration::from_secs(300);

/// The significant digits of a quantile, for an error of at most 1%.
const DIGITS: u8 = 2;

/// Larger amounts are clamped to this value for quantiles. It is an hour in microseconds, and
/// limits a histogram to 27 kB.
const AMOUNT_MAX: u64 = 3_600_000_000;

/// Count, sum, minimum and maximum of recorded amounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Distribution {
    /// Number of recorded amounts.
    pub count: u64,
    /// Their sum.
    pub sum: u64,
    /// The smallest amount, or `u64::MAX` without any.
    pub min: u64,
    /// The largest amount.
    pub max: u64,
}

impl Default for Distribution {
    fn default() -> Self {
        Self { count: 0, sum: 0, min: u64::MAX, max: 0 }
    }
}

impl Distribution {
    /// Records `amount` the given number of times.
    pub fn add(&mut self, amount: u64, times: u64) {
        self.merge(&Self { count: times, sum: amount.saturating_mul(times), min: amount, max: amount });
    }

    /// Adds the amounts of another distribution.
    pub fn merge(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        self.sum = self.sum.saturating_add(other.sum);
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
    }

    /// The smallest amount, or zero without any.
    pub fn min_or_zero(&self) -> u64 {
        if self.count == 0 { 0 } else { self.min }
    }

    /// The mean, or zero without any amounts.
    #[expect(clippy::cast_precision_loss, reason = "a mean needs no more than 52 bits")]
    pub fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum as f64 / self.count as f64 }
    }
}

/// Quantiles over the last few minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quantiles {
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 95th percentile.
    pub p95: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p999: u64,
}

/// A distribution of all amounts, with quantiles over the last few minutes.
#[derive(Clone, Debug)]
pub(crate) struct WindowedDistribution {
    all: Distribution,
    current: Histogram<u64>,
    previous: Histogram<u64>,
    since: Instant,
}

impl Default for WindowedDistribution {
    fn default() -> Self {
        Self {
            all: Distribution::default(),
            current: histogram(),
            previous: histogram(),
            since: Instant::now(),
        }
    }
}

impl WindowedDistribution {
    /// Records `amount` the given number of times.
    pub(crate) fn add(&mut self, amount: u64, times: u64, now: Instant) {
        self.rotate(now);
        self.all.add(amount, times);
        // This cannot fail: the histogram resizes itself, and `AMOUNT_MAX` is within its range.
        let _ = self.current.record_n(amount.min(AMOUNT_MAX), times);
    }

    /// Adds the amounts of another distribution. Its recent ones count as recorded at `now`.
    pub(crate) fn merge(&mut self, other: &Self, now: Instant) {
        self.rotate(now);
        self.all.merge(&other.all);
        for window in other.recent_windows(now) {
            // This cannot fail either, because histograms resize themselves.
            let _ = self.current.add(window);
        }
    }

    /// The distribution and its quantiles.
    pub(crate) fn get(&self, now: Instant) -> (Distribution, Quantiles) {
        let all = self.all;
        let mut windows = self.recent_windows(now);
        let Some(first) = windows.next() else { return (all, Quantiles::default()) };
        let both = windows.next().map(|second| first.clone() + second);
        let recent = both.as_ref().unwrap_or(first);

        // A histogram returns the upper bound of a bucket, which may exceed the largest amount.
        let quantile = |fraction: f64| recent.value_at_quantile(fraction).min(all.max);
        let [p50, p90, p95, p99, p999] = [0.5, 0.9, 0.95, 0.99, 0.999].map(quantile);
        (all, Quantiles { p50, p90, p95, p99, p999 })
    }

    /// The histograms with amounts that would remain after a rotation at `now`.
    fn recent_windows(&self, now: Instant) -> impl Iterator<Item = &Histogram<u64>> {
        let age = now.saturating_duration_since(self.since);
        let windows = [(&self.current, 2 * WINDOW), (&self.previous, WINDOW)].into_iter();
        windows
            .filter(move |(window, age_max)| age < *age_max && !window.is_empty())
            .map(|(window, _)| window)
    }

    /// Starts a new window if the current one is over.
    fn rotate(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.since);
        if age < WINDOW {
            return;
        }

        std::mem::swap(&mut self.current, &mut self.previous);
        self.current.reset();
        if age >= 2 * WINDOW {
            self.previous.reset();
        }
        self.since = now;
    }
}

/// Creates an empty histogram, which allocates more memory as amounts grow.
fn histogram() -> Histogram<u64> {
    #[expect(clippy::expect_used, reason = "up to five digits are valid")]
    Histogram::new(DIGITS).expect("a valid number of digits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_match_the_recorded_amounts() {
        let mut measured = WindowedDistribution::default();
        let now = Instant::now();
        assert_eq!(measured.get(now), (Distribution::default(), Quantiles::default()));

        (1..=1_000).for_each(|amount| measured.add(amount, 1, now));
        let (all, quantiles) = measured.get(now);
        assert_eq!((all.count, all.sum, all.min, all.max), (1_000, 500_500, 1, 1_000));
        assert!((all.mean() - 500.5).abs() < 1e-9);
        for (quantiles, exact) in
            [(quantiles.p50, 500), (quantiles.p90, 900), (quantiles.p99, 990), (quantiles.p999, 999)]
        {
            assert!(quantiles.abs_diff(exact) <= exact / 100, "{quantiles} instead of {exact}");
        }
    }

    #[test]
    fn quantiles_forget_old_amounts_and_sums_do_not() {
        let mut measured = WindowedDistribution::default();
        let start = Instant::now();
        measured.add(7_000, 10, start);
        measured.add(3, 1, start + WINDOW);

        assert_eq!(measured.get(start + WINDOW).1.p50, 7_000);
        let (all, quantiles) = measured.get(start + 2 * WINDOW);
        assert_eq!((all.count, all.max, quantiles.p50, quantiles.p999), (11, 7_000, 3, 3));
        assert_eq!(measured.get(start + 5 * WINDOW).1, Quantiles::default());
    }

    #[test]
    fn histogram_size_is_bounded() {
        let mut measured = WindowedDistribution::default();
        let now = Instant::now();
        measured.add(u64::MAX, 2, now);
        measured.add(0, 1, now);

        assert!(measured.current.distinct_values() < 4_096, "{} cells", measured.current.distinct_values());
        let (all, _) = measured.get(now);
        assert_eq!((all.min, all.max, all.sum), (0, u64::MAX, u64::MAX));
    }

    #[test]
    fn empty_distribution_has_zero_minimum_and_mean() {
        assert_eq!((Distribution::default().min_or_zero(), Distribution::default().mean()), (0, 0.0));
    }
}
