//! Measures how long this member leads, and how long the ensemble has no leader.
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::metrics::Metrics;

/// Tracks since when this member has been the leader.
#[derive(Debug, Default)]
pub struct LeadershipMetrics {
    since: Mutex<Option<Instant>>,
    /// When the search for a leader started, or `None` while one is known.
    searching_since: Mutex<Option<Instant>>,
}

impl LeadershipMetrics {
    /// How long this member has led, or `None` if it does not lead.
    pub fn uptime(&self) -> Option<Duration> {
        self.since.lock().map(|since| since.elapsed())
    }

    /// Records whether this member `leads`, and since when it has had no leader, if it has none.
    pub fn update(&self, leads: bool, leaderless_since: Option<Instant>, metrics: &Metrics) {
        metrics.is_leader.store(leads, Relaxed);
        let mut since = self.since.lock();
        *since = leads.then(|| since.unwrap_or_else(Instant::now));

        let mut searching_since = self.searching_since.lock();
        if leaderless_since.is_some() {
            if searching_since.is_none() {
                *searching_since = leaderless_since;
                metrics.counts.looking_count.inc();
            }
            return;
        }

        let Some(started) = searching_since.take() else { return };
        let took = started.elapsed();
        let summaries = &metrics.summaries;
        summaries.election_time.record_duration(took);
        summaries.unavailable_time.record_duration(took);
        if leads {
            summaries.leader_unavailable_time.record_duration(took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Value;

    fn recorded(metrics: &Metrics, name: &str) -> u64 {
        let sample = metrics.samples().into_iter().find(|sample| sample.name == name).expect("a reading");
        match sample.value {
            Value::Count(count) => count,
            Value::Summary { distribution: (distribution, _), .. } => distribution.count,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_leader_search_is_recorded_once() {
        let leadership = LeadershipMetrics::default();
        let metrics = Metrics::default();
        let look = || leadership.update(false, Some(Instant::now()), &metrics);
        let find = |leads| leadership.update(leads, None, &metrics);

        look();
        look();
        find(false);
        find(false);
        assert_eq!(leadership.uptime(), None);

        look();
        find(true);
        assert!(leadership.uptime().is_some());
        for (name, times) in [
            ("looking_count", 2),
            ("election_time", 2),
            ("unavailable_time", 2),
            ("leader_unavailable_time", 1),
        ] {
            assert_eq!(recorded(&metrics, name), times, "{name}");
        }

        find(false);
        assert_eq!(leadership.uptime(), None);
    }
}
