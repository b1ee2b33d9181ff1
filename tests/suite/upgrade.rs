//! Tests upgrades from the preview builds, and downgrades until the feature level is raised.
//!
//! The *previews* are six earlier releases, which `deploy/build/released.sh` builds from their
//! commits. The *feature level* selects the rules that all members apply. As long as it is not
//! raised, a member may return to its old build. A binary of `None` stands for this build.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use harness::containers::{root, run_successfully};
use harness::full_history::{ABSENCE_MS, AbsentWatcher, churn, create};
use harness::load_check::check_load;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, EnsembleOptions, Load, Op, ServerKind, output_text, run_corral, wait};
use libtest_mimic::{Arguments, Trial};

/// Number of writing sessions, distributed evenly over the members.
const SESSIONS: usize = 9;

/// Writes that every session must complete after each step.
const WRITES_PER_STEP: u64 = 20;

/// Runs `corral level` on the first member, and returns whether it succeeded and what it printed.
fn level(ensemble: &Ensemble, arguments: &[&str]) -> (bool, String) {
    let server = ensemble.admin_address(1).unwrap().to_string();
    let output = run_corral(&[&["level"], arguments, &["--server", &server]].concat());
    (output.status.success(), output_text(&output))
}

/// Restarts the members one by one with this binary, the leader last. After each step, all members
/// must have the same digest.
#[track_caller]
fn replace_all(ensemble: &mut Ensemble, load: &Load, binary: Option<&PathBuf>) {
    let leader = ensemble.wait_for_leader();
    let others = ensemble.ids().filter(|id| *id != leader);
    for id in others.chain([leader]).collect::<Vec<_>>() {
        assert_eq!(ensemble.stop(id).code(), Some(0), "exit code of member {id}");
        ensemble.set_binary(id, binary.cloned());
        ensemble.start_member(id);
        ensemble.wait_until_serving();
        load.wait_for_progress(WRITES_PER_STEP);
        assert_eq!(ensemble.compare_digests(), Ok(()), "after the restart of member {id}");
    }
}

/// The script that builds the server of an earlier commit, such as `first` or `previous`.
fn released(arguments: &[&str]) -> Command {
    let mut script = Command::new(root().join("deploy/build/released.sh"));
    script.args(arguments);
    script
}

fn earlier_build(name: &str) -> PathBuf {
    run_successfully(&mut released(&[name])).into()
}

