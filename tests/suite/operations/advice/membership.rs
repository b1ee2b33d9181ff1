//! Follows the advice for a member that the others do not list, or cannot reach.

use harness::Ensemble;

use super::{assert_repaired, options, start, wait_for_status};
use crate::copies::create;
use crate::starts::{start_with, wait_for_cause};

/// Gives these members the server lines of `listed`, and reloads them.
fn reload_with(ensemble: &mut Ensemble, members: &[usize], listed: &[usize]) {
    for id in members {
        ensemble.set_members(*id, listed);
        ensemble.reload(*id);
    }
}

/// Removes member 4, which keeps running, and waits until it gives this advice.
fn remove_running_member(advice: &str) -> Ensemble {
    let mut ensemble = start(&options(4));
    reload_with(&mut ensemble, &[1, 2, 3], &[1, 2, 3]);
    wait_for_status(&ensemble, 4, &["was removed from the ensemble", advice]);
    ensemble
}

#[test]
fn removed_member_is_stopped_and_the_others_tolerate_another_failure() {
    let mut ensemble = remove_running_member("Stop a removed member");

    ensemble.stop(4);

    assert_repaired(&ensemble, &[1, 2, 3], &["kept"]);
    ensemble.kill(3);
    create(&ensemble, 1, "/with-two-voters");
}

#[test]
fn removed_member_is_added_again() {
    let mut ensemble = remove_running_member("add it again");
    create(&ensemble, 1, "/missed");

    // The steps of "Add members" in the manual.
    ensemble.stop(4);
    ensemble.clear_data(4);
    ensemble.start_member(4);
    reload_with(&mut ensemble, &[1, 2, 3], &[1, 2, 3, 4]);

    assert_repaired(&ensemble, &[4, 1, 2, 3], &["kept", "missed"]);
}

#[test]
fn new_member_joins_once_the_other_files_list_it() {
    let mut ensemble = Ensemble::prepare(&options(4));
    (1..=3).for_each(|id| start_with(&mut ensemble, id, &[1, 2, 3]));
    create(&ensemble, 1, "/kept");
    ensemble.wait_until_serving();
    ensemble.start_member(4);
    wait_for_status(&ensemble, 4, &["has not been added", "add it to the other files"]);

    reload_with(&mut ensemble, &[1, 2, 3], &[1, 2, 3, 4]);

    assert_repaired(&ensemble, &[4, 1, 2, 3], &["kept"]);
}

#[test]
fn observer_joins_once_its_address_in_the_other_files_is_corrected() {
    let [right, wrong] = ["server.3=127.0.0.1:", "server.3=127.0.0.2:"];
    let mut ensemble = Ensemble::prepare(&options(3));
    for id in ensemble.ids() {
        // Member 3's line is the last one.
        ensemble.set_config(id, &format!("{}:observer\n", ensemble.config(id).trim_end()));
    }
    for id in [1, 2] {
        ensemble.edit_config(id, right, wrong);
        ensemble.start_member(id);
    }
    create(&ensemble, 1, "/kept");
    ensemble.start_member(3);
    wait_for_status(&ensemble, 3, &["none of them has connected to it", "in the other files"]);
    wait_for_cause(&ensemble, 3, &["none of them has connected to it", "peer port of an observer"]);

    for id in [1, 2] {
        ensemble.edit_config(id, wrong, right);
        ensemble.reload(id);
    }

    assert_repaired(&ensemble, &[1, 2, 3], &["kept"]);
}
