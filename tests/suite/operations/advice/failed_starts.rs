//! Follows the advice with which a member refuses to start.

use std::fs;
use std::path::PathBuf;

use harness::Ensemble;

use super::{assert_repaired, move_away, options, start, wait_for_status};
use crate::copies::{copy, create, run_on};

const ALL: [usize; 3] = [1, 2, 3];

/// The segment of a stopped member's log that contains this text, and the position of the text.
fn find_in_log(ensemble: &Ensemble, id: usize, text: &str) -> (PathBuf, usize) {
    let mut files =
        fs::read_dir(ensemble.data_dir(id).join("log")).unwrap().map(|entry| entry.unwrap().path());
    let search = |file: PathBuf| {
        let position =
            fs::read(&file).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
        Some((file, position))
    };
    files.find_map(search).unwrap()
}

#[test]
fn damaged_log_is_moved_away_without_a_quorum_and_no_write_is_lost() {
    let mut ensemble = start(&options(3));
    create(&ensemble, 1, "/damaged");
    create(&ensemble, 1, "/later");
    ensemble.kill_all();
    let (segment, position) = find_in_log(&ensemble, 1, "/damaged");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[position] ^= 1;
    fs::write(segment, bytes).unwrap();
    ensemble.assert_start_fails(1, &["is damaged", "only its directory `log` away"]);

    move_away(&ensemble, 1, &["log"]);
    ensemble.start_member(1);
    wait_for_status(&ensemble, 1, &["Start all voters"]);
    ensemble.start_all();

    assert_repaired(&ensemble, &ALL, &["damaged", "kept", "later"]);
}

#[test]
fn single_server_keeps_its_writes_if_a_missing_segment_is_put_back() {
    let mut server = start(&options(1));
    server.kill(1);
    let (segment, _) = find_in_log(&server, 1, "/kept");
    let away = server.directory(1).join("segment");
    fs::rename(&segment, &away).unwrap();
    server.assert_start_fails(1, &["is missing", "Put that file back"]);

    fs::rename(away, segment).unwrap();
    server.start_all();

    assert_repaired(&server, &[1], &["kept"]);
}

#[test]
fn member_without_its_state_is_recovered_from_the_others() {
    // The log must be too short to rebuild the state.
    let mut ensemble = start(&options(3).with_config_line("snapCount=10\ncorral.logKeep=1"));
    (0..30).for_each(|number| _ = create(&ensemble, 3, &format!("/kept/{number}")));
    ensemble.stop(3);
    move_away(&ensemble, 3, &["state"]);
    ensemble.assert_start_fails(3, &["run `corral recover`"]);

    run_on(&ensemble, 3, &["recover"]);
    ensemble.start_member(3);

    assert_repaired(&ensemble, &ALL, &["kept"]);
    assert_eq!(ensemble.compare_digests(), Ok(()));
}

#[test]
fn member_resyncs_after_a_log_that_does_not_belong_to_its_state_is_moved_away() {
    let mut ensemble = start(&options(3));
    ensemble.stop(3);
    let old_log = ensemble.directory(3).join("old-log");
    copy(&ensemble.data_dir(3).join("log"), &old_log);
    ensemble.clear_data(3);
    ensemble.start_all();
    ensemble.wait_until_recovered();
    create(&ensemble, 3, "/newest");
    ensemble.stop(3);
    copy(&old_log, &ensemble.data_dir(3).join("log"));
    ensemble.assert_start_fails(3, &["is not the one that the state was last used with", "log away"]);

    move_away(&ensemble, 3, &["log"]);
    ensemble.start_member(3);

    assert_repaired(&ensemble, &ALL, &["kept", "newest"]);
}

#[test]
fn member_whose_log_and_state_have_diverged_is_recovered_from_the_others() {
    let mut ensemble = start(&options(3));
    ensemble.stop_all();
    ALL.into_iter().for_each(|id| copy(&ensemble.data_dir(id), &ensemble.directory(id).join("old")));
    ensemble.start_all();
    create(&ensemble, 3, "/undone");
    ensemble.stop_all();
    let undone_state = ensemble.directory(3).join("undone");
    copy(&ensemble.data_dir(3).join("state"), &undone_state);

    // All members return to the old copy. Then member 3 gets its state from before that.
    ALL.into_iter().for_each(|id| copy(&ensemble.directory(id).join("old"), &ensemble.data_dir(id)));
    ensemble.start_all();
    create(&ensemble, 3, "/new");
    (0..10).for_each(|number| _ = create(&ensemble, 3, &format!("/new/{number}")));
    ensemble.stop(3);
    copy(&undone_state, &ensemble.data_dir(3).join("state"));
    ensemble.assert_start_fails(3, &["the log and the state have diverged", "recover --even-if-well"]);

    run_on(&ensemble, 3, &["recover", "--even-if-well"]);
    ensemble.start_member(3);

    assert_repaired(&ensemble, &ALL, &["kept", "new"]);
}

#[test]
fn member_returns_to_its_ensemble_once_its_server_lines_are_restored() {
    let mut ensemble = start(&options(3));
    ensemble.stop(3);
    create(&ensemble, 1, "/missed");
    ensemble.set_members(3, &[]);
    ensemble.assert_start_fails(3, &["is for a standalone server", "Restore the server lines"]);

    ensemble.set_members(3, &ALL);
    ensemble.start_member(3);

    assert_repaired(&ensemble, &ALL, &["kept", "missed"]);
}

#[test]
fn members_with_swapped_logs_start_once_each_has_its_own() {
    let mut ensemble = start(&options(3));
    ensemble.kill_all();
    let [first, second] = [1, 2].map(|id| ensemble.data_dir(id).join("log"));
    let spare = ensemble.directory(1).join("spare");
    let swap_logs = || {
        for (from, to) in [(&first, &spare), (&second, &first), (&spare, &second)] {
            fs::rename(from, to).unwrap();
        }
    };
    swap_logs();
    ensemble.assert_start_fails(1, &["belongs to member 2, and this is member 1", "its own directory"]);

    swap_logs();
    ensemble.start_all();

    assert_repaired(&ensemble, &ALL, &["kept"]);
}