fn main() -> ExitCode {
    let trial = |name: &str, test: fn(), is_ignored: bool| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
        .with_ignored_flag(is_ignored || ServerKind::under_test().is_apache())
    };

    // Only `make check-packages` runs the tests that build the preview builds or fill a history.
    let trials = vec![
        trial("previous_build_and_this_one_work_together", || works_with("previous"), false),
        trial("sixth_preview_and_this_build_work_together", || works_with("sixth"), true),
        trial("fifth_preview_and_this_build_work_together", || works_with("fifth"), true),
        trial("full_history_of_the_fourth_preview_serves_an_absent_watcher", keeps_full_history, true),
        trial("fourth_preview_and_this_build_work_together", || works_with("fourth"), true),
        trial("third_preview_and_this_build_work_together", || works_with("third"), true),
        trial("different_data_of_the_third_preview_shows_until_it_is_repaired", reports_different_data, true),
        trial("second_preview_and_this_build_work_together", works_with_second_preview, true),
        trial("rolling_upgrade_and_return_lose_no_write_before_the_level_is_raised", raises_level, true),
        trial("backup_of_a_newer_level_is_refused_by_the_first_preview", refuses_newer_backup, true),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

/// Starts three members with the old binary.
fn start_old(old: &Path) -> Ensemble {
    let options = EnsembleOptions::members(3).with_admin();
    let mut ensemble =
        Ensemble::prepare(&options.with_config_line(&format!("maxSessionTimeout={ABSENCE_MS}")));
    // An old binary that ignores the key must still read the frames that are written with it.
    ensemble.append_config_line(2, "corral.overlapSyncs=true");
    for id in ensemble.ids() {
        ensemble.set_binary(id, Some(old.to_owned()));
        ensemble.start_member(id);
    }

    ensemble.wait_until_serving();
    ensemble.wait_until_recovered();
    ensemble
}

/// Under load, upgrades the members, goes back to the old binary, and upgrades again.
fn upgrade_and_return(mut ensemble: Ensemble, old: &PathBuf) -> (Ensemble, Load) {
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    load.wait_for_progress(WRITES_PER_STEP);

    replace_all(&mut ensemble, &load, None);

    // The old binary must read the blob file that this value gets.
    let large = Op::create("/large", &vec![7; 100_000], PERSISTENT);
    assert_eq!(ensemble.open(1).call(&large).err, 0);
    replace_all(&mut ensemble, &load, Some(old));
    replace_all(&mut ensemble, &load, None);
    (ensemble, load)
}

fn works_with(build: &str) {
    let old = earlier_build(build);
    let (mut ensemble, load) = upgrade_and_return(start_old(&old), &old);

    ensemble.stop(3);
    ensemble.set_binary(3, Some(old));
    ensemble.start_member(3);
    ensemble.wait_until_serving();

    // Each build votes for the other, and follows it. The old build campaigns later after a
    // leader's death, so it wins only with a longer log.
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

/// The history wraps under the fourth preview, and goes on wrapping under both builds and levels.
fn keeps_full_history() {
    let old = earlier_build("fourth");
    let ensemble = start_old(&old);
    let member = ensemble.address(1);
    let watcher = AbsentWatcher::after_full_history(ensemble.address(2));
    create(member, "/topics/old-build");

    let (ensemble, load) = upgrade_and_return(ensemble, &old);
    ensemble.wait_for_metric(1, "corral_feature_level", 2);
    create(member, "/topics/new-build");
    wait::until("the leader had heard of the new version", || level(&ensemble, &["raise"]).0.then_some(()));
    create(member, "/topics/new-level");
    churn(member, 100);
    assert_eq!(ensemble.compare_digests(), Ok(()));
    ensemble.wait_for_metric(1, "corral_feature_level", 3);

    let paths = watcher.missed_paths(ensemble.address(3));
    assert_eq!(paths, ["/topics/old-build", "/topics/new-build", "/topics/new-level"]);
    check_load(&ensemble.addresses(), &load.pause());
}

/// The third preview lets a member continue on top of a diverged log. Only digests detect that.
fn reports_different_data() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3).with_admin());
    let set_binaries = |ensemble: &mut Ensemble, binary: Option<PathBuf>| {
        ensemble.ids().for_each(|id| ensemble.set_binary(id, binary.clone()));
    };
    let copy = |ensemble: &Ensemble, script: &str| {
        for id in [1, 2] {
            run_successfully(Command::new("sh").args(["-ec", script]).current_dir(ensemble.directory(id)));
        }
    };

    // With the third preview, restore members 1 and 2 to a copy that lacks member 3's writes.
    set_binaries(&mut ensemble, Some(earlier_build("third")));
    ensemble.start_all();
    ensemble.wait_until_recovered();
    ensemble.stop_all();
    copy(&ensemble, "cp -a data copy");

    ensemble.start_all();
    (0..30).for_each(|number| create(ensemble.address(3), &format!("/lost-{number}")));
    ensemble.stop(3);
    let log = ensemble.log(3);
    let terms = log.split_whitespace().filter_map(|field| field.strip_prefix("term=")?.parse::<u64>().ok());
    let lost_term = terms.max().unwrap();
    ensemble.kill_all();
    copy(&ensemble, "rm -r data; mv copy data");

    // The entries that follow the lost ones must not have an older term. Otherwise the previous
    // build writes a log whose terms decrease, which no build opens. Each start begins a new term.
    for _ in 0..lost_term {
        ensemble.kill_all();
        [1, 2].into_iter().for_each(|id| ensemble.start_member(id));
        ensemble.wait_until_serving();
    }
    (0..40).for_each(|number| create(ensemble.address(1), &format!("/new-{number}")));
    ensemble.start_all();
    ensemble.stop_all();

    // This build finds the difference, and still reports it after a restart.
    set_binaries(&mut ensemble, None);
    ensemble.start_all();
    let follower = ensemble.admin_address(ensemble.follower()).unwrap().to_string();
    assert!(output_text(&run_corral(&["digest", "--server", &follower])).contains("MISMATCH"));
    ensemble.stop_all();
    ensemble.start_all();
    for id in ensemble.ids() {
        ensemble.wait_for_metric(id, "corral_members_differ", 1);
        let health = |option| run_corral(&["health", option, &ensemble.address(id).to_string()]);
        assert!(output_text(&health("--")).contains("serves clients, but the data of member 3 differs"));
        assert!(!health("--in-sync=running").status.success());
        assert_eq!(health("--in-sync=own").status.success(), id != 3);
    }
    assert!(
        ensemble
            .wait_for_verdict(1, &["status"], "degraded")
            .to_string()
            .contains("Member 3 has data that differs")
    );

    ensemble.stop(3);
    let zoo_cfg = ensemble.directory(3).join("zoo.cfg");
    assert!(run_corral(&["recover", "--even-if-well", zoo_cfg.to_str().unwrap()]).status.success());
    ensemble.start_all();
    ensemble.wait_for_verdict(1, &["status"], "healthy");
}

