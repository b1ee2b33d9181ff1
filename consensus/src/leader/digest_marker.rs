//! Appends the two log entries of a digest comparison.
//!
//! The first is a marker at which every member computes a digest of its state. The second records
//! the result.

use std::num::NonZeroU64;

use proto::MemberId;
use runtime::clock;
use storage::entry;
use storage::raft::types::Batch;

use crate::apply::Raft;

/// Appends an entry with this marker and no transactions. Returns its index once it is applied.
///
/// # Errors
/// A message for the operator if this member does not lead.
pub(crate) async fn append_digest_marker(raft: &Raft, marker: NonZeroU64) -> Result<u64, String> {
    append(raft, Batch(entry::encode_digest_marker(clock::wall(), marker))).await
}

/// Appends the result of a comparison, so that all members know it, even after a restart.
///
/// # Errors
/// The same as those of [`append_digest_marker`].
pub(crate) async fn append_comparison(raft: &Raft, differing: Vec<MemberId>) -> Result<(), String> {
    append(raft, Batch(entry::encode_comparison(clock::wall(), differing))).await.map(drop)
}

async fn append(raft: &Raft, entry: Batch) -> Result<u64, String> {
    match raft.client_write(entry).await {
        Ok(written) => Ok(written.log_id.index()),
        Err(error) if error.forward_to_leader().is_some() => {
            Err("the leader is changing: try again".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}
