//! Computes when each session expires. Callers pass in the current time.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use proto::{Attachment, SessionId};
use tokio::time::Instant;

/// Sessions by the tick at which they expire, like ZooKeeper's `ExpiryQueue`. Deadlines are rounded
/// up to a whole tick, so a touch mostly changes one number.
///
/// A member that crashes loses the heartbeats that it has not reported to the leader. Each deadline
/// therefore includes the greatest age of an unreported heartbeat. A session lives at least its
/// timeout after the last heartbeat, reported or not, and at most that age and one tick longer.
///
/// Time in which this member could not receive heartbeats does not count towards the deadlines.
///
/// Invariant: a session is in the bucket of its `queued` tick, which is not later than its `due`
/// tick. It may also be in other buckets, left over when its timeout became shorter. Those entries
/// are ignored when their tick comes.
#[derive(Debug)]
pub(crate) struct ExpiryQueue {
    tick: Duration,
    /// The longest expected interval between calls of [`take_expired`](Self::take_expired).
    period: Duration,
    /// The greatest age of a heartbeat that the leader has not received yet.
    touch_delay_max: Duration,
    start: Instant,
    last_poll: Instant,
    excluded: Duration,
    sessions: HashMap<SessionId, TrackedSession>,
    buckets: BTreeMap<u64, Vec<SessionId>>,
}

#[derive(Debug)]
struct TrackedSession {
    attachment: Attachment,
    timeout: Duration,
    due: u64,
    queued: u64,
}

impl ExpiryQueue {
    /// Creates an empty queue. Call [`take_expired`](Self::take_expired) at least once in each
    /// `period`. A heartbeat arrives here at most `touch_delay_max` late, or is lost.
    pub(crate) fn new(tick: Duration, period: Duration, touch_delay_max: Duration, now: Instant) -> Self {
        // Divisor below, so it must not be zero.
        let tick = tick.max(Duration::from_millis(1));
        let (sessions, buckets) = (HashMap::new(), BTreeMap::new());
        Self {
            tick,
            period,
            touch_delay_max,
            start: now,
            last_poll: now,
            excluded: Duration::ZERO,
            sessions,
            buckets,
        }
    }

    /// Gives a session its full timeout from `now`, when it was opened or attached, or when a new
    /// leader starts.
    pub(crate) fn start_timeout(
        &mut self,
        id: SessionId,
        attachment: Attachment,
        timeout: Duration,
        now: Instant,
    ) {
        self.detect_suspension(now);
        let due = self.tick_after(now, timeout);
        let queued = match self.sessions.get(&id) {
            Some(session) if session.queued <= due => session.queued,
            _ => {
                self.buckets.entry(due).or_default().push(id);
                due
            }
        };
        self.sessions.insert(id, TrackedSession { attachment, timeout, due, queued });
    }

