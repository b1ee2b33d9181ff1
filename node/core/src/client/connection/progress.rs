//! Tells a client that has stalled from one that is only slow.
use std::time::Duration;

use proto::limits::{CLIENT_PROGRESS_BYTES_MIN, CLIENT_PROGRESS_TIMEOUT};
use tokio::time::Instant;

/// The time in which the server fills a window that has opened once.
const BURST_TIME_MAX: Duration = Duration::from_millis(250);

/// How far a client has come while the server waits for it to send or to read.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// When the present wait began; `None` if the server does not wait.
    since: Option<Instant>,
    /// The bytes that have passed the socket since then.
    bytes: usize,
    /// When the last stall ended.
    resumed_at: Option<Instant>,
}

impl Progress {
    /// Records whether the server waits for the client.
    pub(super) fn update(&mut self, waits: bool, now: Instant) {
        if !waits || self.since.is_none() || self.bytes >= CLIENT_PROGRESS_BYTES_MIN {
            let resumed_at = if self.is_stalled(now) { Some(now) } else { self.resumed_at };
            *self = Self { since: waits.then_some(now), bytes: 0, resumed_at };
        }
    }

    /// Records bytes that have passed the socket.
    pub(super) const fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Whether the client has moved too little for too long.
    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        self.stalls_at().is_some_and(|at| at <= now)
    }

    /// Whether the bytes that pass now come from a client that has kept going. The kernel of a
    /// frozen client can accept one more burst, many seconds after the last one.
    pub(super) fn is_steady(&self, now: Instant) -> bool {
        !self.is_stalled(now) && self.resumed_at.is_none_or(|at| now >= at + BURST_TIME_MAX)
    }

    /// The time from which the client counts as stalled.
    pub(super) fn stalls_at(&self) -> Option<Instant> {
        self.since.map(|since| since + CLIENT_PROGRESS_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_burst_after_a_stall_is_not_steady_but_the_next_one_is() {
        let mut progress = Progress::default();
        let mut now = Instant::now();
        progress.update(true, now);
        for (after_ms, is_steady) in [(100, true), (6_000, false), (1, false), (500, true)] {
            now += Duration::from_millis(after_ms);
            assert_eq!(progress.is_steady(now), is_steady, "after {after_ms} ms");
            progress.add(CLIENT_PROGRESS_BYTES_MIN);
            progress.update(true, now);
        }
    }

    #[test]
    fn slow_client_makes_progress_and_a_trickle_does_not() {
        for (bytes, stalls) in [(CLIENT_PROGRESS_BYTES_MIN / 2, false), (100, true), (0, true)] {
            let mut progress = Progress::default();
            let mut now = Instant::now();
            for _ in 0..20 {
                progress.add(bytes);
                progress.update(true, now);
                now += CLIENT_PROGRESS_TIMEOUT / 4;
            }
            assert_eq!(progress.is_stalled(now), stalls, "{bytes} bytes at a time");
            progress.update(false, now);
            assert_eq!(progress.stalls_at(), None);
        }
    }
}
