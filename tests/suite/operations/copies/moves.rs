//! Tests members, and copies of their disks, that start at other addresses.

use std::fs;
use std::path::PathBuf;

use harness::{Ensemble, EnsembleOptions, Op, assert_output, run_corral, wait};

use super::{copy, create, take_snapshot, tree};

/// Prepares three members that allow a reconfig, with client addresses in their server lines.
fn prepare() -> Ensemble {
    let options = EnsembleOptions::members(3).with_config_line("reconfigEnabled=true\nskipACL=yes");
    let ensemble = Ensemble::prepare(&options);
    let lines: Vec<String> = ensemble.ids().map(|id| ensemble.server_line(id, "participant")).collect();
    for id in ensemble.ids() {
        let short_lines = server_lines(&ensemble, id).join("\n");
        ensemble.set_config(id, &ensemble.config(id).replace(&short_lines, &lines.join("\n")));
    }
    ensemble
}

fn start() -> Ensemble {
    let mut ensemble = prepare();
    ensemble.start_all();
    ensemble.wait_until_recovered();
    ensemble
}

#[track_caller]
fn change_members(ensemble: &Ensemble, arguments: &[&str]) {
    let output =
        run_corral(&[&["member"], arguments, &["--server", &ensemble.address(1).to_string()]].concat());
    assert_output(&output, 0, &[]);
}

/// The server lines that the ensemble publishes to its clients.
fn published(ensemble: &Ensemble) -> String {
    let (data, _) = ensemble.open(1).call(&Op::get_data("/zookeeper/config", false)).data();
    String::from_utf8(data.unwrap().to_vec()).unwrap()
}

fn server_lines(ensemble: &Ensemble, id: usize) -> Vec<String> {
    ensemble.config(id).lines().filter(|line| line.starts_with("server.")).map(str::to_owned).collect()
}

/// Stops an ensemble that has had a reconfig, and copies its disks to one with other addresses.
fn original_and_copy() -> (Ensemble, Ensemble) {
    let mut original = start();
    let copied = prepare();
    create(&original, 1, "/kept");
    change_members(&original, &["demote", "3"]);
    change_members(&original, &["promote", "3"]);

    original.stop_all();
    original.ids().for_each(|id| copy(&original.data_dir(id), &copied.data_dir(id)));
    (original, copied)
}

#[test]
fn stopped_ensemble_moves_by_its_files_after_a_reconfig() {
    let (_original, mut moved) = original_and_copy();

    moved.start_all();
    assert_eq!(tree(&moved, 2), ["kept"]);
    let has_new_lines = || server_lines(&moved, 1).iter().all(|line| published(&moved).contains(line));
    wait::until("the new addresses were published", || has_new_lines().then_some(()));

    // A reconfig starts from the published lines, and must not bring the old addresses back.
    change_members(&moved, &["demote", "3"]);
    moved.stop_all();
    moved.start_all();
    create(&moved, 3, "/moved");
}

#[test]
fn copied_disks_leave_the_original_alone() {
    let (mut original, mut copied) = original_and_copy();
    // The configurations of the copies do not even list member 3.
    for id in [1, 2] {
        let text = copied.config(id).replace(&server_lines(&copied, id)[2], "");
        copied.set_config(id, &text);
        copied.start_member(id);
    }
    original.start_member(3);

    create(&copied, 1, "/copy");
    copied.wait_for_line(1, &["does not list this member", "member=3"]);

    original.start_member(1);
    original.start_member(2);
    create(&original, 3, "/original");

    assert_eq!(tree(&original, 3), ["kept", "original"]);
    assert_eq!(tree(&copied, 2), ["copy", "kept"]);
    assert!(!original.log(3).contains("diverged"), "{}", original.log(3));
}

#[test]
fn clone_of_a_running_member_is_rejected_and_told_why() {
    let mut original = start();
    let mut clone = prepare();
    copy(&take_snapshot(&mut original, 3, "snapshot"), &clone.data_dir(3));
    let own = server_lines(&clone, 3);
    let peers = server_lines(&original, 3);
    clone.set_config(3, &clone.config(3).replace(&own[0], &peers[0]).replace(&own[1], &peers[1]));

    clone.start_member(3);
    clone.wait_for_line(3, &["another process answers at the address of member 3"]);
    original.wait_for_line(1, &["two processes claim to be this peer"]);
    create(&original, 3, "/original");
}

#[test]
fn published_members_follow_renamed_hosts_that_know_themselves_by_a_wildcard() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
    for id in ensemble.ids() {
        let text = ensemble.config(id).replace(&format!(".{id}=127.0.0.1"), &format!(".{id}=0.0.0.0"));
        ensemble.set_config(id, &text);
    }
    ensemble.start_all();
    ensemble.wait_until_recovered();
    ensemble.stop_all();

    for id in ensemble.ids() {
        ensemble.set_config(id, &ensemble.config(id).replace("=127.0.0.1:", "=127.0.0.2:"));
    }

    ensemble.start_all();
    wait::until("all new names were published", || {
        (published(&ensemble).matches("=127.0.0.2:").count() == 3).then_some(())
    });
}

/// Starts three members with a `dynamicConfigFile` each. Returns those files too.
fn start_with_dynamic_files() -> (Ensemble, Vec<PathBuf>) {
    let mut ensemble = prepare();
    let files: Vec<_> = ensemble.ids().map(|id| ensemble.directory(id).join("members")).collect();
    for (id, file) in ensemble.ids().zip(&files) {
        let lines = server_lines(&ensemble, id).join("\n");
        fs::write(file, &lines).unwrap();
        ensemble.set_config(
            id,
            &ensemble.config(id).replace(&lines, &format!("dynamicConfigFile={}", file.display())),
        );
    }

    ensemble.start_all();
    ensemble.wait_until_recovered();
    (ensemble, files)
}

#[test]
fn dynamic_file_of_a_removed_member_does_not_call_it_a_participant() {
    for is_down in [false, true] {
        let (mut ensemble, files) = start_with_dynamic_files();

        if is_down {
            ensemble.stop(3);
            create(&ensemble, 1, "/without-3");
        }
        change_members(&ensemble, &["remove", "3"]);
        if is_down {
            ensemble.start_member(3);
        }

        wait::until("its own line was that of an observer", || {
            let text = fs::read_to_string(&files[2]).unwrap();
            text.lines().any(|line| line.starts_with("server.3=") && line.contains(":observer")).then_some(())
        });
    }
}

#[test]
fn dynamic_file_follows_the_members_and_starts_the_member_again() {
    let (mut ensemble, files) = start_with_dynamic_files();
    for (command, role) in [("demote", ":observer"), ("promote", ":participant")] {
        change_members(&ensemble, &[command, "3"]);
        let has_role =
            |file| fs::read_to_string(file).unwrap().lines().last().is_some_and(|line| line.contains(role));
        wait::until(&format!("all files had {role}"), || files.iter().all(has_role).then_some(()));
        ensemble.stop_all();
        ensemble.start_all();
    }
}
