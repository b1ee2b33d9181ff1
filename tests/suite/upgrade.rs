//! Tests upgrades from the previous release, and the way back until the feature level is raised.
//!
//! The *feature level* selects the rules that all members apply. As long as it is not raised, a
//! member may return to the previous release. A binary of `None` stands for this build.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use harness::containers::{root, run_successfully};
use harness::full_history::{ABSENCE_MS, AbsentWatcher, churn, create};
use harness::load_check::check_load;
use harness::op::flags::PERSISTENT;
use harness::watched_load::under_load;
use harness::{Ensemble, EnsembleOptions, Load, Op, output_text, run_corral, wait};
use proto::release::PREVIOUS_RELEASE;

/// Number of writing sessions, distributed evenly over the members.
const SESSIONS: usize = 9;

/// Writes that every session must complete after each step.
const WRITES_PER_STEP: u64 = 20;

/// The metric with the feature level.
const LEVEL: &str = "corral_feature_level";

/// The binary of the previous release.
fn previous() -> Option<PathBuf> {
    Some(run_successfully(&mut Command::new(root().join("deploy/build/previous_release.sh"))).into())
}

/// Starts three members of the previous release.
fn start_previous() -> Ensemble {
    let options = EnsembleOptions::members(3).with_admin();
    let mut ensemble =
        Ensemble::prepare(&options.with_config_line(&format!("maxSessionTimeout={ABSENCE_MS}")));
    for id in ensemble.ids() {
        ensemble.set_binary(id, previous());
        ensemble.start_member(id);
    }

    ensemble.wait_until_serving();
    ensemble.wait_until_recovered();
    ensemble
}

/// Runs a command on a member, and returns whether it succeeded and what it printed.
fn run_on(ensemble: &Ensemble, id: usize, arguments: &[&str]) -> (bool, String) {
    let server = ensemble.admin_address(id).unwrap().to_string();
    let output = run_corral(&[arguments, &["--server", &server]].concat());
    (output.status.success(), output_text(&output))
}

fn raise_level(ensemble: &Ensemble, id: usize) {
    wait::until("the leader had heard from all members", || {
        run_on(ensemble, id, &["level", "raise"]).0.then_some(())
    });
}

#[track_caller]
fn replace(ensemble: &mut Ensemble, id: usize, binary: Option<PathBuf>) {
    assert_eq!(ensemble.stop(id).code(), Some(0), "exit code of member {id}");
    ensemble.set_binary(id, binary);
    ensemble.start_member(id);
}

/// Restarts the members one by one with this binary, the leader last. After each step, all members
/// must have the same digest.
#[track_caller]
fn replace_all(ensemble: &mut Ensemble, load: &Load, binary: Option<&PathBuf>) {
    let leader = ensemble.wait_for_leader();
    let others = ensemble.ids().filter(|id| *id != leader);
    for id in others.chain([leader]).collect::<Vec<_>>() {
        replace(ensemble, id, binary.cloned());
        ensemble.wait_until_serving();
        load.wait_for_progress(WRITES_PER_STEP);
        assert_eq!(ensemble.compare_digests(), Ok(()), "after the restart of member {id}");
    }
}

/// Under load, upgrades the members, goes back to the previous release, and upgrades again.
fn upgrade_and_return(ensemble: &mut Ensemble) -> Load {
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    load.wait_for_progress(WRITES_PER_STEP);
    replace_all(ensemble, &load, None);

    // The previous release must read the blob file that this value gets.
    let large = Op::create("/large", &vec![7; 100_000], PERSISTENT);
    assert_eq!(ensemble.open(1).call(&large).err, 0);
    replace_all(ensemble, &load, previous().as_ref());
    replace_all(ensemble, &load, None);
    load
}

