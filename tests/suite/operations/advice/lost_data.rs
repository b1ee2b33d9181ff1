//! Follows the advice for lost, outdated and diverged logs, where a wrong step destroys data.

use std::fs;

use harness::containers::run_successfully;
use harness::{Ensemble, corral_command};

use super::{assert_repaired, move_away, options, start, wait_for_status};
use crate::copies::{copy, create, run_on, tree};
use crate::operators::slips::wait_for_headline;
use crate::starts::start_with;

const ALL: [usize; 3] = [1, 2, 3];
const FORCE: [&str; 3] = ["recover", "--force-new-ensemble", "--accept-data-loss"];

/// Stops all members, and saves the `dataDir` of each under this name.
fn stop_and_save(ensemble: &mut Ensemble, name: &str) {
    ensemble.stop_all();
    ALL.into_iter().for_each(|id| copy(&ensemble.data_dir(id), &ensemble.directory(id).join(name)));
}

fn put_back(ensemble: &Ensemble, id: usize, name: &str) {
    copy(&ensemble.directory(id).join(name), &ensemble.data_dir(id));
}

/// Kills all members, and starts them without their logs.
fn lose_all_logs(ensemble: &mut Ensemble) {
    ensemble.kill_all();
    for id in ALL {
        fs::remove_dir_all(ensemble.data_dir(id).join("log")).unwrap();
        ensemble.start_member(id);
    }
}

#[test]
fn member_with_the_newest_data_begins_a_new_ensemble_after_a_majority_is_lost() {
    let mut ensemble = start(&options(3));
    ensemble.kill_all();
    [2, 3].into_iter().for_each(|id| ensemble.clear_data(id));
    ALL.into_iter().for_each(|id| ensemble.start_member(id));
    wait_for_status(&ensemble, 2, &["Stop all members", "--force-new-ensemble"]);

    ensemble.stop_all();
    let printed = run_on(&ensemble, 1, &FORCE);
    assert!(printed.contains("the other members"), "{printed}");
    [2, 3].into_iter().for_each(|id| move_away(&ensemble, id, &["log", "state"]));
    ensemble.start_all();

    assert_repaired(&ensemble, &ALL, &["kept"]);
}

#[test]
fn backup_is_restored_after_all_logs_are_lost() {
    let mut ensemble = start(&options(3));
    let backup = ensemble.directory(1).join("backup").display().to_string();
    run_successfully(&mut corral_command(&["backup", &backup, "--server", &ensemble.connect_string()]));
    lose_all_logs(&mut ensemble);
    wait_for_status(&ensemble, 1, &["Stop all members", "corral restore"]);

    ensemble.stop_all();
    ALL.into_iter().for_each(|id| _ = run_on(&ensemble, id, &["restore", "--replace", &backup]));
    ensemble.start_all();

    assert_repaired(&ensemble, &ALL, &["kept"]);
}

#[test]
fn ensemble_begins_empty_after_all_logs_are_lost_and_the_rest_is_moved_away() {
    let mut ensemble = start(&options(3));
    lose_all_logs(&mut ensemble);
    wait_for_status(&ensemble, 1, &["Stop all members", "`log` and `state` away"]);

    ensemble.stop_all();
    ALL.into_iter().for_each(|id| move_away(&ensemble, id, &["log", "state"]));
    ensemble.start_all();

    create(&ensemble, 1, "/new");
    assert_repaired(&ensemble, &ALL, &["new"]);
}

#[test]
fn outdated_log_resyncs_once_all_voters_are_started() {
    let mut ensemble = start(&options(3));
    stop_and_save(&mut ensemble, "old");
    ensemble.clear_data(3);
    ensemble.start_all();
    ensemble.wait_until_recovered();
    ensemble.stop(2);
    create(&ensemble, 1, "/newest");

    // Only member 1 has the last write now.
    ensemble.stop_all();
    put_back(&ensemble, 3, "old");
    [2, 3].into_iter().for_each(|id| ensemble.start_member(id));
    wait_for_status(&ensemble, 3, &["member 3 has an outdated log", "start all voters"]);
    ensemble.wait_for_line(3, &["member 3 has an outdated log"]);
    assert_eq!(ensemble.leader(), None);

    ensemble.start_member(1);

    assert_repaired(&ensemble, &ALL, &["kept", "newest"]);
}

