//! Waits for a read index, through any number of elections.

use std::time::Duration;

use consensus::Consensus;
use tokio::time::sleep;

/// Pause after a failed read index. It fails at once if Raft has stopped.
const READ_INDEX_PAUSE: Duration = Duration::from_millis(10);

/// Returns when this member has applied everything that was committed at the call. Like a write, it
/// waits for a leader for as long as the connection lasts.
pub(super) async fn read_index(consensus: &Consensus) {
    while consensus.wait_for_read_index().await.is_err() {
        sleep(READ_INDEX_PAUSE).await;
    }
}
