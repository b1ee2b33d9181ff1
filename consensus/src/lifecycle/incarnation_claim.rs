//! Claims an incarnation for a new log, so that the peers reject this member's earlier logs.

use proto::peer::{RecallReply, RecallRequest};
use proto::{ClusterId, MemberId};

use crate::membership::incarnations::{Incarnation, Incarnations};
use crate::runtime::clock;

/// The claim of a member in voter recovery. It travels with the requests of the recovery survey.
pub(super) struct IncarnationClaim {
    own: MemberId,
    random: u64,
    incarnations: Incarnations,
    /// The highest incarnation of this member that a peer has reported. `None` while no peer
    /// requires one.
    highest_reported: Option<Incarnation>,
}

impl IncarnationClaim {
    /// Creates the claim of member `own`.
    pub(super) fn new(own: MemberId, random: u64, incarnations: Incarnations) -> Self {
        Self { own, random, incarnations, highest_reported: None }
    }

    /// The request that carries the claim.
    pub(super) fn request(&self) -> RecallRequest {
        let cluster = self.incarnations.calling_cluster().map_or(0, ClusterId::get);
        RecallRequest { incarnation: self.incarnations.of(self.own).0, cluster }
    }

    /// Records a reply. Returns whether the peer has stored this member's current incarnation.
    pub(super) fn record(&mut self, reply: &RecallReply) -> bool {
        let stored = Incarnation(reply.incarnations.get(&self.own.get()).copied().unwrap_or_default());
        if reply.requires_incarnation {
            self.highest_reported = self.highest_reported.max(Some(stored));
        }
        let is_confirmed = stored == self.incarnations.of(self.own);
        // Without a confirmed claim, the peer may belong to another ensemble.
        if is_confirmed && self.is_made() {
            for (member, incarnation) in &reply.incarnations {
                self.incarnations.raise(MemberId::new(*member), Incarnation(*incarnation));
            }
        }
        is_confirmed
    }

    /// Whether this log has chosen an incarnation.
    pub(super) fn is_made(&self) -> bool {
        self.incarnations.of(self.own) > Incarnation::FIRST
    }

    /// Whether the peers require a higher incarnation than this log has.
    pub(super) fn is_too_low(&self) -> bool {
        self.highest_reported
            .is_some_and(|highest| !self.is_made() || highest > self.incarnations.of(self.own))
    }

    /// Chooses a higher incarnation than all reported ones, if a peer has called this machine.
    pub(super) fn raise(&self) {
        if self.incarnations.calling_cluster().is_some() {
            let higher = self.highest_reported.unwrap_or_default().successor(clock::wall(), self.random);
            self.incarnations.raise(self.own, higher);
        }
    }
}