#[test]
fn previous_build_and_this_one_work_together() {
    let mut ensemble = start_previous();
    let load = upgrade_and_return(&mut ensemble);
    replace(&mut ensemble, 3, previous());
    ensemble.wait_until_serving();

    // Each build votes for the other, and follows it. The one with the longer log wins.
    for (winner, voter) in [(1, 3), (3, 1)] {
        ensemble.kill(voter);
        load.wait_for_progress(WRITES_PER_STEP);
        ensemble.kill_all();

        ensemble.start_member(winner);
        ensemble.start_member(voter);
        assert_eq!(ensemble.wait_for_leader(), winner);
        load.wait_for_progress(WRITES_PER_STEP);
        ensemble.start_all();
    }

    for id in [1, 3] {
        ensemble.wait_for_verdict(id, &["status"], "healthy");
    }
    check_load(&ensemble.addresses(), &load.pause());
}

#[test]
fn level_is_raised_only_without_the_previous_release_and_then_locks_it_out() {
    let mut ensemble = start_previous();
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    replace_all(&mut ensemble, &load, None);

    // A single member of the previous release prevents the raise.
    replace(&mut ensemble, 3, previous());
    ensemble.wait_until_serving();
    wait::until("the leader had heard of the previous release", || {
        let (succeeded, text) = run_on(&ensemble, 1, &["level", "raise"]);
        assert!(!succeeded && text.contains("feature level 4\n"), "{text}");
        text.contains("member 3 supports only level 4").then_some(())
    });

    replace(&mut ensemble, 3, None);
    ensemble.wait_until_serving();
    raise_level(&ensemble, 1);
    ensemble.ids().for_each(|id| ensemble.wait_for_metric(id, LEVEL, 5));

    // The previous release refuses the backups and the data.
    let backup = ensemble.directory(1).join("backup");
    assert!(run_on(&ensemble, 1, &["backup", backup.to_str().unwrap()]).0);
    let check = Command::new(previous().unwrap()).args(["restore", "--check"]).arg(backup).output().unwrap();
    assert!(!check.status.success() && output_text(&check).contains("level 5"), "{}", output_text(&check));
    replace(&mut ensemble, 3, previous());
    assert!(!ensemble.wait_for_exit(3).success());
    ensemble.wait_for_line(3, &["feature level 5"]);

    // Without its data, it is refused by the others.
    fs::remove_dir_all(ensemble.directory(3).join("data/log")).unwrap();
    fs::remove_dir_all(ensemble.directory(3).join("data/state")).unwrap();
    ensemble.start_member(3);
    ensemble.wait_for_line(1, &["this ensemble requires feature level 5"]);
    load.wait_for_progress(WRITES_PER_STEP);
    assert!(!harness::accepts_sessions(ensemble.address(3)), "it has bootstrapped another ensemble");

    replace(&mut ensemble, 3, None);
    ensemble.wait_until_serving();
    let records = load.pause();
    assert_eq!(ensemble.compare_digests(), Ok(()));
    check_load(&ensemble.addresses(), &records);
}

#[test]
fn rolling_upgrade_and_raise_lose_no_write_session_or_event() {
    let mut ensemble = start_previous();
    ensemble.wait_for_metric(1, LEVEL, PREVIOUS_RELEASE.feature_level.into());

    under_load(&ensemble.addresses(), |load| {
        replace_all(&mut ensemble, load, None);
        raise_level(&ensemble, 1);
        replace_all(&mut ensemble, load, None);
    });
    ensemble.wait_for_metric(1, LEVEL, 5);
}

/// The history wraps under the previous release, and goes on wrapping under both builds and levels.
#[test]
#[ignore = "fills the history: `make check-packages` runs it"]
fn full_history_of_the_previous_release_serves_an_absent_watcher() {
    let mut ensemble = start_previous();
    let member = ensemble.address(1);
    let watcher = AbsentWatcher::after_full_history(ensemble.address(2));
    create(member, "/topics/old-build");

    let load = upgrade_and_return(&mut ensemble);
    create(member, "/topics/new-build");
    raise_level(&ensemble, 1);
    create(member, "/topics/new-level");
    churn(member, 100);
    assert_eq!(ensemble.compare_digests(), Ok(()));
    ensemble.wait_for_metric(1, LEVEL, 5);

    let paths = watcher.missed_paths(ensemble.address(3));
    assert_eq!(paths, ["/topics/old-build", "/topics/new-build", "/topics/new-level"]);
    check_load(&ensemble.addresses(), &load.pause());
}
