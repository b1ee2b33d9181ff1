//! Decides when a connection proposes its next watch update.
//!
//! A *watch update* is a log entry that replicates the watches which a client has set and removed.
//! Each update costs an fsync on all members, and a client that fills a cache would cause one with
//! every read. But if the member is killed while an update waits, a client that does not list its
//! watches again loses them. So the first few updates are proposed promptly, and only a sustained
//! stream is delayed, whether it comes from one connection or from many. Delayed updates of all
//! connections are due at the same moments, so that they share log entries: at the end of each
//! *round* of [`WATCH_UPDATE_DELAY_MAX`].

use std::time::Duration;

use parking_lot::Mutex;
use proto::limits::{PROMPT_WATCH_UPDATE_INTERVAL, PROMPT_WATCH_UPDATES_MAX, WATCH_UPDATE_DELAY_MAX};
use tokio::time::Instant;

/// The pace of the watch updates of one connection, or of all together.
#[derive(Debug)]
pub(crate) struct UpdatePace {
    /// When the token bucket of prompt updates is full again. Each prompt update postpones that.
    full_at: Instant,
}

impl UpdatePace {
    /// Creates a pace that may propose all its prompt updates.
    pub(crate) const fn new(now: Instant) -> Self {
        Self { full_at: now }
    }

    /// Returns when to propose an update that is ready `now`. `all` is the pace of all connections
    /// together, and rounds count from `started`.
    pub(crate) fn schedule(&mut self, all: &Mutex<Self>, now: Instant, started: Instant) -> Instant {
        if self.take_prompt(now, PROMPT_WATCH_UPDATE_INTERVAL)
            && all.lock().take_prompt(now, WATCH_UPDATE_DELAY_MAX)
        {
            return now;
        }

        // The update waits for the end of the present round, which all connections share.
        let into_round = (now - started).as_nanos() % WATCH_UPDATE_DELAY_MAX.as_nanos();
        now + WATCH_UPDATE_DELAY_MAX - Duration::from_nanos_u128(into_round)
    }

    /// Takes a prompt update if one is left. One more is earned in each `interval`.
    fn take_prompt(&mut self, now: Instant, interval: Duration) -> bool {
        let full_at = self.full_at.max(now) + interval;
        let is_left = full_at - now <= interval * PROMPT_WATCH_UPDATES_MAX;
        if is_left {
            self.full_at = full_at;
        }
        is_left
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn first_updates_of_many_connections_share_their_moments() {
        let started = Instant::now();
        let all = Mutex::new(UpdatePace::new(started));
        let ready = (0..1_000).map(|millis| started + Duration::from_millis(millis));
        let moments: BTreeSet<_> =
            ready.map(|now| UpdatePace::new(now).schedule(&all, now, started)).collect();
        assert!(moments.len() <= 60, "{} moments in a second", moments.len());
    }

    #[test]
    fn only_a_stream_of_updates_waits_and_all_wait_for_the_same_moment() {
        let started = Instant::now();
        let all = Mutex::new(UpdatePace::new(started));
        let mut pace = UpdatePace::new(started);
        let now = started + WATCH_UPDATE_DELAY_MAX / 5;
        assert!((0..PROMPT_WATCH_UPDATES_MAX).all(|_| pace.schedule(&all, now, started) == now));
        for now in [now, now + WATCH_UPDATE_DELAY_MAX / 2] {
            assert_eq!(pace.schedule(&all, now, started), started + WATCH_UPDATE_DELAY_MAX);
        }
        let mut occasional = (1..100).map(|number| now + PROMPT_WATCH_UPDATE_INTERVAL * number);
        assert!(occasional.all(|now| pace.schedule(&all, now, started) == now));
    }
}
