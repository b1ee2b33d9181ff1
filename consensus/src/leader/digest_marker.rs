//! Appends the entries of a comparison: a marker at which all members compute a digest of their
//! state, and the result.

use std::num::NonZeroU64;

use crate::apply::Raft;
use crate::entry;
use crate::raft::types::Batch;
use crate::runtime::clock;

/// Appends an entry with this marker and no transactions. Returns its index, once it is applied here.
///
/// # Errors
/// A message for the operator if this member does not lead.
pub(crate) async fn append_digest_marker(raft: &Raft, marker: NonZeroU64) -> Result<u64, String> {
    let entry = entry::encode_digest_marker(clock::wall(), marker);
    let written = raft.client_write(Batch(entry)).await.map_err(|error| error.to_string())?;
    Ok(written.log_id.index())
}

/// Appends the result of a comparison, so that all members know it, also after a restart.
///
/// # Errors
/// The same as those of [`append_digest_marker`].
pub(crate) async fn append_comparison(raft: &Raft, differing: Vec<u64>) -> Result<(), String> {
    let entry = entry::encode_comparison(clock::wall(), differing);
    raft.client_write(Batch(entry)).await.map(drop).map_err(|error| error.to_string())
}
