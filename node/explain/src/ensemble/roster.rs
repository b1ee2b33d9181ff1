//! Collects the reports of all members.
use std::collections::BTreeMap;

use consensus::InspectError;
use proto::MemberId;

use super::state::MemberState;
use crate::inquiry::Inquiry;
use crate::question::Question;

/// The members of the ensemble, and the state that each one reported.
pub(super) struct Roster {
    /// The peer address of each member, and whether it votes.
    pub(super) members: BTreeMap<MemberId, (String, bool)>,
    /// The report of each member that answered.
    pub(super) states: BTreeMap<MemberId, MemberState>,
    /// The members that did not answer, each with the error.
    pub(super) missing: BTreeMap<MemberId, InspectError>,
}

impl Roster {
    pub(super) fn gather(inquiry: &mut Inquiry<'_>) -> Self {
        Self {
            states: inquiry.gather(&Question::State),
            members: inquiry.members(),
            missing: inquiry.missing.clone(),
        }
    }

    pub(super) fn voters(&self) -> Vec<MemberId> {
        self.members.iter().filter(|(_, (_, votes))| *votes).map(|(id, _)| *id).collect()
    }

    pub(super) fn majority(&self) -> usize {
        self.voters().len() / 2 + 1
    }

    /// Whether the voters that did not report form a majority, and so could have elected a leader.
    pub(super) fn may_hide_a_leader(&self) -> bool {
        self.voters().iter().filter(|id| !self.states.contains_key(id)).count() >= self.majority()
    }

    /// Whether no leader can be elected without an operator, however many voters are up.
    pub(super) fn needs_operator(&self) -> bool {
        let is_blocked = |state: &MemberState| state.is_majority_lost || !state.diverged_peers.is_empty();
        self.leader().is_none() && self.states.values().any(is_blocked)
    }

    /// The queried member, if it is receiving a snapshot and no peer answered it.
    pub(super) fn lone_snapshot_receiver(&self) -> Option<MemberId> {
        let (id, state) = self.states.first_key_value()?;
        (self.states.len() == 1 && state.receives_snapshot).then_some(*id)
    }

    /// The queried member and its not-ready reason, if a peer rejected it and no peer answered it.
    pub(super) fn lone_outsider(&self) -> Option<(MemberId, &str)> {
        let (id, state) = self.states.first_key_value()?;
        let (cause, _) = state.not_ready_reason.as_ref()?;
        let is_rejected = self.missing.values().any(|error| matches!(error, InspectError::Rejected(_)));
        (self.states.len() == 1 && is_rejected).then_some((*id, cause.as_str()))
    }

    /// The leader of the newest term that any member follows.
    pub(super) fn leader(&self) -> Option<MemberId> {
        self.states.values().filter_map(|state| Some((state.term, state.leader?))).max().map(|(_, id)| id)
    }
}