#[test]
fn voter_with_the_only_copy_of_a_write_is_elected_if_it_keeps_running() {
    let mut ensemble = start(&options(3));
    stop_and_save(&mut ensemble, "old");
    ensemble.start_all();
    create(&ensemble, 3, "/newest");
    ensemble.stop_all();

    // The advice is shown only until member 3 campaigns.
    ensemble.append_config_line(3, "corral.electionTimeoutMinMs=10000\ncorral.electionTimeoutMaxMs=10500");
    ensemble.start_member(3);
    wait_for_status(&ensemble, 3, &["majority"]);
    for id in [1, 2] {
        put_back(&ensemble, id, "old");
        ensemble.start_member(id);
    }
    ensemble.wait_for_line(1, &["server.3 has committed writes", "Keep that member running"]);

    assert_repaired(&ensemble, &ALL, &["kept", "newest"]);
}

#[test]
fn forced_ensemble_keeps_the_chosen_one_of_two_diverged_logs() {
    // Members 1 and 2 are restored, and continue without a write that member 3 has.
    let mut ensemble = start(&options(3));
    stop_and_save(&mut ensemble, "old");
    ensemble.start_all();
    create(&ensemble, 3, "/chosen");
    ensemble.stop_all();
    for id in [1, 2] {
        put_back(&ensemble, id, "old");
        ensemble.start_member(id);
    }
    create(&ensemble, 1, "/other");

    // Member 2 is lost, so neither log has a majority.
    ensemble.stop_all();
    [1, 3].into_iter().for_each(|id| ensemble.start_member(id));
    wait_for_status(&ensemble, 3, &["has diverged from member", "--force-new-ensemble"]);

    ensemble.stop_all();
    run_on(&ensemble, 3, &FORCE);
    move_away(&ensemble, 1, &["log", "state"]);
    [1, 3].into_iter().for_each(|id| start_with(&mut ensemble, id, &[1, 3]));

    assert_repaired(&ensemble, &[1, 3], &["chosen", "kept"]);
}

#[test]
fn member_with_the_data_of_another_ensemble_joins_once_that_data_is_moved_away() {
    let mut ensemble = start(&options(3));
    let mut other = Ensemble::start(&options(3));
    create(&other, 3, "/foreign");
    other.stop_all();
    ensemble.stop(3);
    copy(&other.data_dir(3), &ensemble.data_dir(3));
    ensemble.start_member(3);
    wait_for_status(&ensemble, 3, &["the data of another ensemble", "corral inspect state", "`state` away"]);
    wait_for_headline(&ensemble, 1, "ensemble");
    wait_for_headline(&ensemble, 3, "another ensemble");

    ensemble.stop(3);
    let inspected = run_successfully(corral_command(&["inspect", "state"]).arg(ensemble.data_dir(3)));
    assert!(inspected.contains("/foreign"), "{inspected}");
    move_away(&ensemble, 3, &["log", "state"]);
    ensemble.start_member(3);

    assert_repaired(&ensemble, &ALL, &["kept"]);
}

#[test]
fn forced_ensemble_keeps_its_writes_if_a_returned_member_is_stopped() {
    let mut ensemble = start(&options(3));
    ensemble.stop_all();
    run_on(&ensemble, 1, &FORCE);
    ensemble.clear_data(2);
    [1, 2].into_iter().for_each(|id| start_with(&mut ensemble, id, &[1, 2]));
    create(&ensemble, 2, "/new");
    ensemble.start_member(3);
    wait_for_status(
        &ensemble,
        1,
        &["receives requests from member 3 of another ensemble", "forced new ensemble", "stop"],
    );

    ensemble.stop(3);

    assert_repaired(&ensemble, &[1, 2], &["kept", "new"]);
}

#[test]
fn former_single_server_does_not_displace_voters_that_start_with_their_own_data() {
    // Member 3 runs once without its volume and its server lines.
    let mut ensemble = start(&options(3));
    ensemble.stop_all();
    ensemble.clear_data(3);
    start_with(&mut ensemble, 3, &[]);
    create(&ensemble, 3, "/stray");
    ensemble.stop(3);
    ensemble.set_members(3, &ALL);
    ensemble.start_member(3);
    wait_for_status(&ensemble, 3, &["the data of a standalone server", "with their own data"]);

    [1, 2].into_iter().for_each(|id| ensemble.start_member(id));

    assert_eq!(tree(&ensemble, 1), ["kept"]);
    wait_for_status(&ensemble, 3, &["the data of another ensemble"]);
}
