//! Streams large listings of watches and sessions, and limits how many exist at once.
use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use super::watch_listing::Chunks;
use crate::admin::AdminState;

/// A listing in chunks. It holds its permit until it is dropped.
pub(crate) struct StreamedListing {
    chunks: Chunks,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Iterator for StreamedListing {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        self.chunks.next()
    }
}

/// Waits for a permit and collects the listing on a blocking thread, because sorting a million
/// paths takes a second.
pub(crate) async fn stream_listing<F>(context: Arc<AdminState>, collect: F) -> StreamedListing
where
    F: FnOnce(&AdminState) -> Chunks + Send + 'static,
{
    let permit = context.listing_permits.clone().acquire_owned().await.ok();
    let chunks = tokio::task::spawn_blocking(move || collect(&context)).await;
    // The task fails only if the process is exiting.
    StreamedListing { chunks: chunks.unwrap_or_else(|_| Box::new(std::iter::empty())), _permit: permit }
}
