//! Distinguishes a transfer that has stalled from one that is only slow.

use proto::limits::{CLIENT_PROGRESS_BYTES_MIN, CLIENT_PROGRESS_TIMEOUT};
use tokio::time::Instant;

/// When a transfer last moved by [`CLIENT_PROGRESS_BYTES_MIN`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) moved_at: Instant,
    /// The bytes that have passed since then.
    bytes: usize,
}

impl Progress {
    /// Begins a transfer.
    pub(crate) const fn new(now: Instant) -> Self {
        Self { moved_at: now, bytes: 0 }
    }

    /// Records bytes that have passed a socket.
    pub(crate) const fn add(&mut self, bytes: usize, now: Instant) {
        self.bytes += bytes;
        if self.bytes >= CLIENT_PROGRESS_BYTES_MIN {
            *self = Self::new(now);
        }
    }

    /// The time from which the transfer counts as stalled.
    pub(crate) fn stalls_at(&self) -> Instant {
        self.moved_at + CLIENT_PROGRESS_TIMEOUT
    }

    /// Whether the transfer has moved too little for too long.
    pub(crate) fn is_stalled(&self, now: Instant) -> bool {
        self.stalls_at() <= now
    }
}
