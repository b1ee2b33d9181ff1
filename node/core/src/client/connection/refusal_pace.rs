//! Paces the replies that refuse a request at a limit.
//!
//! Some recipes repeat a failed request without a pause. Curator's caches do that with `addWatch`,
//! and its `PersistentNode` with `create`. At a limit that lasts, they would keep the client, its
//! member and the log busy. So only the first refusals of a connection are prompt.
//!
//! The client's other replies wait behind a refusal. So all refusals that are ready go out
//! together, and the pause after them has an upper limit, however many they were.

use std::time::Duration;

use proto::limits::{PROMPT_REFUSALS_MAX, REFUSAL_INTERVAL, REFUSAL_PAUSE_MAX};
use tokio::time::Instant;

/// The session timeout divided by this limits a pause too, because pings wait behind it.
const PAUSE_DIVISOR: u32 = 8;

/// The refusals of one connection.
#[derive(Debug)]
pub(super) struct RefusalPace {
    pause_max: Duration,
    /// When the refusals so far would have ended, at one in each [`REFUSAL_INTERVAL`].
    busy_until: Instant,
    /// The refusals that are left of those that were admitted together.
    admitted: usize,
    /// When the next refusal may be sent, if one waits.
    pub(super) paused_until: Option<Instant>,
}

impl RefusalPace {
    pub(super) fn new(timeout: Duration, now: Instant) -> Self {
        let pause_max = REFUSAL_PAUSE_MAX.min(timeout / PAUSE_DIVISOR);
        Self { pause_max, busy_until: now, admitted: 0, paused_until: None }
    }

    /// Returns whether the next refusal may be sent. `count_ready` counts it and those behind it.
    pub(super) fn admit(&mut self, now: Instant, count_ready: impl FnOnce() -> usize) -> bool {
        if self.admitted == 0 {
            let prompt_until = now + REFUSAL_INTERVAL * (PROMPT_REFUSALS_MAX - 1);
            if self.busy_until > prompt_until {
                self.paused_until = Some(now + (self.busy_until - prompt_until));
                return false;
            }

            self.admitted = count_ready();
            let cost = REFUSAL_INTERVAL * u32::try_from(self.admitted).unwrap_or(u32::MAX);
            self.busy_until = (self.busy_until.max(now) + cost).min(prompt_until + self.pause_max);
        }
        self.admitted -= 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// The pause before each round of a client that repeats so many requests when they are refused.
    fn pauses(pace: &mut RefusalPace, now: &mut Instant, requests: usize, rounds: u32) -> Vec<Duration> {
        Vec::from_iter((0..rounds).map(|_| {
            let began = *now;
            for left in (1..=requests).rev() {
                while !pace.admit(*now, || left) {
                    *now = pace.paused_until.take().unwrap();
                }
            }
            *now - began
        }))
    }

    #[test]
    fn first_refusals_are_prompt_also_after_a_quiet_time() {
        let mut now = Instant::now();
        let mut pace = RefusalPace::new(TIMEOUT, now);
        for _ in 0..2 {
            assert!(pauses(&mut pace, &mut now, 1, PROMPT_REFUSALS_MAX).iter().all(Duration::is_zero));
            assert_eq!(pauses(&mut pace, &mut now, 1, 3), [REFUSAL_INTERVAL; 3]);
            now += REFUSAL_INTERVAL * PROMPT_REFUSALS_MAX;
        }
    }

    #[test]
    fn many_loops_share_one_bounded_pause() {
        for (timeout, pause) in
            [(TIMEOUT, REFUSAL_PAUSE_MAX), (Duration::from_secs(2), Duration::from_millis(250))]
        {
            let mut now = Instant::now();
            let mut pace = RefusalPace::new(timeout, now);
            assert_eq!(pauses(&mut pace, &mut now, 500, 3), [Duration::ZERO, pause, pause]);
        }
    }
}
