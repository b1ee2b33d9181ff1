//! Measures how long work has been unfinished.
//!
//! A duration that is recorded at the end of the work misses the worst case: work that never ends.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the duration of finished work is used as an estimate for the next.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

/// The running work of one kind. Any thread can read it. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct WorkClock(Arc<Mutex<Times>>);

#[derive(Debug, Default)]
struct Times {
    /// When each running piece of work began, oldest first.
    running: Vec<Instant>,
    /// When the last piece ended, and how long it took.
    last: Option<(Instant, Duration)>,
}

/// A piece of work, which runs until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct RunningWork {
    clock: WorkClock,
    began_at: Instant,
}

impl WorkClock {
    /// Records that a piece of work begins.
    pub fn begin(&self) -> RunningWork {
        let mut times = self.0.lock();
        let began_at = Instant::now();
        times.running.push(began_at);
        RunningWork { clock: self.clone(), began_at }
    }

    /// The age of the oldest running work; zero if none runs.
    pub fn age(&self) -> Duration {
        self.0.lock().running.first().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Whether any work runs.
    pub fn is_running(&self) -> bool {
        !self.0.lock().running.is_empty()
    }

    /// How long work takes at present: the age, or the duration of recent work if that is longer.
    pub fn duration(&self) -> Duration {
        let last = self.0.lock().last.filter(|(ended_at, _)| ended_at.elapsed() < REMEMBERED_FOR);
        last.map_or(Duration::ZERO, |(_, took)| took).max(self.age())
    }
}

impl Drop for RunningWork {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut times = self.clock.0.lock();
        if let Some(position) = times.running.iter().position(|began_at| *began_at == self.began_at) {
            times.running.remove(position);
        }
        times.last = Some((now, now - self.began_at));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn age_is_that_of_the_oldest_running_work() {
        let clock = WorkClock::default();
        let first = clock.begin();
        advance(2 * SECOND).await;
        let second = clock.begin();
        advance(SECOND).await;
        assert_eq!(clock.age(), 3 * SECOND);

        drop(first);
        assert_eq!((clock.age(), clock.duration()), (SECOND, 3 * SECOND));

        drop(second);
        assert_eq!((clock.age(), clock.duration()), (Duration::ZERO, SECOND));

        advance(REMEMBERED_FOR).await;
        assert_eq!(clock.duration(), Duration::ZERO, "the disk may have recovered");
    }
}
