//! Limits repeated log lines about the same subject to one a minute.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::limits::LOG_LIMITER_SUBJECTS_MAX;

/// Interval between two lines about the same subject. Clients and members that are rejected retry
/// many times a second.
const INTERVAL: Duration = Duration::from_secs(60);

/// Interval between two lines about new subjects once the table is full. If none were logged, an
/// unauthenticated caller with many names or addresses could hide all other rejections.
const OVERFLOW_INTERVAL: Duration = Duration::from_secs(1);

/// The time of the last line about each subject, for one kind of line. Clones share it.
#[derive(Clone, Debug)]
pub struct LogLimiter<K> {
    last_logged: Arc<Mutex<Vec<(K, Instant)>>>,
}

impl<K> Default for LogLimiter<K> {
    fn default() -> Self {
        Self { last_logged: Arc::default() }
    }
}

impl<K: Clone + PartialEq> LogLimiter<K> {
    /// Whether a line about this subject may be logged now. If so, it counts as logged.
    pub fn allows(&self, subject: &K) -> bool {
        self.allows_at(Instant::now(), subject)
    }

    fn allows_at(&self, now: Instant, subject: &K) -> bool {
        let mut last_logged = self.last_logged.lock();
        last_logged.retain(|(_, at)| now.saturating_duration_since(*at) < INTERVAL);

        let is_recent = |(_, at): &(K, Instant)| now.saturating_duration_since(*at) < OVERFLOW_INTERVAL;
        let is_overflowing =
            last_logged.len() >= LOG_LIMITER_SUBJECTS_MAX && last_logged.last().is_some_and(is_recent);
        if is_overflowing || last_logged.iter().any(|(of, _)| of == subject) {
            return false;
        }

        last_logged.push((subject.clone(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_lines_are_limited_per_subject() {
        let limiter = LogLimiter::default();
        let start = Instant::now();
        assert!(limiter.allows_at(start, &"one"));
        assert!(limiter.allows_at(start, &"other"));
        assert!(!limiter.allows_at(start + INTERVAL / 2, &"one"));
        assert!(limiter.allows_at(start + INTERVAL, &"one"));
    }

    #[test]
    fn memory_for_subjects_is_limited() {
        let limiter = LogLimiter::default();
        let start = Instant::now();
        let logged = (0..10_000).filter(|subject| limiter.allows_at(start, subject)).count();
        assert_eq!(logged, LOG_LIMITER_SUBJECTS_MAX);
        let later: Vec<_> =
            (0..10_000).filter(|subject| limiter.allows_at(start + OVERFLOW_INTERVAL, subject)).collect();
        assert_eq!(later, [LOG_LIMITER_SUBJECTS_MAX], "one new subject a second");
    }
}
