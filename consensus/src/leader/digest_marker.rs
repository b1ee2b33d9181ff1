//! Appends a marker entry to the log, at which all members compute a digest of their state.

use std::num::NonZeroU64;

use crate::apply::Raft;
use crate::entry;
use crate::raft::types::Batch;
use crate::runtime::clock;

/// Appends an entry with this marker and no transactions. Returns when it is applied here.
///
/// # Errors
/// A message for the operator if this member does not lead.
pub(crate) async fn append_digest_marker(raft: &Raft, marker: NonZeroU64) -> Result<(), String> {
    let entry = entry::encode_digest_marker(clock::wall(), marker);
    raft.client_write(Batch(entry)).await.map(drop).map_err(|error| error.to_string())
}
