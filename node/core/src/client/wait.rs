//! Provides the futures that a connection's loop selects on.
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::Buf;
use consensus::Consensus;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, sleep_until};

/// A read index request in flight: it completes when this member has applied everything that was
/// committed when it began.
pub(super) type ReadIndexFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Pause after a failed read index. It fails at once if Raft has stopped.
const READ_INDEX_PAUSE: Duration = Duration::from_millis(10);

/// Requests a read index. Like a write, it waits for a leader for as long as the connection lasts.
pub(super) fn read_index(consensus: Consensus) -> ReadIndexFuture {
    Box::pin(async move {
        while consensus.wait_for_read_index().await.is_err() {
            sleep(READ_INDEX_PAUSE).await;
        }
    })
}

/// Writes up to `bytes_max` of the outbox. Flushes if the outbox is empty.
pub(super) async fn write_or_flush(
    writer: &mut (impl AsyncWrite + Unpin),
    outbox: &mut impl Buf,
    bytes_max: usize,
) -> io::Result<()> {
    if outbox.remaining() > bytes_max {
        writer.write_buf(&mut outbox.take(bytes_max)).await.map(drop)
    } else if outbox.has_remaining() {
        // `take` would pass fewer of a long list's chunks to each system call.
        writer.write_buf(outbox).await.map(drop)
    } else {
        writer.flush().await
    }
}

/// Waits for the work in flight, and clears it. Waits for ever if there is none.
pub(super) async fn completed<F: Future + Unpin>(in_flight: &mut Option<F>) -> F::Output {
    let Some(work) = in_flight else { return std::future::pending().await };
    let output = work.await;
    *in_flight = None;
    output
}

/// Waits until the deadline. Waits for ever if there is none.
pub(super) async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
