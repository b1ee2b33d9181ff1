//! Decides whether a client is alive, from the traffic on its socket.
//!
//! While it is, the member *touches* its session: it reports the session to the leader as active.
//!
//! A client counts as silent only while the member is waiting for it. When the member *holds a
//! client back*, by not reading its socket, its pings wait behind its other requests. It then
//! counts as alive unless it stops reading.
//!
//! | the member reads | its write is blocked | sign of life |
//! |---|---|---|
//! | yes | no | bytes arrive |
//! | yes | yes | bytes arrive, or the client reads steadily |
//! | no | yes | the client reads |
//! | no | no | none is needed |
//!
//! In the last row, the member keeps a session alive without evidence. A wait for memory can take
//! as long as other clients are slow, so the member closes a connection that has been held back for
//! that reason for its whole timeout. A live client reconnects, and a dead one expires.
//!
//! Only this verdict ends the session of a connected client. However late the connection gets to
//! its socket, the member never reports a whole timeout of silence before that verdict.
//!
//! The `zookeeper` crate sends no ping while it waits for a reply. So a write that has waited for
//! half of the timeout is one more sign of life. ZooKeeper allows such a client about as long,
//! because it rounds each expiry up to a tick.

use std::time::Duration;

use proto::lease;
use proto::limits::CLIENT_PROGRESS_TIMEOUT;
use tokio::time::Instant;

use crate::overload::budget::Progress;

/// How often the session of a client that is held back is touched, in each timeout.
const TOUCHES_PER_TIMEOUT: u32 = 8;

/// The session timeout divided by this is how long a client that is held back waits for memory for
/// its next reply. It may have been idle for a third of the timeout, and gives up after two thirds.
const OVERDUE_DIVISOR: u32 = 16;

/// The time in which the server fills a TCP window that has opened once.
const BURST_TIME_MAX: Duration = Duration::from_millis(250);

/// Bytes that pass after a shorter wait may only fill or empty the buffers of a stopped client.
const SLOW_WAIT_MIN: Duration = Duration::from_millis(100);

/// The signs of life of one client.
#[derive(Debug)]
pub(super) struct Liveness {
    /// The session timeout.
    timeout: Duration,
    /// When the client last counted as alive.
    touched_at: Instant,
    /// Whether a slow write has counted as a sign of life since the client last sent anything.
    has_counted_slow_write: bool,
    /// Whether the member reads the socket.
    is_reading: bool,
    /// Whether the socket has refused the last write.
    is_write_blocked: bool,
    /// Present while the member waits for the client to read, or to finish a request.
    transfer: Option<Progress>,
    /// When the connection last checked whether a stalled transfer holds memory that others need.
    stall_checked_at: Instant,
    /// From when a write shows that the client reads steadily.
    steady_from: Instant,
    /// Since when the client has been held back while the member waits for memory.
    memory_wait_since: Option<Instant>,
    /// Whether such a wait has been long, and the member has not read the socket since.
    is_overdue: bool,
}

impl Liveness {
    pub(super) const fn new(timeout: Duration, now: Instant) -> Self {
        Self {
            timeout,
            touched_at: now,
            has_counted_slow_write: false,
            is_reading: false,
            is_write_blocked: false,
            transfer: None,
            stall_checked_at: now,
            steady_from: now,
            memory_wait_since: None,
            is_overdue: false,
        }
    }

    /// Whether the member reads the socket. If not, the client's own buffers fill.
    pub(super) const fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// Whether the socket has refused the last write.
    pub(super) const fn is_write_blocked(&self) -> bool {
        self.is_write_blocked
    }

    /// Records whether the member reads the socket, and whether a request has begun to arrive.
    pub(super) fn set_reading(&mut self, is_reading: bool, is_within_frame: bool, now: Instant) {
        self.is_reading = is_reading;
        self.is_overdue &= !is_reading;
        let awaits_client = self.is_write_blocked || (is_reading && is_within_frame);
        self.transfer = awaits_client.then(|| self.transfer.unwrap_or(Progress::new(now)));
    }

