//! Ends a stream whose connection no longer leads to the peer.
//!
//! The streams of entries, proposals and snapshots have no short timeout, because a slow link or
//! a slow disk may delay them for a long time. HTTP/2's keep-alive does not protect them either,
//! because a proxy answers it. So each stream is accompanied by short calls on the same connection,
//! which the peer answers without its disk.

use std::time::Duration;

use proto::limits::PEER_KEEP_ALIVE_TIMEOUT;
use proto::peer::FitnessRequest;
use proto::peer::ensemble_client::EnsembleClient;
use tokio::time::{sleep, timeout};

use super::identity::IdentifiedChannel;

/// Pause between two calls.
const CALL_INTERVAL: Duration = Duration::from_secs(4);

/// Checks the connection of one stream.
#[derive(Debug)]
pub(crate) struct StreamKeepAlive(pub(super) EnsembleClient<IdentifiedChannel>);

impl StreamKeepAlive {
    /// Returns when a call has stayed unanswered for `PEER_KEEP_ALIVE_TIMEOUT`. The next stream
    /// then gets a new connection.
    pub(crate) async fn wait_for_silence(mut self) {
        loop {
            sleep(CALL_INTERVAL).await;

            // A rejection is an answer. If the connection breaks, the stream ends by itself.
            if timeout(PEER_KEEP_ALIVE_TIMEOUT, self.0.standing(FitnessRequest {})).await.is_err() {
                return;
            }
        }
    }
}
