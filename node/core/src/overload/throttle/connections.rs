//! Limits the rate of new connections with a token bucket and random drops (`proto/protocol.md`,
//! "Limits and throttling").
//!
//! The throttle is pure: the caller passes in time and random numbers.
use std::time::Instant;

use node_config::ConnectionThrottleConfig;

/// The token bucket, and the probability of random drops.
#[derive(Debug)]
pub(crate) struct ConnectionThrottle {
    config: ConnectionThrottleConfig,
    tokens: u32,
    refilled_at: Instant,
    /// The probability that a connection is dropped, from 0 to 1.
    drop_probability: f64,
    probability_updated_at: Instant,
}

/// Whether a connection may continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The connection continues.
    Accept,
    /// The connection is closed: dropped at random, or for lack of tokens.
    Reject,
}

impl ConnectionThrottle {
    /// Creates a full bucket.
    pub(crate) fn new(config: ConnectionThrottleConfig, now: Instant) -> Self {
        Self {
            config,
            tokens: config.tokens,
            refilled_at: now,
            drop_probability: 0.0,
            probability_updated_at: now,
        }
    }

    /// Decides about a connect request. `has_session` says whether it names a session. `chance` is
    /// a random number from 0 to 1, excluding 1.
    pub(crate) fn admit(&mut self, has_session: bool, now: Instant, chance: f64) -> Decision {
        self.refill(now);

        let ConnectionThrottleConfig { open_weight, renew_weight, .. } = self.config;
        let wanted = if has_session { renew_weight } else { open_weight };
        if self.drops_at_random(now, chance) || wanted > self.tokens {
            return Decision::Reject;
        }
        self.tokens -= wanted;
        Decision::Accept
    }

    /// Returns how many tokens the bucket lacks.
    pub(crate) const fn token_deficit(&self) -> u32 {
        self.config.tokens - self.tokens
    }

    fn refill(&mut self, now: Instant) {
        let ConnectionThrottleConfig { tokens, fill_time, fill_count, .. } = self.config;
        let elapsed = now.saturating_duration_since(self.refilled_at);
        if elapsed > fill_time {
            let added = elapsed.as_nanos() * u128::from(fill_count) / fill_time.as_nanos().max(1);
            let added = u32::try_from(added).unwrap_or(u32::MAX);
            self.tokens = self.tokens.saturating_add(added).min(tokens);
            self.refilled_at = now;
        }
    }

    fn drops_at_random(&mut self, now: Instant, chance: f64) -> bool {
        let Some(freeze_time) = self.config.freeze_time else { return false };

        if now.saturating_duration_since(self.probability_updated_at) > freeze_time {
            let low_deficit = (f64::from(self.config.tokens) * self.config.decrease_ratio).round();
            if self.tokens == 0 {
                self.drop_probability = (self.drop_probability + self.config.drop_increase).min(1.0);
            } else if f64::from(self.token_deficit()) <= low_deficit {
                self.drop_probability = (self.drop_probability - self.config.drop_decrease).max(0.0);
            }
            self.probability_updated_at = now;
        }

        chance < self.drop_probability
    }

    /// Returns the probability that a connection is dropped, from 0 to 1.
    pub(crate) const fn drop_probability(&self) -> f64 {
        self.drop_probability
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const CONFIG: ConnectionThrottleConfig = ConnectionThrottleConfig {
        tokens: 4,
        fill_time: Duration::from_millis(100),
        fill_count: 2,
        freeze_time: None,
        drop_increase: 0.5,
        drop_decrease: 0.25,
        decrease_ratio: 0.5,
        open_weight: 1,
        renew_weight: 1,
    };

    /// Each row has the time in milliseconds, the kind of request (`o` opens a session, `r`
    /// reattaches one) and the expected decision.
    #[track_caller]
    fn check(
        config: ConnectionThrottleConfig,
        chance: f64,
        rows: &[(u64, char, Decision)],
    ) -> ConnectionThrottle {
        let start = Instant::now();
        let mut throttle = ConnectionThrottle::new(config, start);
        for (at, kind, expected) in rows {
            let now = start + Duration::from_millis(*at);
            assert_eq!(throttle.admit(*kind == 'r', now, chance), *expected, "{kind} at {at} ms");
        }
        throttle
    }

    use Decision::{Accept, Reject};

    #[test]
    fn bucket_empties_and_refills() {
        let rows = [
            (0, 'o', Accept),
            (0, 'r', Accept),
            (0, 'o', Accept),
            (0, 'o', Accept),
            (0, 'o', Reject),
            // The bucket is refilled only after the whole fill time.
            (100, 'o', Reject),
            (101, 'o', Accept),
            (102, 'o', Accept),
            (103, 'o', Reject),
        ];
        assert_eq!(check(CONFIG, 0.0, &rows).token_deficit(), 4);

        // The refill never exceeds the size of the bucket.
        let rows = [(10_000, 'o', Accept), (10_000, 'o', Accept)];
        assert_eq!(check(CONFIG, 0.0, &rows).token_deficit(), 2);
    }

    #[test]
    fn opening_and_reattaching_have_their_own_weights() {
        let config = ConnectionThrottleConfig { open_weight: 3, renew_weight: 2, ..CONFIG };
        let throttle =
            check(config, 0.0, &[(0, 'o', Accept), (0, 'r', Reject), (0, 'o', Reject), (101, 'r', Accept)]);
        assert_eq!(throttle.token_deficit(), 3);
    }

    #[test]
    fn drop_probability_follows_the_token_deficit() {
        let freeze_time = Some(Duration::from_millis(10));
        let config = ConnectionThrottleConfig { freeze_time, fill_time: Duration::from_secs(1), ..CONFIG };
        let empty = [(0, 'o', Accept), (0, 'o', Accept), (0, 'o', Accept), (0, 'o', Accept)];
        let throttle = check(config, 0.9, &[&empty[..], &[(11, 'o', Reject), (12, 'o', Reject)]].concat());
        assert!((throttle.drop_probability() - 0.5).abs() < f64::EPSILON, "{}", throttle.drop_probability());

        // The drop probability stays, although the bucket has tokens again.
        let unlucky = [&empty[..], &[(11, 'o', Reject), (22, 'o', Reject), (1_012, 'o', Reject)]].concat();
        let throttle = check(config, 0.7, &unlucky);
        assert!((throttle.drop_probability() - 0.75).abs() < f64::EPSILON, "{}", throttle.drop_probability());
        let lucky = [&unlucky[..], &[(1_023, 'o', Accept)]].concat();
        check(config, 0.7, &lucky);
    }

    #[test]
    fn without_freeze_time_no_connection_is_dropped_at_random() {
        let throttle = check(
            ConnectionThrottleConfig { tokens: 1, ..CONFIG },
            0.0,
            &[(0, 'o', Accept), (50, 'o', Reject)],
        );
        assert!(throttle.drop_probability().abs() < f64::EPSILON);
    }
}