    /// Records whether the member waits for a memory pool. It follows [`Self::set_reading`].
    pub(super) fn set_waiting_for_memory(&mut self, is_waiting: bool, now: Instant) {
        // While a write is blocked, the member waits for the client too, and `silent_at` applies.
        let is_hidden = is_waiting && !self.is_reading && !self.is_write_blocked;
        self.memory_wait_since = is_hidden.then(|| self.memory_wait_since.unwrap_or(now));
    }

    /// When such a wait makes the client overdue for a reply.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        Some(self.memory_wait_since.filter(|_| !self.is_overdue)? + self.timeout / OVERDUE_DIVISOR)
    }

    /// Records that the time of [`Self::overdue_at`] has come.
    pub(super) const fn set_overdue(&mut self) {
        self.is_overdue = true;
    }

    /// Whether the client would time out if its replies kept waiting for memory.
    pub(super) const fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    /// When such a wait has held the client back for its session timeout.
    pub(super) fn memory_wait_ends_at(&self) -> Option<Instant> {
        Some(self.memory_wait_since? + self.timeout)
    }

    /// Records bytes from the client.
    pub(super) const fn received(&mut self, bytes: usize, now: Instant) {
        self.has_counted_slow_write = false;
        if let Some(transfer) = &mut self.transfer {
            transfer.add(bytes, now);
        }
    }

    /// Records that the socket has refused a write. Returns whether that is new.
    pub(super) const fn write_blocked(&mut self) -> bool {
        !std::mem::replace(&mut self.is_write_blocked, true)
    }

    /// Records that the socket has taken data. Returns whether that is a sign of life.
    pub(super) fn sent(&mut self, now: Instant) -> bool {
        if !std::mem::take(&mut self.is_write_blocked) {
            return false;
        }

        // The kernel of a frozen client can accept one more burst, many seconds after the last one.
        if self.transfer.take().is_some_and(|transfer| transfer.is_stalled(now)) {
            self.steady_from = now + BURST_TIME_MAX;
        }
        !self.is_reading || now >= self.steady_from
    }

    /// Records that the session was touched.
    pub(super) const fn touched(&mut self, now: Instant) {
        self.touched_at = now;
    }

    /// The time from which another touch is worth its cost.
    pub(super) fn touch_ages_at(&self) -> Instant {
        self.touched_at + self.timeout / TOUCHES_PER_TIMEOUT
    }

    /// When the session is touched next, if the client waits only for the member.
    pub(super) fn touch_at(&self) -> Option<Instant> {
        (!self.is_reading && !self.is_write_blocked).then(|| self.touch_ages_at())
    }

    /// When a write that is still in flight counts as a sign of life.
    pub(super) fn slow_write_at(&self) -> Option<Instant> {
        (!self.has_counted_slow_write).then(|| self.touched_at + self.timeout / 2)
    }

    /// Records that a slow write has counted. The client may be dead, so that happens only once.
    pub(super) const fn count_slow_write(&mut self) {
        self.has_counted_slow_write = true;
    }

    /// When the client has been silent for its session timeout.
    pub(super) fn silent_at(&self) -> Option<Instant> {
        (self.is_reading || self.is_write_blocked).then(|| self.touched_at + self.timeout)
    }

    /// Whether bytes that pass now show a slow link, and not a burst of the kernel.
    pub(super) fn is_slow(&self, now: Instant) -> bool {
        self.transfer.is_some_and(|transfer| now - transfer.moved_at >= SLOW_WAIT_MIN)
    }

    /// Whether the member has waited too long for the client to move.
    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        self.transfer.is_some_and(|transfer| transfer.is_stalled(now))
    }

    /// A stalled client stays until its memory is needed, so this check repeats.
    pub(super) fn stall_check_at(&self) -> Option<Instant> {
        Some(self.transfer?.stalls_at().max(self.stall_checked_at + CLIENT_PROGRESS_TIMEOUT / 4))
    }

    /// Records a stall check. Returns whether the stall has lasted for two thirds of the timeout,
    /// after which a running library gives up its connection by itself.
    pub(super) fn check_stall(&mut self, now: Instant) -> bool {
        self.stall_checked_at = now;
        self.transfer.is_some_and(|transfer| now - transfer.moved_at >= lease::CLIENT_TRUSTS.of(self.timeout))
    }
}

