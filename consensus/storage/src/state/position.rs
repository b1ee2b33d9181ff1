//! Describes how much of the log a state has applied.
//!
//! The position is written atomically with the state.

use std::collections::BTreeSet;

use prost::Message;
use proto::{MemberId, state};
use runtime::Fault;

use crate::lineage::AppliedLineage;
use crate::raft::convert;
use crate::raft::types::{LogId, Membership, SnapshotMeta, StoredMembership};

/// The position of a state in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The membership at that position.
    pub membership: StoredMembership,
    /// The lineage up to the last applied entry, which shows whether two logs have diverged.
    pub lineage: AppliedLineage,
    /// The members whose digest differed at the last comparison before that entry.
    pub differing: BTreeSet<MemberId>,
}

impl AppliedPosition {
    /// The position of a state that begins a new ensemble with this membership.
    pub(crate) fn of_new_ensemble(applied: LogId, membership: Membership) -> Self {
        let membership = StoredMembership::new(Some(applied), membership);
        Self { applied: Some(applied), membership, ..Self::default() }
    }

    /// The metadata of a snapshot of this state.
    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    /// Encodes the position as the protobuf message `Progress`.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut progress = state::Progress {
            applied: self.applied.as_ref().map(convert::encode_log_id),
            membership: Some(convert::encode_stored_membership(&self.membership)),
            differing: self.differing.iter().map(|member| member.get()).collect(),
            ..state::Progress::default()
        };
        self.lineage.encode(&mut progress);
        progress.encode_to_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let progress = state::Progress::decode(bytes).map_err(|error| {
            Fault::newer_build(format_args!(
                "the position of the state in the log cannot be decoded ({error})"
            ))
        })?;
        Ok(Self {
            applied: progress.applied.map(convert::decode_log_id),
            lineage: AppliedLineage::decode(&progress),
            differing: progress.differing.into_iter().map(MemberId::new).collect(),
            membership: convert::decode_stored_membership(progress.membership.unwrap_or_default())?,
        })
    }
}
