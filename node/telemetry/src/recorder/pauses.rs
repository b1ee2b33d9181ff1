//! Detects pauses of the whole process, caused by swapping, a frozen container or a busy host.
//!
//! A pause lengthens the fsync or apply that it interrupts, which then looks like the cause of the
//! delay. A runtime timer cannot tell the two apart, because a long apply also blocks the runtime's
//! threads. The detector therefore has a dedicated thread, which waits for neither the state nor a
//! disk.
use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::limits::{PAUSE_CHECK_INTERVAL, PAUSE_MIN};

/// Tracks when the process was last paused. It detects nothing before [`Self::start`].
#[derive(Debug, Default)]
pub struct PauseDetector(Arc<Mutex<WakeUps>>);

/// Stops the detector's thread when dropped.
#[derive(Debug)]
pub struct PauseDetectorGuard {
    _stop: mpsc::Sender<Infallible>,
}

impl PauseDetector {
    /// Starts the thread.
    pub fn start(&self) -> io::Result<PauseDetectorGuard> {
        let (stop, stopped) = mpsc::channel();
        let wake_ups = self.0.clone();
        std::thread::Builder::new().name("pause detector".to_owned()).spawn(move || {
            while stopped.recv_timeout(PAUSE_CHECK_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                wake_ups.lock().record(Instant::now());
            }
            *wake_ups.lock() = WakeUps::default();
        })?;
        Ok(PauseDetectorGuard { _stop: stop })
    }

    /// The duration of work that has just ended, minus the last pause that interrupted it.
    pub fn without_pause(&self, took: Duration) -> Duration {
        // Nearly all work is too short to contain a pause, and needs no lock and no clock.
        if took <= PAUSE_MIN {
            return took;
        }
        self.0.lock().without_pause(took, Instant::now())
    }

    /// The longest delay of the thread's timer since the last call.
    pub fn take_longest_delay(&self) -> Duration {
        self.0.lock().take_longest_delay(Instant::now())
    }
}

/// The wake-ups of the detector's thread. After a pause, other threads may run before it does, so
/// every query also considers the time since the last wake-up.
#[derive(Debug, Default)]
struct WakeUps {
    last: Option<Instant>,
    /// The wake-ups before and after the last pause. Its exact start between them is unknown.
    last_pause: Option<Range<Instant>>,
    longest_delay: Duration,
}

impl WakeUps {
    fn record(&mut self, now: Instant) {
        self.last_pause = self.newest_pause(now);
        self.longest_delay = self.longest_delay.max(self.delay(now));
        self.last = Some(now);
    }

    fn without_pause(&self, took: Duration, now: Instant) -> Duration {
        let pause = self.newest_pause(now).filter(|pause| now - pause.end < took);
        pause.map_or(took, |pause| took.saturating_sub(pause.end - pause.start))
    }

    fn take_longest_delay(&mut self, now: Instant) -> Duration {
        std::mem::take(&mut self.longest_delay).max(self.delay(now))
    }

    fn newest_pause(&self, now: Instant) -> Option<Range<Instant>> {
        match self.last {
            Some(last) if self.delay(now) > PAUSE_MIN => Some(last..now),
            _ => self.last_pause.clone(),
        }
    }

    /// How long the next wake-up is overdue.
    fn delay(&self, now: Instant) -> Duration {
        self.last.map_or(Duration::ZERO, |last| now.saturating_duration_since(last + PAUSE_CHECK_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn woken_at(start: Instant, times: &[u64]) -> WakeUps {
        let mut wake_ups = WakeUps::default();
        times.iter().for_each(|time| wake_ups.record(start + ms(*time)));
        wake_ups
    }

    #[test]
    fn work_loses_only_a_pause_that_interrupted_it() {
        let start = Instant::now();
        for (case, times, work, expected) in [
            ("no thread", &[][..], 0..900, 900),
            ("slow work", &[0, 100, 250, 350], 0..400, 400),
            ("paused work", &[0, 900], 50..901, 0),
            ("paused work ends before the thread runs", &[0], 50..901, 0),
            ("slow and paused work", &[0, 100, 900, 1_000], 0..1_050, 250),
            ("slow work after a pause", &[0, 900, 1_000, 1_100], 950..1_150, 200),
        ] {
            let took = woken_at(start, times).without_pause(ms(work.end - work.start), start + ms(work.end));
            assert_eq!(took, ms(expected), "{case}");
        }
    }

    #[test]
    fn pause_between_two_samples_is_reported() {
        let start = Instant::now();
        let mut wake_ups = woken_at(start, &[0, 100, 800, 900]);
        assert_eq!(wake_ups.take_longest_delay(start + ms(950)), ms(600));
        assert_eq!(wake_ups.take_longest_delay(start + ms(990)), ms(0));
        assert_eq!(wake_ups.take_longest_delay(start + ms(1_500)), ms(500), "before the thread runs");
    }
}