fn works_with_second_preview() {
    let old = earlier_build("second");
    let (mut ensemble, load) = upgrade_and_return(start_old(&old), &old);

    ensemble.stop(3);
    ensemble.set_binary(3, Some(old));
    ensemble.start_member(3);
    ensemble.wait_until_serving();

    let status = ensemble.wait_for_verdict(1, &["status"], "healthy");
    assert_eq!(status["members"][2]["health"], "older version", "{status:#}");
    check_load(&ensemble.addresses(), &load.pause());
}

fn raises_level() {
    let old = earlier_build("first");
    let (mut ensemble, load) = upgrade_and_return(start_old(&old), &old);
    let (succeeded, text) = level(&ensemble, &[]);
    assert!(succeeded && text.starts_with("feature level 0\n"), "{text}");

    // A single member with the old version prevents the raise.
    ensemble.stop(3);
    ensemble.set_binary(3, Some(old.clone()));
    ensemble.start_member(3);
    ensemble.wait_until_serving();
    wait::until("the leader had heard of the old version", || {
        let (succeeded, text) = level(&ensemble, &["raise"]);
        assert!(!succeeded && text.contains("feature level 0\n"), "{text}");
        text.contains("member 3 supports only level 0").then_some(())
    });

    ensemble.stop(3);
    ensemble.set_binary(3, None);
    ensemble.start_member(3);
    ensemble.wait_until_serving();
    wait::until("the leader had heard of the new version", || level(&ensemble, &["raise"]).0.then_some(()));

    load.wait_for_progress(WRITES_PER_STEP);
    assert_eq!(ensemble.compare_digests(), Ok(()));
    for id in ensemble.ids() {
        // A member under load may be without a leader for a moment, and then reports no metrics.
        let applied =
            wait::until("the member served", || ensemble.metric_if_serving(id, "corral_feature_level"));
        assert_eq!(applied, 1, "member {id}");
    }

    // The old version refuses the data, and the others refuse the old version.
    ensemble.stop(3);
    ensemble.set_binary(3, Some(old));
    ensemble.start_member(3);
    assert!(!ensemble.wait_for_exit(3).success());
    let log = ensemble.log(3);
    assert!(log.contains("has format 3"), "{log}");

    fs::remove_dir_all(ensemble.directory(3).join("data/log")).unwrap();
    fs::remove_dir_all(ensemble.directory(3).join("data/state")).unwrap();
    ensemble.start_member(3);
    wait::until("a member refused the old version", || {
        [1, 2]
            .iter()
            .any(|id| ensemble.log(*id).contains("this ensemble requires feature level 1"))
            .then_some(())
    });
    load.wait_for_progress(WRITES_PER_STEP);
    assert!(!harness::accepts_sessions(ensemble.address(3)), "the old version bootstrapped another ensemble");

    ensemble.stop(3);
    ensemble.set_binary(3, None);
    ensemble.start_member(3);
    ensemble.wait_until_serving();

    let records = load.pause();
    assert_eq!(ensemble.compare_digests(), Ok(()));
    let znodes = check_load(&ensemble.addresses(), &records);
    eprintln!("{} acknowledged writes, {znodes} znodes", load.acknowledged());
}

fn refuses_newer_backup() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    // A new ensemble does not wait for the level.
    wait::until("the level was raised", || (ensemble.metric(1, "corral_feature_level") >= 1).then_some(()));

    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("backup");
    let server = ensemble.admin_address(1).unwrap().to_string();
    let taken = run_corral(&["backup", "--server", &server, file.to_str().unwrap()]);
    assert!(taken.status.success(), "{}", output_text(&taken));

    let check = Command::new(earlier_build("first")).args(["restore", "--check"]).arg(file).output().unwrap();
    assert!(!check.status.success() && output_text(&check).contains("format 2"), "{}", output_text(&check));
}
