//! Tests members whose files are deleted, as by a cleanup job.
//!
//! A data directory has the *state*, a RocksDB database with the znodes, and the Raft log, whose
//! files are called *segments*.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use harness::{Ensemble, EnsembleOptions, wait};

use super::{check_znodes, create_znodes, log_dir, start_with_znodes};
use crate::copies::copy;

const ZNODES: usize = 20;

/// All files below `dir`.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

fn name_of(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

fn is_segment(file: &Path) -> bool {
    name_of(file).starts_with("journal-")
}

fn holds_state(file: &Path) -> bool {
    name_of(file).starts_with("MANIFEST-") || file.extension().is_some_and(|extension| extension == "sst")
}

/// Deletes each file of a stopped server, one at a time. The server must then serve all znodes, or
/// refuse to start and name the file, which is allowed only if it `holds_data`.
fn check_each_file(mut server: Ensemble, holds_data: fn(&Path) -> bool) {
    let data = server.data_dir(1);
    let original = server.directory(1).join("original");
    copy(&data, &original);

    for file in files_in(&data) {
        copy(&original, &data);
        fs::remove_file(&file).unwrap();
        server.start_member(1);

        if server.wait_until_serving_or_exited(1) {
            check_znodes(&server, 1, 0..ZNODES);
            server.kill(1);
        } else {
            let refusal = server.log(1).lines().last().unwrap().to_owned();
            let is_id = name_of(&file) == "myid";
            let remedy = if is_id { "write 1 into that file" } else { "corral recover" };
            let is_explained = refusal.contains(name_of(&file)) && refusal.contains(remedy);
            assert!((is_id || holds_data(&file)) && is_explained, "without {}: {refusal}", file.display());
        }
    }
}

#[test]
fn stopped_server_needs_only_the_files_of_its_state() {
    let (mut server, _) = start_with_znodes(EnsembleOptions::members(1), ZNODES);
    server.stop(1);
    check_each_file(server, holds_state);
}

#[test]
fn crashed_server_needs_only_its_state_and_its_segments() {
    let (mut server, _) = start_with_znodes(EnsembleOptions::members(1), ZNODES);
    server.kill(1);
    check_each_file(server, |file| holds_state(file) || is_segment(file));
}

#[test]
fn running_server_outlasts_the_loss_of_all_files_but_those_of_its_state() {
    let (mut server, _) = start_with_znodes(EnsembleOptions::members(1), ZNODES);
    let files = files_in(&server.data_dir(1));
    for file in files.iter().filter(|file| !holds_state(file) && name_of(file) != "myid") {
        // The server deletes files too.
        let _ = fs::remove_file(file);
    }

    server.wait_for_line(1, &["WARN", "has been written again"]);
    create_znodes(&server, 1, ZNODES..2 * ZNODES);

    server.kill(1);
    server.start_all();
    check_znodes(&server, 1, 0..2 * ZNODES);
}

#[test]
fn running_server_writes_its_deleted_state_again_from_memory() {
    for deletes_directory in [false, true] {
        let (mut server, _) = start_with_znodes(EnsembleOptions::members(1), ZNODES);
        server.stop(1);
        server.start_all();
        create_znodes(&server, 1, ZNODES..2 * ZNODES);

        let state = server.data_dir(1).join("state");
        if deletes_directory {
            fs::remove_dir_all(&state).unwrap();
        } else {
            files_in(&state)
                .iter()
                .filter(|file| holds_state(file))
                .for_each(|file| fs::remove_file(file).unwrap());
        }
        server.wait_for_line(1, &["WARN", "the state has been written again"]);
        create_znodes(&server, 1, 2 * ZNODES..3 * ZNODES);

        // Without the log, only the state can have the znodes.
        server.stop(1);
        fs::remove_dir_all(log_dir(&server, 1)).unwrap();
        server.start_all();
        check_znodes(&server, 1, 0..3 * ZNODES);
    }
}

#[test]
fn server_without_its_state_and_its_first_segment_is_not_told_to_begin_empty() {
    let (mut server, _) = start_with_znodes(EnsembleOptions::members(1), ZNODES);
    server.kill(1);
    fs::remove_dir_all(server.data_dir(1).join("state")).unwrap();
    fs::remove_file(files_in(&log_dir(&server, 1)).iter().filter(|file| is_segment(file)).min().unwrap())
        .unwrap();

    assert_eq!(server.assert_start_fails(1, &["data/state is missing", "restore a backup"]), Some(1));
    let log = server.log(1);
    assert!(!log.lines().last().unwrap().contains("away"), "{log}");
}

#[test]
fn ensemble_loses_no_write_when_all_its_log_files_are_deleted() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(3), ZNODES);
    let delete_log_files = |ensemble: &Ensemble| {
        for file in ensemble.ids().flat_map(|id| files_in(&log_dir(ensemble, id))) {
            let _ = fs::remove_file(file);
        }
    };

    delete_log_files(&ensemble);
    ensemble.ids().for_each(|id| ensemble.wait_for_line(id, &["WARN", "has been written again"]));
    create_znodes(&ensemble, 1, ZNODES..2 * ZNODES);
    ensemble.kill_all();
    ensemble.start_all();
    ensemble.ids().for_each(|id| check_znodes(&ensemble, id, 0..2 * ZNODES));

    ensemble.stop_all();
    delete_log_files(&ensemble);
    ensemble.start_all();
    ensemble.ids().for_each(|id| check_znodes(&ensemble, id, 0..2 * ZNODES));
}

#[test]
fn files_of_a_running_server_do_not_look_old() {
    let (mut server, _) = start_with_znodes(EnsembleOptions::members(1), ZNODES);
    server.stop(1);

    let dirs = ["log", "state"].map(|name| server.data_dir(1).join(name));
    let files = || dirs.iter().flat_map(|dir| files_in(dir));
    let long_ago = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    for file in files() {
        File::open(file).unwrap().set_modified(long_ago).unwrap();
    }

    server.start_all();
    let is_old =
        |file: PathBuf| fs::metadata(file).is_ok_and(|metadata| metadata.modified().unwrap() <= long_ago);
    wait::until("no file looked old", || (!files().any(is_old)).then_some(()));
}
