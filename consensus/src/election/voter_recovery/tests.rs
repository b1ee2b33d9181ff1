//! Tests what a member with a new log concludes from its peers' answers.

use super::*;

fn log_id(term: u64, index: u64) -> Option<LogId> {
    Some(LogId::new_term_index(term, index))
}

fn peer_with_log(term: u64, last: Option<LogId>) -> PeerLogState {
    PeerLogState { term, last_log_id: last, lost_entries: false, is_recovering: false }
}

/// The answer of a peer that is about to bootstrap an ensemble.
fn bootstrapping_peer(term: u64) -> PeerLogState {
    PeerLogState { term, last_log_id: log_id(0, 0), lost_entries: false, is_recovering: true }
}

/// The conclusions of member 1, in an ensemble of `size` members, from these answers.
fn assess_answers(size: u64, answers: impl IntoIterator<Item = (u64, PeerLogState)>) -> RecoveryAssessment {
    assess(1, &[(1..=size).collect()], &answers.into_iter().collect(), false)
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
fn states_without_logs_suffice_only_if_all_are_complete() {
    let complete = PeerLogState { last_log_id: log_id(3, 9), ..bootstrapping_peer(3) };
    let crashed = PeerLogState { lost_entries: true, ..complete };
    assert_eq!(assess_answers(3, [(2, complete), (3, complete)]).required_log, Some(log_id(3, 9)));
    let assessment = assess_answers(3, [(2, complete), (3, crashed)]);
    assert_eq!((assessment.all_logs_lost, assessment.required_log), (true, None));
}

#[test]
fn member_that_voted_before_does_not_bootstrap() {
    let answers = BTreeMap::from([(2, bootstrapping_peer(1)), (3, bootstrapping_peer(1))]);
    let assessment = assess(1, &[(1..=3).collect()], &answers, true);
    assert_eq!((assessment.covers_terms, assessment.required_log), (false, None));
    let answers = BTreeMap::from([(2, bootstrapping_peer(1)), (3, peer_with_log(1, log_id(1, 4)))]);
    let assessment = assess(1, &[(1..=3).collect()], &answers, true);
    assert_eq!((assessment.covers_terms, assessment.required_log), (true, Some(log_id(1, 4))));
}

#[test]
fn single_member_recovers_without_peers() {
    let assessment = assess_answers(1, []);
    assert_eq!((assessment.covers_terms, assessment.term, assessment.required_log), (true, 0, Some(None)));
    // A member that does not know the voters cannot conclude anything.
    let assessment = assess(1, &[], &BTreeMap::new(), false);
    assert_eq!((assessment.covers_terms, assessment.required_log), (false, None));
}

#[test]
fn joint_membership_needs_both_voter_sets() {
    let configs = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 4, 5])];
    let mut answers = BTreeMap::from([
        (2, peer_with_log(1, None)),
        (3, peer_with_log(1, None)),
        (4, peer_with_log(5, None)),
    ]);
    assert!(!assess(1, &configs, &answers, false).covers_terms);
    answers.insert(5, peer_with_log(2, None));
    assert_eq!(assess(1, &configs, &answers, false).term, 5);
    assert!(assess(1, &configs, &answers, false).covers_terms);
    // Answers of members that do not vote are ignored.
    answers.insert(6, peer_with_log(9, log_id(9, 9)));
    assert_eq!(assess(1, &configs, &answers, false).term, 5);
}

#[test]
fn recovery_waits_for_the_leaders_commit_index() {
    let id = |index| Some(LogId::new_term_index(3, index));
    let mut metrics = RaftMetrics::new_initial(1);
    metrics.current_term = 3;
    assert!(!has_caught_up(&metrics));
    metrics.cluster_committed = id(10);
    metrics.last_applied = id(9);
    metrics.current_leader = Some(2);
    assert!(!has_caught_up(&metrics));
    metrics.last_applied = id(10);
    assert!(has_caught_up(&metrics));
    metrics.current_term = 4;
    assert!(!has_caught_up(&metrics), "the leader of term 4 does not know its commit index yet");
    metrics.current_term = 3;
    metrics.current_leader = None;
    assert!(!has_caught_up(&metrics));
}
