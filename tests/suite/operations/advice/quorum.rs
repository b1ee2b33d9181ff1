//! Follows the advice for an ensemble that lacks voters, or is about to.

use harness::containers::run_successfully;
use harness::{Ensemble, corral_command};

use super::{assert_repaired, options, start, wait_for_status};
use crate::copies::create;
use crate::starts::start_with;

#[test]
fn first_start_completes_once_all_voters_are_started() {
    let mut ensemble = Ensemble::prepare(&options(3));
    [1, 2].into_iter().for_each(|id| ensemble.start_member(id));
    wait_for_status(&ensemble, 1, &["the first start", "Start all voters"]);

    ensemble.start_member(3);

    create(&ensemble, 1, "/first");
    assert_repaired(&ensemble, &[1, 2, 3], &["first"]);
}

#[test]
fn quorum_returns_with_all_writes_once_the_missing_voters_are_started() {
    let mut ensemble = start(&options(3));
    ensemble.kill(1);
    create(&ensemble, 2, "/missed");
    ensemble.kill_all();
    ensemble.start_member(1);
    wait_for_status(&ensemble, 1, &["Start the missing voters", "refuses connections", "that are down"]);

    ensemble.start_all();

    assert_repaired(&ensemble, &[1, 2, 3], &["kept", "missed"]);
}

#[test]
fn single_server_keeps_its_data_if_its_new_voters_start_empty() {
    let mut ensemble = Ensemble::prepare(&options(3));
    start_with(&mut ensemble, 1, &[]);
    create(&ensemble, 1, "/kept");
    ensemble.stop(1);
    start_with(&mut ensemble, 1, &[1, 2, 3]);
    wait_for_status(&ensemble, 1, &["the data of a standalone server", "an empty `dataDir`"]);

    ensemble.start_all();

    assert_repaired(&ensemble, &[1, 2, 3], &["kept"]);
}

#[test]
fn member_with_a_new_disk_gets_its_vote_once_all_voters_are_started() {
    let mut ensemble = start(&options(3));
    [2, 3].into_iter().for_each(|id| ensemble.kill(id));
    ensemble.clear_data(2);
    ensemble.start_member(2);
    wait_for_status(&ensemble, 2, &["it has a new log", "Start all voters"]);

    ensemble.start_member(3);

    assert_repaired(&ensemble, &[1, 2, 3], &["kept"]);
    ensemble.kill(1);
    create(&ensemble, 2, "/with-its-vote");
}

#[test]
fn member_with_a_new_disk_gets_its_vote_once_a_lost_voter_is_removed() {
    let remaining = [1, 2, 3, 4];
    let mut ensemble = start(&options(5));
    [4, 5].into_iter().for_each(|id| ensemble.kill(id));
    ensemble.clear_data(4);
    ensemble.start_member(4);
    wait_for_status(&ensemble, 4, &["it has a new log", "those that will not return"]);

    for id in remaining {
        ensemble.set_members(id, &remaining);
        ensemble.reload(id);
    }

    assert_repaired(&ensemble, &remaining, &["kept"]);
    ensemble.kill(1);
    create(&ensemble, 4, "/with-its-vote");
}

#[test]
fn drained_member_serves_again_after_the_drain_is_undone() {
    let ensemble = start(&options(3));
    let server = ensemble.address(1).to_string();
    wait_for_status(&ensemble, 1, &[r#""verdict": "healthy""#]);
    run_successfully(&mut corral_command(&["drain", "3", "--server", &server]));
    wait_for_status(&ensemble, 1, &["Member 3 is draining", "corral drain --undo"]);

    run_successfully(&mut corral_command(&["drain", "--undo", "3", "--server", &server]));

    assert_repaired(&ensemble, &[1, 2, 3], &["kept"]);
}
