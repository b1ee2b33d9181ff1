//! Decides for how long this member may answer a client, by the connection's own clock.
//!
//! A member answers pings and reads itself, and reports them to the leader afterwards. If these
//! reports stop arriving, the client believes that it is safe while its ephemeral znodes are about
//! to be deleted. So the right to answer is a lease, which each confirmed report renews. If
//! anything on the way to the quorum is blocked or cut off, the lease simply runs out.
//!
//! The leader ends a connected session only when its member has reported a whole timeout of
//! silence, or has itself been silent for as long. So each confirmation is a *renewal*: a time from
//! which no leader ends the session within its timeout. [`lease`] divides that timeout:
//!
//! | time since the last confirmation | lease | the connection |
//! |---|---|---|
//! | up to a third of the timeout | `Valid` | answers |
//! | up to half of it | `InDoubt` | holds its replies back |
//! | longer | `Lost` | closes |
//!
//! A client with a long timeout must not wait for half of it while other members serve. So the
//! lease ends after about `syncLimit` at the latest, as a connection to ZooKeeper does.

use std::time::Duration;

use consensus::answer_time;
use proto::lease;
use tokio::time::Instant;

/// How often a connection that waits for a confirmation checks for it in each period.
const CHECKS_PER_TIMEOUT: u32 = 64;

/// What a connection may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lease {
    /// It may start requests, and send.
    Valid,
    /// It must wait for a confirmation.
    InDoubt,
    /// It must close, so that its client tries another member in time.
    Lost,
}

/// The right to answer for one session.
#[derive(Debug)]
pub(super) struct SessionLease {
    /// The session timeout.
    timeout: Duration,
    /// The time that the fractions divide: the timeout, or less if that is long.
    period: Duration,
    /// When the connect request arrived. Its entry in the log has confirmed the session.
    attached_at: Instant,
    /// The newest sign of life of the client that the leader is known to have.
    confirmed_touch: Instant,
    /// The signs of life after that.
    unconfirmed_touches: Option<Touches>,
    /// When a check first found that the reports are no longer confirmed.
    in_doubt_since: Option<Instant>,
    /// The time of the next check. A valid lease ends then.
    check_at: Instant,
    /// The result of the last check.
    is_valid: bool,
}

/// The times of the first and the last of some signs of life.
#[derive(Clone, Copy, Debug)]
struct Touches {
    first: Instant,
    last: Instant,
}

impl SessionLease {
    /// Creates the lease of a session. Without a confirmation, it is lost after half of `timeout`
    /// or after `confirmation_timeout`, whichever comes first.
    pub(super) fn new(timeout: Duration, confirmation_timeout: Duration, attached_at: Instant) -> Self {
        Self {
            timeout,
            period: timeout.min(2 * confirmation_timeout),
            attached_at,
            confirmed_touch: attached_at,
            unconfirmed_touches: None,
            in_doubt_since: None,
            check_at: attached_at,
            is_valid: false,
        }
    }

    /// Records a sign of life of the client, which the next report will carry.
    pub(super) fn touched(&mut self, now: Instant) {
        let first = self.unconfirmed_touches.map_or(now, |touches| touches.first);
        self.unconfirmed_touches = Some(Touches { first, last: now });
    }

    /// Checks the lease. All signs of life before `confirmed_at` have reached a leader.
    pub(super) fn check(&mut self, now: Instant, confirmed_at: Instant) -> Lease {
        self.confirm_touches(confirmed_at);
        let doubt_at = confirmed_at.max(self.attached_at) + answer_time(self.period);
        // A client that pings late has less time left than others.
        let valid_until = doubt_at.min(self.confirmed_touch + self.timeout);

        self.is_valid = now < valid_until;
        if self.is_valid {
            self.in_doubt_since = None;
            self.check_at = valid_until;
            return Lease::Valid;
        }
        self.check_at = now + self.period / CHECKS_PER_TIMEOUT;

        // The reports still reach the leader, so the client would fare no better elsewhere.
        if now < doubt_at {
            self.in_doubt_since = None;
            return Lease::InDoubt;
        }

        // The wait for a confirmation counts from the first check in doubt, so that the next report
        // has its chance after a pause of this process.
        let in_doubt_since = *self.in_doubt_since.get_or_insert(now);
        let lost_at = in_doubt_since + lease::HOLDS.of(self.period);
        if now >= lost_at {
            return Lease::Lost;
        }

        self.check_at = self.check_at.min(lost_at);
        Lease::InDoubt
    }