    /// Records a heartbeat. Unknown sessions have ended and are ignored.
    pub(crate) fn touch(&mut self, id: SessionId, now: Instant) {
        let Some(timeout) = self.sessions.get(&id).map(|session| session.timeout) else { return };
        let due = self.tick_after(now, timeout);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.due = session.due.max(due);
        }
    }

    /// Returns the time until each session expires without a further heartbeat, in no particular
    /// order.
    pub(crate) fn remaining(&self, now: Instant) -> Vec<(Duration, SessionId)> {
        let elapsed = self.elapsed(now);
        let due = |due: u64| self.tick.saturating_mul(u32::try_from(due).unwrap_or(u32::MAX));
        self.sessions.iter().map(|(id, it)| (due(it.due).saturating_sub(elapsed), *id)).collect()
    }

    /// Removes a session that has ended.
    pub(crate) fn remove(&mut self, id: SessionId) {
        // Its entry in a bucket is ignored when the tick of that bucket comes.
        self.sessions.remove(&id);
    }

    /// Returns the expired sessions with the attachments to end. A session is returned again one
    /// tick later unless it was removed, attached or touched, because the proposal that ends it may
    /// be lost.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<(SessionId, Attachment)> {
        // Heartbeats that arrived while this member was suspended are still unread.
        self.detect_suspension(now);
        self.last_poll = now;

        let mut expired = Vec::new();
        let passed = ticks(self.elapsed(now).as_nanos() / self.tick.as_nanos());
        while let Some(bucket) = self.buckets.first_entry() {
            let tick = *bucket.key();
            if tick > passed {
                break;
            }
            for id in bucket.remove() {
                let Some(session) = self.sessions.get_mut(&id) else { continue };
                if session.queued != tick {
                    continue;
                }
                if session.due <= tick {
                    expired.push((id, session.attachment));
                    session.due = tick + 1;
                }
                session.queued = session.due;
                self.buckets.entry(session.due).or_default().push(id);
            }
        }
        // The order must not depend on the hash table.
        expired.sort_unstable();
        expired
    }

    /// Detects that this member was suspended, for example by the scheduler. Call it before
    /// computing a deadline, which would otherwise include the suspended time. The tolerance of
    /// half a period is what a session with the shortest timeout can spare.
    pub(crate) fn detect_suspension(&mut self, now: Instant) {
        if now.saturating_duration_since(self.last_poll) > self.period * 3 / 2 {
            self.exclude_elapsed_time(now);
        }
    }

    /// Excludes the time since the last check, in which no heartbeat could be received.
    pub(crate) fn exclude_elapsed_time(&mut self, now: Instant) {
        self.excluded += now.saturating_duration_since(self.last_poll);
        self.last_poll = now;
    }

    fn elapsed(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.start).saturating_sub(self.excluded)
    }

    fn tick_after(&self, now: Instant, timeout: Duration) -> u64 {
        let due = self.elapsed(now).saturating_add(timeout).saturating_add(self.touch_delay_max);
        ticks(due.as_nanos().div_ceil(self.tick.as_nanos()))
    }
}

