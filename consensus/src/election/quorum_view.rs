//! Judges a leader's contact with its voters, from their newest answers to its heartbeats.
//!
//! A [`QuorumView`] is a copy of these answers at one moment. It tells whether the leader still has
//! a quorum, whether a quorum can connect to it and receives its entries, and whether a member is
//! *spare*: so slow that a quorum with much faster disks exists without it.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::MemberId;
use proto::limits::FASTER_DISK_FACTOR;
use tokio::time::Instant;

use crate::raft::progress::Pace;
use crate::raft::quorum::VoterSets;

/// What a member says about itself in its answer to a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberHealth {
    /// How long its disks make it wait.
    pub(crate) disk_wait: Duration,
    /// Whether its calls to the leader go unanswered.
    pub(crate) cannot_call: bool,
    /// Whether it is recovering from a lost log, and does not count toward a quorum yet.
    pub(crate) abstains: bool,
    /// Whether it is in sync.
    pub(crate) pace: Pace,
}

/// The newest answer of one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answer {
    pub(super) sent_at: Instant,
    pub(super) received_at: Instant,
    pub(super) health: MemberHealth,
    /// When the stream of entries to this member last broke, although it answered heartbeats.
    pub(super) stream_broke_at: Option<Instant>,
}

impl Answer {
    /// An answer that arrives now, to a heartbeat that was sent at `sent_at`.
    pub(super) fn new(sent_at: Instant, health: MemberHealth) -> Self {
        Self { sent_at, received_at: Instant::now(), health, stream_broke_at: None }
    }
}

/// The answers in one term. The leader has one of its own, which is always current, unless it has
/// left the term or its log hangs.
#[derive(Debug)]
pub(crate) struct QuorumView {
    pub(super) leader: MemberId,
    pub(super) voters: VoterSets,
    pub(super) answers: BTreeMap<MemberId, Answer>,
    /// How long a voter may be silent.
    pub(super) silence_max: Duration,
}

impl QuorumView {
    /// A time at which no later leader had been elected: when the leader sent the newest heartbeat
    /// that a quorum has answered.
    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        self.voters.reached_by_quorum(|voter| Some(self.answers.get(&voter)?.sent_at))
    }

    /// When the answers of a quorum last arrived. Late answers prove little, but they show that the
    /// quorum is slow and not dead.
    pub(crate) fn heard_at(&self) -> Option<Instant> {
        self.voters.reached_by_quorum(|voter| Some(self.answers.get(&voter)?.received_at))
    }

    /// The members that have answered in this term.
    pub(crate) fn members(&self) -> Vec<MemberId> {
        self.answers.keys().copied().collect()
    }

    /// Whether a quorum has answered recently.
    pub(crate) fn has_quorum(&self) -> bool {
        self.is_quorum(|_, _| true)
    }

    /// Whether the other voters could continue without the leader.
    pub(crate) fn has_quorum_without_leader(&self) -> bool {
        self.is_quorum(|voter, _| voter != self.leader)
    }

    /// Whether a quorum does better without this member, because it has much faster disks.
    pub(crate) fn is_spare(&self, member: MemberId) -> bool {
        let Some(Answer { health: own, .. }) = self.answers.get(&member) else { return false };
        let is_faster = |other: MemberHealth| FASTER_DISK_FACTOR * other.disk_wait < own.disk_wait;
        self.is_quorum(|voter, health| voter != member && is_faster(health))
    }

    /// Whether a quorum answers the leader, but no quorum can reach it.
    pub(crate) fn is_out_of_reach(&self) -> bool {
        self.has_quorum() && !self.is_quorum(|_, health| !health.cannot_call)
    }

    /// Whether the streams of entries to a quorum have held since this time. A path that loses only
    /// large packets breaks them, and lets heartbeats pass.
    pub(crate) fn gets_entries(&self, since: Instant) -> bool {
        self.is_quorum(|voter, _| self.answers[&voter].stream_broke_at.is_none_or(|at| at < since))
    }

    /// Whether the voters that have answered recently and satisfy `condition` are a quorum.
    fn is_quorum(&self, condition: impl Fn(MemberId, MemberHealth) -> bool) -> bool {
        self.voters.is_quorum(|voter| {
            self.answers.get(&voter).is_some_and(|answer| {
                answer.received_at.elapsed() <= self.silence_max && condition(voter, answer.health)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The view of member 1. Each answer is (member, disk wait in milliseconds, cannot call).
    fn view(voters: &[u64], answers: &[(u64, u64, bool)]) -> QuorumView {
        let answer = |&(member, millis, cannot_call)| {
            let health = MemberHealth {
                disk_wait: Duration::from_millis(millis),
                cannot_call,
                ..MemberHealth::default()
            };
            (MemberId::new(member), Answer::new(Instant::now(), health))
        };
        let answers = answers.iter().map(answer).collect();
        QuorumView {
            leader: MemberId::new(1),
            voters: VoterSets::from_ids(&[voters]),
            answers,
            silence_max: Duration::MAX,
        }
    }

    #[test]
    fn member_is_spare_only_beside_a_majority_with_faster_disks() {
        let is_spare = |waits: &[u64]| {
            let answers: Vec<_> = (1..).zip(waits).map(|(member, wait)| (member, *wait, false)).collect();
            view(&[1, 2, 3], &answers).is_spare(MemberId::new(1))
        };
        assert!(is_spare(&[1_000, 2, 200]));
        assert!(!is_spare(&[1_000, 2, 400]), "the other two would be little faster");
        assert!(!is_spare(&[1_000, 2]), "member 3 is down");
        assert!(!is_spare(&[0, 0, 0]));
    }

    #[test]
    fn leader_is_out_of_reach_if_no_majority_can_call_it() {
        let is_out_of_reach = |voters, cannot_call: &[bool]| {
            let answers: Vec<_> =
                (1..).zip(cannot_call).map(|(member, cannot)| (member, 0, *cannot)).collect();
            view(voters, &answers).is_out_of_reach()
        };
        assert!(is_out_of_reach(&[1, 2, 3], &[false, true, true]));
        assert!(!is_out_of_reach(&[1, 2, 3], &[false, true, false]));
        assert!(!is_out_of_reach(&[1, 2, 3], &[false]), "it has no quorum at all");
        assert!(is_out_of_reach(&[1, 2, 3, 4, 5], &[false, false, true, true]));
    }
}