    /// Advances `confirmed_touch` to the newest known sign of life before `confirmed_at`.
    fn confirm_touches(&mut self, confirmed_at: Instant) {
        let Some(Touches { first, last }) = self.unconfirmed_touches else { return };
        if last < confirmed_at {
            self.confirmed_touch = last;
            self.unconfirmed_touches = None;
        } else if first < confirmed_at {
            self.confirmed_touch = first;
            // The times between the two are not recorded, so only `last` is left to confirm.
            self.unconfirmed_touches = Some(Touches { first: last, last });
        }
    }

    /// Whether the last check has found the lease valid.
    pub(super) const fn is_valid(&self) -> bool {
        self.is_valid
    }

    /// Whether the lease is still valid at `now`, without another check.
    pub(super) fn covers(&self, now: Instant) -> bool {
        self.is_valid && now < self.check_at
    }

    /// When to check again if nothing else happens.
    pub(super) fn check_at(&self) -> Instant {
        self.check_at
    }
}

#[cfg(test)]
mod tests {
    use super::Lease::{InDoubt, Lost, Valid};
    use super::*;

    /// Checks a session of 8 s. Each row is (now, a request arrives, last confirmation, lease),
    /// with times in milliseconds.
    fn check(rows: &[(u64, bool, u64, Lease)]) {
        check_with_timeout(Duration::from_secs(8), rows);
    }

    fn check_with_timeout(timeout: Duration, rows: &[(u64, bool, u64, Lease)]) {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut lease = SessionLease::new(timeout, Duration::from_secs(9), start);
        for &(now, is_touched, confirmed, expected) in rows {
            if is_touched {
                lease.touched(at(now));
            }
            assert_eq!(lease.check(at(now), at(confirmed)), expected, "at {now} ms");
            assert!(lease.check_at() > at(now));
        }
    }

    #[test]
    fn member_answers_for_a_third_of_the_timeout_and_closes_after_half() {
        check(&[
            (2_600, true, 2_500, Valid),
            (5_166, true, 2_500, Valid),
            (5_167, false, 2_500, InDoubt),
            (6_500, true, 2_500, InDoubt),
            (6_501, false, 2_500, Lost),
        ]);
    }

    #[test]
    fn member_closes_after_the_confirmation_timeout_however_long_the_session_is() {
        for timeout in [18, 40, 90].map(Duration::from_secs) {
            let waiting =
                [(6_999, true, 1_000, Valid), (7_000, true, 1_000, InDoubt), (9_999, true, 1_000, InDoubt)];
            check_with_timeout(timeout, &[&waiting[..], &[(10_000, false, 1_000, Lost)]].concat());
            check_with_timeout(timeout, &[&waiting[..], &[(10_000, false, 9_900, Valid)]].concat());
        }
    }

    #[test]
    fn paused_member_answers_nothing_until_it_has_a_new_confirmation() {
        check(&[(6_000, true, 100, InDoubt), (6_100, false, 6_050, Valid)]);
        check(&[(6_000, true, 100, InDoubt), (7_334, false, 100, Lost)]);
    }

    #[test]
    fn late_ping_extends_the_lease_only_when_it_is_confirmed() {
        check(&[(7_900, true, 7_800, Valid), (8_000, true, 7_800, InDoubt), (8_100, false, 7_950, Valid)]);
    }
}
