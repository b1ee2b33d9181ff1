//! Runs the admin commands that concern the whole ensemble, on any running member.
//!
//! Each file asks the leader or the peers on behalf of one command: [`compare_digests`] whether all
//! members have the same state, [`query_feature_levels`] which feature levels they support, and
//! [`sync_check`] whether a rolling restart may continue. The tools for stopped members are in
//! [`offline`](storage::offline).

pub(crate) mod compare_digests;
pub(crate) mod query_feature_levels;
pub(crate) mod sync_check;
