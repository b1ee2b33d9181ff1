//! Measures how long this member leads, and how long the ensemble has no leader.
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use consensus::{Role, Status, watch_channel};
use parking_lot::Mutex;

use crate::metrics::Metrics;

/// Tracks since when this member has been the leader.
#[derive(Debug, Default)]
pub struct LeadershipMetrics {
    since: Mutex<Option<Instant>>,
}

impl LeadershipMetrics {
    /// How long this member has led, or `None` if it does not lead.
    pub fn uptime(&self) -> Option<Duration> {
        self.since.lock().map(|since| since.elapsed())
    }

    /// Records metrics until the consensus layer stops.
    pub async fn run(self: Arc<Self>, mut status: watch_channel::Receiver<Status>, metrics: Arc<Metrics>) {
        let mut search = LeaderSearch::default();
        loop {
            self.update(&status.borrow_and_update().clone(), &mut search, &metrics);
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    fn update(&self, status: &Status, search: &mut LeaderSearch, metrics: &Metrics) {
        let leads = status.role == Role::Leader;
        metrics.is_leader.store(leads, Relaxed);
        let mut since = self.since.lock();
        *since = leads.then(|| since.unwrap_or_else(Instant::now));

        if status.leader.is_none() {
            if search.since.is_none() {
                search.since = Some(status.leaderless_since.unwrap_or_else(Instant::now));
                metrics.counts.looking_count.inc();
            }
            return;
        }

        let Some(started) = search.since.take() else { return };
        let took = started.elapsed();
        let summaries = &metrics.summaries;
        summaries.election_time.record_duration(took);
        summaries.unavailable_time.record_duration(took);
        if leads {
            summaries.leader_unavailable_time.record_duration(took);
        }
    }
}

/// A search for a leader.
#[derive(Debug, Default)]
struct LeaderSearch {
    /// When the search started, or `None` while a leader is known.
    since: Option<Instant>,
}

#[cfg(test)]
mod tests {
    use proto::MemberId;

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
        let mut search = LeaderSearch::default();
        let status = |role, leader: Option<u64>| Status {
            role,
            leader: leader.map(MemberId::new),
            ..Status::default()
        };
        let mut update = |role, leader| leadership.update(&status(role, leader), &mut search, &metrics);

        update(Role::Looking, None);
        update(Role::Looking, None);
        update(Role::Follower, Some(2));
        update(Role::Follower, Some(2));
        assert_eq!(leadership.uptime(), None);

        update(Role::Looking, None);
        update(Role::Leader, Some(1));
        assert!(leadership.uptime().is_some());
        for (name, times) in [
            ("looking_count", 2),
            ("election_time", 2),
            ("unavailable_time", 2),
            ("leader_unavailable_time", 1),
        ] {
            assert_eq!(recorded(&metrics, name), times, "{name}");
        }

        update(Role::Follower, Some(2));
        assert_eq!(leadership.uptime(), None);
    }
}