#[cfg(test)]
mod tests {
    use proto::limits::CLIENT_PROGRESS_BYTES_MIN;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(8);

    #[test]
    fn client_is_silent_only_if_the_member_waits_for_it() {
        for (is_reading, is_blocked, silent_after, touched_after) in [
            (true, false, Some(8), None),
            (true, true, Some(8), None),
            (false, true, Some(8), None),
            (false, false, None, Some(1)),
        ] {
            let now = Instant::now();
            let mut liveness = Liveness { is_write_blocked: is_blocked, ..Liveness::new(TIMEOUT, now) };
            liveness.set_reading(is_reading, false, now);

            let seconds = |at: Instant| (at - now).as_secs();
            assert_eq!(liveness.silent_at().map(seconds), silent_after);
            assert_eq!(liveness.touch_at().map(seconds), touched_after);
        }
    }

    #[test]
    fn wait_for_memory_ends_only_if_it_hides_the_client_for_a_whole_timeout() {
        let start = Instant::now();
        let mut liveness = Liveness::new(TIMEOUT, start);
        // The second, whether the member reads, whether it waits, and the second of the close.
        for (second, is_reading, is_waiting, ends_at) in [
            (0, true, true, None),
            (1, false, true, Some(9)),
            (5, false, true, Some(9)),
            (6, false, false, None),
            (7, false, true, Some(15)),
        ] {
            let now = start + Duration::from_secs(second);
            liveness.set_reading(is_reading, false, now);
            liveness.set_waiting_for_memory(is_waiting, now);
            assert_eq!(
                liveness.memory_wait_ends_at().map(|at| (at - start).as_secs()),
                ends_at,
                "at {second}"
            );
        }
    }

    #[test]
    fn slow_write_counts_once_for_each_silence() {
        let now = Instant::now();
        let mut liveness = Liveness::new(TIMEOUT, now);
        assert_eq!(liveness.slow_write_at(), Some(now + TIMEOUT / 2));

        liveness.count_slow_write();
        assert_eq!(liveness.slow_write_at(), None, "a dead client would keep its session");

        liveness.received(12, now);
        assert!(liveness.slow_write_at().is_some());
    }

    #[test]
    fn only_steady_reading_is_a_sign_of_life() {
        let mut now = Instant::now();
        let mut liveness = Liveness::new(TIMEOUT, now);
        assert!(!liveness.sent(now), "the kernel of a dead client takes data too");

        for (after_ms, is_alive) in [(100, true), (6_000, false), (1, false), (500, true)] {
            liveness.write_blocked();
            liveness.set_reading(true, false, now);
            now += Duration::from_millis(after_ms);
            assert_eq!(liveness.sent(now), is_alive, "after {after_ms} ms");
        }
    }

    #[test]
    fn slow_request_makes_progress_and_a_trickle_does_not() {
        for (bytes, stalls) in [(CLIENT_PROGRESS_BYTES_MIN / 2, false), (100, true), (0, true)] {
            let mut now = Instant::now();
            let mut liveness = Liveness::new(TIMEOUT, now);
            for _ in 0..20 {
                liveness.received(bytes, now);
                liveness.set_reading(true, true, now);
                now += CLIENT_PROGRESS_TIMEOUT / 4;
            }
            assert_eq!(liveness.is_stalled(now), stalls, "{bytes} bytes at a time");
            assert_eq!(liveness.check_stall(now), stalls);

            liveness.set_reading(true, false, now);
            assert_eq!(liveness.stall_check_at(), None);
        }
    }
}
