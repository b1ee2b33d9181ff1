//! Lets the periodic tasks of a member wake together.
//!
//! An idle thread needs more CPU time to wake up than for the checks that it then runs.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};

/// Starts all periods at the same instant, so that a 200 ms tick coincides with a 100 ms tick.
#[derive(Clone, Copy, Debug)]
pub struct Metronome {
    started_at: Instant,
}

impl Metronome {
    /// Starts the beat now.
    pub fn start() -> Self {
        Self { started_at: Instant::now() }
    }

    /// Ticks at once, and then at the end of each period.
    pub fn ticks(self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.started_at, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Sleeps until the current period ends.
    pub async fn next_beat(self, period: Duration) {
        let passed = self.started_at.elapsed().as_nanos() % period.as_nanos();
        sleep(period - Duration::from_nanos_u128(passed)).await;
    }
}
