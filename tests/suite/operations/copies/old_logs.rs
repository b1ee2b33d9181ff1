//! Tests members that start with an old copy of their log beside their current state.

use std::path::PathBuf;

use harness::{Ensemble, EnsembleOptions, accepts_sessions};

use super::{copy, create, tree};

/// Copies the log of each member, and then lets the states of all reach a later term.
fn start_with_old_copies() -> Ensemble {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3));
    ensemble.wait_until_recovered();
    ensemble.stop_all();
    ensemble.ids().for_each(|id| copy(&ensemble.data_dir(id).join("log"), &old_log(&ensemble, id)));

    ensemble.start_all();
    let leader = ensemble.wait_for_leader();
    ensemble.kill(leader);
    ensemble.wait_for_leader();
    ensemble.start_all();
    create(&ensemble, 1, "/earlier");
    ensemble.ids().for_each(|id| assert_eq!(tree(&ensemble, id), ["earlier"]));
    ensemble.stop_all();
    ensemble
}

fn old_log(ensemble: &Ensemble, id: usize) -> PathBuf {
    ensemble.directory(id).join("old-log")
}

fn put_old_log_back(ensemble: &Ensemble, id: usize) {
    copy(&old_log(ensemble, id), &ensemble.data_dir(id).join("log"));
}

#[test]
fn member_with_an_old_log_does_not_vote_until_it_has_the_write_again() {
    let mut ensemble = start_with_old_copies();
    ensemble.start_all();
    let leader = ensemble.wait_for_leader();
    let [follower, absent] = ensemble.others(leader)[..] else { unreachable!() };
    ensemble.stop(absent);
    create(&ensemble, follower, "/written");
    ensemble.kill(follower);
    ensemble.stop(leader);

    put_old_log_back(&ensemble, follower);
    [follower, absent].into_iter().for_each(|id| ensemble.start_member(id));
    ensemble.wait_for_line(follower, &["cannot vote until it has resynced"]);
    assert!(!accepts_sessions(ensemble.address(follower)));

    ensemble.start_all();
    ensemble.ids().for_each(|id| assert_eq!(tree(&ensemble, id), ["earlier", "written"]));
}

#[test]
fn old_logs_of_all_members_are_harmless_after_a_clean_stop() {
    let mut ensemble = start_with_old_copies();
    ensemble.ids().for_each(|id| put_old_log_back(&ensemble, id));

    ensemble.start_all();
    create(&ensemble, 1, "/later");
    assert_eq!(tree(&ensemble, 1), ["earlier", "later"]);
}
