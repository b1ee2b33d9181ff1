//! Tells a client that has stalled from one that is only slow.
use proto::limits::{CLIENT_PROGRESS_BYTES_MIN, CLIENT_PROGRESS_TIMEOUT};
use tokio::time::Instant;

/// How far a client has come while the server waits for it to send or to read.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// When the present wait began; `None` if the server does not wait.
    since: Option<Instant>,
    /// The bytes that have passed the socket since then.
    bytes: usize,
}

impl Progress {
    /// Records whether the server waits for the client.
    pub(super) fn update(&mut self, waits: bool, now: Instant) {
        if !waits || self.since.is_none() || self.bytes >= CLIENT_PROGRESS_BYTES_MIN {
            *self = Self { since: waits.then_some(now), bytes: 0 };
        }
    }

    /// Records bytes that have passed the socket.
    pub(super) const fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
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
    fn slow_client_makes_progress_and_a_trickle_does_not() {
        for (bytes, stalls) in [(CLIENT_PROGRESS_BYTES_MIN / 2, false), (100, true), (0, true)] {
            let mut progress = Progress::default();
            let mut now = Instant::now();
            for _ in 0..20 {
                progress.add(bytes);
                progress.update(true, now);
                now += CLIENT_PROGRESS_TIMEOUT / 4;
            }
            assert_eq!(progress.stalls_at() <= Some(now), stalls, "{bytes} bytes at a time");
            progress.update(false, now);
            assert_eq!(progress.stalls_at(), None);
        }
    }
}