fn ticks(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(2_000);
    const SESSION: SessionId = SessionId::from_wire(0x17);
    const FIRST: Attachment = Attachment::new(1);

    /// A queue that is polled once a second, as on a leader.
    struct PolledQueue {
        deadlines: ExpiryQueue,
        start: Instant,
        now: u64,
    }

    impl PolledQueue {
        fn new() -> Self {
            Self::with_touch_delay(Duration::ZERO)
        }

        fn with_touch_delay(touch_delay_max: Duration) -> Self {
            let start = Instant::now();
            Self {
                deadlines: ExpiryQueue::new(TICK, Duration::from_secs(1), touch_delay_max, start),
                start,
                now: 0,
            }
        }

        fn at(&self, ms: u64) -> Instant {
            self.start + Duration::from_millis(ms)
        }

        fn grant(&mut self, timeout_ms: u64, ms: u64) {
            let now = self.at(ms);
            self.deadlines.start_timeout(SESSION, FIRST, Duration::from_millis(timeout_ms), now);
        }

        fn touch(&mut self, ms: u64) {
            let now = self.at(ms);
            self.deadlines.touch(SESSION, now);
        }

        /// Polls once a second until `ms`, and returns the times at which the session had expired.
        fn expirations_until(&mut self, ms: u64) -> Vec<u64> {
            let mut found = Vec::new();
            while self.now < ms {
                self.now = ms.min(self.now + 1_000);
                let now = self.at(self.now);
                found.extend(self.deadlines.take_expired(now).iter().map(|_| self.now));
            }
            found
        }
    }

    #[test]
    fn session_lives_for_its_timeout_and_at_most_one_tick_longer() {
        let mut queue = PolledQueue::new();
        queue.grant(5_000, 500);
        assert_eq!(queue.expirations_until(5_999), []);
        assert_eq!(queue.expirations_until(6_000), [6_000]);
    }

    #[test]
    fn timeout_of_whole_ticks_is_not_rounded_up() {
        let mut queue = PolledQueue::new();
        queue.grant(4_000, 0);
        assert_eq!(queue.expirations_until(3_999), []);
        assert_eq!(queue.expirations_until(4_000), [4_000]);
    }

    #[test]
    fn unreported_heartbeat_of_a_crashed_member_extends_the_session() {
        let mut queue = PolledQueue::with_touch_delay(Duration::from_millis(500));
        queue.grant(4_000, 0);
        assert_eq!(queue.expirations_until(2_000), []);
        queue.touch(2_000);
        // The last heartbeat came at 2,450. The member crashed before it could report it at 2,500.
        assert_eq!(queue.expirations_until(6_450), []);
        assert_eq!(queue.expirations_until(8_000), [8_000]);
        let mut queue = PolledQueue::with_touch_delay(Duration::from_millis(500));
        queue.grant(4_000, 0);
        assert_eq!(
            queue.expirations_until(4_499),
            [],
            "the last heartbeat may have come just after the grant"
        );
    }

    #[test]
    fn touch_never_shortens_a_session() {
        let mut queue = PolledQueue::new();
        queue.grant(4_000, 0);
        assert_eq!(queue.expirations_until(3_000), []);
        queue.touch(3_000);
        assert_eq!(queue.expirations_until(7_999), []);
        assert_eq!(queue.expirations_until(8_000), [8_000]);
    }

    #[test]
    fn expired_session_is_returned_again_until_removed() {
        let mut queue = PolledQueue::new();
        queue.grant(4_000, 0);
        assert_eq!(queue.expirations_until(8_000), [4_000, 6_000, 8_000]);
        queue.deadlines.remove(SESSION);
        assert_eq!(queue.expirations_until(20_000), []);
    }

    #[test]
    fn attach_restarts_the_timeout() {
        let mut queue = PolledQueue::new();
        queue.grant(4_000, 0);
        assert_eq!(queue.expirations_until(3_500), []);
        let now = queue.at(3_500);
        queue.deadlines.start_timeout(SESSION, Attachment::new(2), Duration::from_secs(4), now);
        assert_eq!(queue.expirations_until(7_500), []);
        let now = queue.at(8_000);
        assert_eq!(queue.deadlines.take_expired(now), [(SESSION, Attachment::new(2))]);
    }

    #[test]
    fn attach_may_shorten_the_timeout() {
        let mut queue = PolledQueue::new();
        queue.grant(40_000, 0);
        queue.grant(4_000, 1_000);
        assert_eq!(queue.expirations_until(6_000), [6_000]);
        queue.deadlines.remove(SESSION);
        assert_eq!(
            queue.expirations_until(60_000),
            [],
            "the bucket of the longer timeout returns no session"
        );
    }

    #[test]
    fn touch_of_an_ended_session_is_ignored() {
        let mut queue = PolledQueue::new();
        queue.touch(0);
        assert_eq!(queue.expirations_until(60_000), []);
    }

    #[test]
    fn suspended_leader_does_not_expire_sessions() {
        let mut queue = PolledQueue::new();
        queue.grant(4_000, 0);
        assert_eq!(queue.expirations_until(3_000), []);
        queue.now = 30_000; // Suspended for 27 seconds, then polls at once.
        let now = queue.at(queue.now);
        assert_eq!(queue.deadlines.take_expired(now), []);
        // Three of its four seconds had passed before the suspension.
        assert_eq!(queue.expirations_until(30_999), []);
        assert_eq!(queue.expirations_until(31_000), [31_000]);
    }

    #[test]
    fn poll_half_a_period_late_counts_as_suspension() {
        let mut queue = PolledQueue::new();
        queue.grant(4_000, 0);
        assert_eq!(queue.expirations_until(2_000), []);
        queue.now = 3_501;
        let now = queue.at(queue.now);
        assert_eq!(queue.deadlines.take_expired(now), []);
        assert_eq!(queue.expirations_until(5_500), []);
        assert_eq!(queue.expirations_until(5_501), [5_501]);
    }

    #[test]
    fn time_without_quorum_does_not_count() {
        let mut queue = PolledQueue::new();
        queue.grant(4_000, 0);
        for second in 1..=20 {
            let now = queue.at(second * 1_000);
            queue.deadlines.exclude_elapsed_time(now);
        }
        queue.now = 20_000;
        assert_eq!(queue.expirations_until(23_999), []);
        assert_eq!(queue.expirations_until(24_000), [24_000]);
    }
}
