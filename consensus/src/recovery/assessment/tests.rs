//! Tests what a member with a new log concludes from its peers' answers.

use std::collections::BTreeMap;

use storage::raft::types::member_ids;

use super::*;

/// Member 1 with an empty disk.
const EMPTY: (MemberId, PeerLogState) = (
    MemberId::new(1),
    PeerLogState {
        term: 0,
        last_log_id: None,
        lost_entries: false,
        new_log: Some(NewLog::Lost),
        is_origin: false,
    },
);

fn log_id(term: u64, index: u64) -> Option<LogId> {
    Some(LogId::new_term_index(term, index))
}

fn peer_with_log(term: u64, last: Option<LogId>) -> PeerLogState {
    PeerLogState { term, last_log_id: last, lost_entries: false, new_log: None, is_origin: false }
}

/// The answer of a peer that is about to bootstrap an ensemble.
fn bootstrapping_peer(term: u64) -> PeerLogState {
    PeerLogState {
        term,
        last_log_id: log_id(0, 0),
        lost_entries: false,
        new_log: Some(NewLog::Lost),
        is_origin: false,
    }
}

fn by_member(answers: impl IntoIterator<Item = (u64, PeerLogState)>) -> BTreeMap<MemberId, PeerLogState> {
    answers.into_iter().map(|(member, state)| (MemberId::new(member), state)).collect()
}

/// The conclusions of member 1, in an ensemble of `size` members, from these answers.
fn assess_answers(size: u64, answers: impl IntoIterator<Item = (u64, PeerLogState)>) -> RecoveryAssessment {
    assess(EMPTY, &[member_ids(1..=size)], &by_member(answers))
}

#[test]
fn member_of_three_needs_both_peers() {
    let assessment = assess_answers(3, [(2, peer_with_log(7, log_id(7, 90)))]);
    assert_eq!((assessment.covers_terms, assessment.required_log), (false, None));

    let assessment =
        assess_answers(3, [(2, peer_with_log(7, log_id(7, 90))), (3, peer_with_log(9, log_id(6, 80)))]);
    assert!(assessment.covers_terms);
    assert_eq!((assessment.term, assessment.required_log), (9, Some(log_id(7, 90))));
}

#[test]
fn member_of_five_needs_three_peers_to_follow_and_all_to_vote() {
    let mut answers: BTreeMap<_, _> =
        (2..=4).map(|member| (member, peer_with_log(3, log_id(3, member)))).collect();
    let assessment = assess_answers(5, answers.clone());
    // The leader may be the fourth peer. It may still count an acknowledgement from before the data
    // loss.
    assert_eq!((assessment.covers_terms, assessment.required_log), (true, None));

    // A peer whose own log is new may have lost the same terms.
    answers.insert(4, bootstrapping_peer(3));
    assert!(!assess_answers(5, answers.clone()).covers_terms);

    answers.insert(5, peer_with_log(4, log_id(2, 99)));
    let assessment = assess_answers(5, answers);
    assert_eq!(
        (assessment.covers_terms, assessment.term, assessment.required_log),
        (true, 4, Some(log_id(3, 3)))
    );
}

#[test]
fn member_of_a_new_ensemble_needs_all_peers() {
    let assessment = assess_answers(3, [(2, bootstrapping_peer(1))]);
    assert_eq!((assessment.covers_terms, assessment.required_log), (false, None));

    let assessment = assess_answers(3, [(2, bootstrapping_peer(1)), (3, bootstrapping_peer(2))]);
    assert_eq!((assessment.term, assessment.required_log), (2, Some(log_id(0, 0))));
}

#[test]
fn majority_of_new_logs_continues_only_if_no_write_can_be_lost() {
    use NewLog::{BesideState, Cleared, Lost};
    // The logs of this member and its peers, and whether the majority is lost.
    let rows: [(&[Option<NewLog>], bool); 10] = [
        (&[Some(Lost), None, None], false),
        (&[Some(Lost), Some(Lost), None], true),
        (&[Some(Lost), Some(BesideState), None], true),
        (&[Some(BesideState), Some(BesideState), None], false),
        (&[Some(BesideState), Some(BesideState), Some(BesideState)], false),
        (&[Some(BesideState), Some(BesideState), Some(Lost)], true),
        (&[Some(Lost), Some(Cleared), None], false),
        (&[Some(Lost), Some(Lost), None, None], false),
        (&[Some(Lost), Some(Lost), None, None, None], false),
        (&[Some(Lost), Some(Lost), Some(Lost), None, None], true),
    ];

    for (logs, is_lost) in rows {
        let state = |new_log: &Option<NewLog>| {
            let last = log_id(3, 9).filter(|_| *new_log != Some(Lost));
            PeerLogState { new_log: *new_log, ..peer_with_log(3, last) }
        };
        let answers = (2..).map(MemberId::new).zip(logs[1..].iter().map(state)).collect();
        let assessment =
            assess((MemberId::new(1), state(&logs[0])), &[member_ids(1..=logs.len() as u64)], &answers);
        let may_continue = assessment.covers_terms || assessment.required_log.is_some();
        assert_eq!((assessment.is_majority_lost, may_continue), (is_lost, !is_lost), "{logs:?}");
    }
}

#[test]
fn empty_majority_has_lost_nothing_beside_an_import() {
    let imported = PeerLogState { is_origin: true, ..peer_with_log(1, log_id(1, 1)) };
    let joined = PeerLogState { lost_entries: true, ..EMPTY.1 };
    let assessment = assess_answers(3, [(2, joined), (3, imported)]);
    assert_eq!((assessment.is_majority_lost, assessment.required_log), (false, Some(log_id(1, 1))));
}

#[test]
fn member_that_voted_before_does_not_bootstrap() {
    let own = (MemberId::new(1), PeerLogState { lost_entries: true, ..EMPTY.1 });
    let answers = by_member([(2, bootstrapping_peer(1)), (3, bootstrapping_peer(1))]);
    let assessment = assess(own, &[member_ids(1..=3)], &answers);
    assert_eq!((assessment.covers_terms, assessment.required_log), (false, None));

    let answers = by_member([(2, peer_with_log(1, log_id(0, 0))), (3, peer_with_log(1, log_id(1, 4)))]);
    let assessment = assess(own, &[member_ids(1..=3)], &answers);
    assert_eq!((assessment.covers_terms, assessment.required_log), (true, Some(log_id(1, 4))));
}

#[test]
fn single_member_recovers_without_peers() {
    let assessment = assess_answers(1, []);
    assert_eq!((assessment.covers_terms, assessment.term, assessment.required_log), (true, 0, Some(None)));

    // A member that does not know the voters cannot conclude anything.
    let assessment = assess(EMPTY, &[], &BTreeMap::new());
    assert_eq!((assessment.covers_terms, assessment.required_log), (false, None));
}

#[test]
fn joint_membership_needs_both_voter_sets() {
    let configs = [member_ids([1, 2, 3]), member_ids([1, 4, 5])];
    let mut answers =
        by_member([(2, peer_with_log(1, None)), (3, peer_with_log(1, None)), (4, peer_with_log(5, None))]);
    assert!(!assess(EMPTY, &configs, &answers).covers_terms);

    answers.insert(MemberId::new(5), peer_with_log(2, None));
    assert_eq!(assess(EMPTY, &configs, &answers).term, 5);
    assert!(assess(EMPTY, &configs, &answers).covers_terms);

    // Answers of members that do not vote are ignored.
    answers.insert(MemberId::new(6), peer_with_log(9, log_id(9, 9)));
    assert_eq!(assess(EMPTY, &configs, &answers).term, 5);
}
