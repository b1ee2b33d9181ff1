//! Holds granted votes back until a quorum has granted them within a short time.
//!
//! A voter must fsync its vote, which can take arbitrarily long. But a member that has lost its
//! disk must know when its forgotten vote has stopped counting
//! (`docs/internals/voter-recovery.md`). So a vote is valid only for `VOTE_TIMEOUT_MAX` after its
//! request, and openraft sees it only if a whole quorum of votes is valid at once. Otherwise the
//! candidate asks again in the same term. A voter that has saved its vote meanwhile answers at
//! once.
//!
//! An election thus takes three fsyncs in a row. Two ways to avoid them do not work:
//!
//! * Storing votes for several terms in advance would put a restarted member into a later term than
//!   the candidates ask for.
//! * Giving the vote during the pre-vote could elect a leader of an earlier term, which its own
//!   higher vote would then block.

use std::collections::BTreeMap;

use proto::MemberId;
use proto::limits::VOTE_TIMEOUT_MAX;
use runtime::watch_channel;
use tokio::time::{Instant, timeout_at};

use crate::raft::quorum::VoterSets;

/// The newest granted vote of each voter.
type Grants = BTreeMap<MemberId, GrantedVote>;

/// A vote for this member. A newer vote compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GrantedVote {
    term: u64,
    asked_at: Instant,
}

/// The votes that this member has received as a candidate. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Ballot {
    candidate: MemberId,
    grants: watch_channel::Sender<Grants>,
}

impl Ballot {
    pub(super) fn new(candidate: MemberId) -> Self {
        Self { candidate, grants: watch_channel::Sender::new(Grants::new()) }
    }

    /// Records a granted vote. Returns `true` as soon as it is part of a quorum of recent votes,
    /// and `false` when it has become too old for that.
    pub(super) async fn count(
        &self,
        voters: &VoterSets,
        voter: MemberId,
        term: u64,
        asked_at: Instant,
    ) -> bool {
        let grant = GrantedVote { term, asked_at };
        self.grants.send_modify(|grants| {
            let newest = grants.entry(voter).or_insert(grant);
            *newest = grant.max(*newest);
        });

        let is_recent =
            |grant: &GrantedVote| grant.term == term && grant.asked_at.elapsed() < VOTE_TIMEOUT_MAX;
        let has_quorum = |grants: &Grants| {
            voters.is_quorum(|voter| voter == self.candidate || grants.get(&voter).is_some_and(is_recent))
        };
        let mut grants = self.grants.subscribe();
        timeout_at(asked_at + VOTE_TIMEOUT_MAX, grants.wait_for(has_quorum)).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn votes_count_only_together_and_while_they_are_recent() {
        let voters = VoterSets::from_ids(&[&[1, 2, 3, 4, 5]]);
        let ballot = Ballot::new(MemberId::new(1));
        let vote = async |voter, term, after| {
            sleep(after).await;
            ballot.count(&voters, voter, term, Instant::now()).await
        };

        let early = VOTE_TIMEOUT_MAX / 10;
        let late = 2 * VOTE_TIMEOUT_MAX;

        assert_eq!(
            tokio::join!(vote(MemberId::new(2), 7, early), vote(MemberId::new(3), 7, late)),
            (false, false)
        );
        assert_eq!(
            tokio::join!(vote(MemberId::new(2), 7, early), vote(MemberId::new(3), 8, early)),
            (false, false)
        );
        assert_eq!(
            tokio::join!(vote(MemberId::new(2), 9, early), vote(MemberId::new(3), 9, 2 * early)),
            (true, true)
        );
    }
}
