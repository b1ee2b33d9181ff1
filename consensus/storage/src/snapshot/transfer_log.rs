//! Logs the progress of a snapshot, which can take minutes and must not look like a fault.

use proto::MemberId;
use proto::limits::SNAPSHOT_REPORT_INTERVAL;
use tokio::time::Instant;
use tracing::info;

/// The log lines of one side of a transfer.
pub struct TransferLog {
    /// "sending" or "receiving".
    activity: &'static str,
    peer: MemberId,
    bytes: usize,
    reported_at: Instant,
}

impl TransferLog {
    /// Logs the beginning of a transfer.
    pub fn begin(activity: &'static str, peer: MemberId) -> Self {
        info!(%peer, "{activity} a snapshot: the leader's log no longer has the entries that the receiver needs");
        Self { activity, peer, bytes: 0, reported_at: Instant::now() }
    }

    /// Counts a chunk, and logs the total periodically.
    pub fn add(&mut self, chunk: &[u8]) {
        self.bytes += chunk.len();
        if self.reported_at.elapsed() >= SNAPSHOT_REPORT_INTERVAL {
            self.reported_at = Instant::now();
            info!(peer = %self.peer, bytes = self.bytes, "still {} a snapshot", self.activity);
        }
    }

    /// Logs that the last chunk was transferred.
    pub fn finish(self) {
        info!(peer = %self.peer, bytes = self.bytes, "finished {} a snapshot", self.activity);
    }
}
