//! Checks Raft's guarantees about the log and the state, as pure functions.
//!
//! Each member runs these checks before it writes, in release builds too. A violation stops the
//! member, so that a bug cannot silently destroy committed entries. The checks read only terms,
//! indexes and votes, none of which a client can choose.

use std::io;

use runtime::Fault;

use super::types::{LogId, Vote, term_of};

/// A step that Raft must never ask for.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its message")]
pub enum Violation {
    #[error("the term would go back from {0} to {1}")]
    LowerTerm(u64, u64),
    #[error("this member would vote twice in term {0}")]
    SecondVote(u64),
    #[error("entry {entry} would be in the place of entry {due}")]
    Gap { entry: u64, due: u64 },
    #[error("entry {0} has a lower term than an entry before it")]
    TermsOutOfOrder(u64),
    #[error("entry {0} is of a term that this member has not entered")]
    UnknownTerm(u64),
    #[error("the committed entry {0} would be given up")]
    CommitLost(u64),
    #[error("the log would be purged up to entry {0}, which is not committed")]
    PurgeBeyondCommit(u64),
}

impl From<Violation> for io::Error {
    fn from(violation: Violation) -> Self {
        Self::from(Fault::Other(format!(
            "an invariant of Raft is broken: {violation}. This member has stopped before it wrote that. \
             Keep a copy of its data for a bug report, and start it again. If it stops again, run `corral \
             recover --even-if-well`, or restore a backup on a single server"
        )))
    }
}

/// Checks a vote that replaces the saved one. The winner of a term may replace any vote in it.
pub(crate) fn check_vote(saved: Vote, vote: Vote) -> Result<(), Violation> {
    let term = vote.leader_id.term;
    if term < saved.leader_id.term {
        return Err(Violation::LowerTerm(saved.leader_id.term, term));
    }

    let is_other_candidate = term == saved.leader_id.term && vote.leader_id != saved.leader_id;
    if is_other_candidate && !vote.committed { Err(Violation::SecondVote(term)) } else { Ok(()) }
}

/// Checks that an entry directly follows the previous one, when it is appended or applied.
pub fn check_follows(previous: Option<LogId>, entry: LogId) -> Result<(), Violation> {
    let due = previous.map_or(0, |previous| previous.index() + 1);
    if entry.index() != due {
        return Err(Violation::Gap { entry: entry.index(), due });
    }

    if term_of(Some(entry)) < term_of(previous) { Err(Violation::TermsOutOfOrder(due)) } else { Ok(()) }
}

/// Checks that the vote was saved before an entry of its term.
pub(crate) fn check_term_entered(vote: Vote, entry: LogId) -> Result<(), Violation> {
    let is_entered = term_of(Some(entry)) <= vote.leader_id.term;
    if is_entered { Ok(()) } else { Err(Violation::UnknownTerm(entry.index())) }
}

/// The lowest term that a member may be in, if it has this vote and its newest entry is `last`. The
/// vote can be older than the entry if the log was lost or restored, and the state was not.
pub fn lowest_term(vote: Option<Vote>, last: Option<LogId>) -> u64 {
    vote.map_or(0, |vote| vote.leader_id.term).max(term_of(last))
}

/// Checks that a truncated log, a commit index or a snapshot ends at `committed` or after it.
pub fn check_keeps(committed: Option<LogId>, end: Option<LogId>) -> Result<(), Violation> {
    let Some(committed) = committed else { return Ok(()) };
    let keeps =
        end.is_some_and(|end| end == committed || (end > committed && end.index() > committed.index()));
    if keeps { Ok(()) } else { Err(Violation::CommitLost(committed.index())) }
}

/// Checks that a purge removes only committed entries.
pub(crate) fn check_purge(committed: Option<LogId>, upto: LogId) -> Result<(), Violation> {
    check_keeps(Some(upto), committed).map_err(|_| Violation::PurgeBeyondCommit(upto.index()))
}

#[cfg(test)]
mod tests {
    use proto::MemberId;

    use super::Violation::{CommitLost, Gap, LowerTerm, SecondVote, TermsOutOfOrder};
    use super::*;

    fn at(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    #[test]
    fn vote_changes_only_for_a_later_term_or_for_the_winner() {
        for (vote, expected) in [
            (Vote::new(5, MemberId::new(1)), Ok(())),
            (Vote::new(6, MemberId::new(2)), Ok(())),
            (Vote::new_committed(5, MemberId::new(2)), Ok(())),
            (Vote::new(5, MemberId::new(2)), Err(SecondVote(5))),
            (Vote::new_committed(4, MemberId::new(1)), Err(LowerTerm(5, 4))),
        ] {
            assert_eq!(check_vote(Vote::new(5, MemberId::new(1)), vote), expected, "{vote}");
        }
    }

    #[test]
    fn entries_have_no_gap_no_repeat_and_no_falling_term() {
        assert_eq!(check_follows(None, at(0, 0)), Ok(()));
        for (entry, expected) in [
            (at(5, 8), Ok(())),
            (at(7, 8), Ok(())),
            (at(5, 7), Err(Gap { entry: 7, due: 8 })),
            (at(5, 9), Err(Gap { entry: 9, due: 8 })),
            (at(4, 8), Err(TermsOutOfOrder(8))),
        ] {
            assert_eq!(check_follows(Some(at(5, 7)), entry), expected, "{entry}");
        }
    }

    #[test]
    fn committed_entry_is_neither_removed_nor_replaced() {
        for end in [at(5, 7), at(5, 8), at(6, 8)] {
            assert_eq!(check_keeps(Some(at(5, 7)), Some(end)), Ok(()), "{end}");
        }
        for end in [None, Some(at(5, 6)), Some(at(6, 7)), Some(at(4, 9))] {
            assert_eq!(check_keeps(Some(at(5, 7)), end), Err(CommitLost(7)), "{end:?}");
        }
    }
}
