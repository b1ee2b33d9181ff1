//! Computes what a majority of the voters agrees on, as pure functions.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::MemberId;
use storage::raft::types::Membership;

/// The sets of voters: one, or two during a joint membership. A quorum is a majority of each.
/// Without a membership there is no quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterSets(Arc<[BTreeSet<MemberId>]>);

impl VoterSets {
    pub(crate) fn of(membership: &Membership) -> Self {
        Self(membership.get_joint_config().as_slice().into())
    }

    /// The voters of all sets, each once.
    pub(crate) fn ids(&self) -> impl Iterator<Item = MemberId> {
        let voters: BTreeSet<MemberId> = self.0.iter().flatten().copied().collect();
        voters.into_iter()
    }

    /// Whether the voters that satisfy `condition` are a quorum.
    pub(crate) fn is_quorum(&self, condition: impl Fn(MemberId) -> bool) -> bool {
        self.reached_by_quorum(|voter| condition(voter).then_some(())).is_some()
    }

    /// The greatest value that a quorum has reached. For 3, 7 and 9, that is 7.
    pub(crate) fn reached_by_quorum<T: Ord + Copy>(
        &self,
        value: impl Fn(MemberId) -> Option<T>,
    ) -> Option<T> {
        let reached_in = |voters: &BTreeSet<MemberId>| {
            let mut values: Vec<Option<T>> = voters.iter().map(|voter| value(*voter)).collect();
            values.sort_unstable_by(|one, other| other.cmp(one));
            values.get(voters.len() / 2).copied().flatten()
        };
        self.0.iter().map(reached_in).min().flatten()
    }
}

#[cfg(test)]
impl VoterSets {
    pub(crate) fn from_ids(sets: &[&[u64]]) -> Self {
        Self(sets.iter().map(|voters| voters.iter().copied().map(MemberId::new).collect()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_of_both_sets_is_listed_once() {
        let voters = VoterSets::from_ids(&[&[1, 2, 3], &[2, 3, 4]]);
        assert_eq!(Vec::from_iter(voters.ids().map(MemberId::get)), [1, 2, 3, 4]);
    }

    #[test]
    fn value_of_a_quorum_is_the_least_among_the_majorities() {
        // Voter 4 has no value, and each other voter has its id.
        let reached =
            |sets| VoterSets::from_ids(sets).reached_by_quorum(|id| Some(id.get()).filter(|id| *id != 4));
        assert_eq!(reached(&[&[3, 7, 9]]), Some(7));
        assert_eq!(reached(&[&[3, 4, 9]]), Some(3));
        assert_eq!(reached(&[&[3, 7, 8, 9]]), Some(7));
        assert_eq!(reached(&[&[3, 7, 9], &[1, 2, 9]]), Some(2));
        assert_eq!(reached(&[&[3, 7, 9], &[4, 9]]), None);
        assert_eq!(reached(&[]), None);
    }
}
