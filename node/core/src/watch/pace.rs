//! Decides when a connection proposes its next watch update.
//!
//! Each update costs an fsync on all members, which a client that fills a cache would cause with
//! every read. But while an update waits, a kill of the member loses the watches of a client that
//! does not list them again. So a connection may propose a few updates at once, and only a stream
//! of them waits. All connections of a member wait for the same moments, and share log entries.
use std::time::Duration;

use proto::limits::{PROMPT_WATCH_UPDATE_INTERVAL, PROMPT_WATCH_UPDATES_MAX, WATCH_UPDATE_DELAY_MAX};
use tokio::time::Instant;

/// The pace of one connection's watch updates.
#[derive(Debug)]
pub(crate) struct UpdatePace {
    /// When the connection has earned back all its prompt updates.
    rested_at: Instant,
}

impl UpdatePace {
    /// Creates the pace of a connection that may propose all its prompt updates.
    pub(crate) const fn new(now: Instant) -> Self {
        Self { rested_at: now }
    }

    /// Returns when to propose an update that is ready `now`. Rounds count from `started`.
    pub(crate) fn schedule(&mut self, now: Instant, started: Instant) -> Instant {
        let rested_at = self.rested_at.max(now) + PROMPT_WATCH_UPDATE_INTERVAL;
        if rested_at - now <= PROMPT_WATCH_UPDATE_INTERVAL * PROMPT_WATCH_UPDATES_MAX {
            self.rested_at = rested_at;
            return now;
        }
        let into_round = (now - started).as_nanos() % WATCH_UPDATE_DELAY_MAX.as_nanos();
        now + WATCH_UPDATE_DELAY_MAX - Duration::from_nanos_u128(into_round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_of_updates_waits_and_all_wait_for_the_same_moment() {
        let started = Instant::now();
        let (mut pace, now) = (UpdatePace::new(started), started + WATCH_UPDATE_DELAY_MAX / 5);
        assert!((0..PROMPT_WATCH_UPDATES_MAX).all(|_| pace.schedule(now, started) == now));
        for now in [now, now + WATCH_UPDATE_DELAY_MAX / 2] {
            assert_eq!(pace.schedule(now, started), started + WATCH_UPDATE_DELAY_MAX);
        }
        let mut occasional = (1..100).map(|number| now + PROMPT_WATCH_UPDATE_INTERVAL * number);
        assert!(occasional.all(|now| pace.schedule(now, started) == now));
    }
}
