//! Tests members whose data directories are foreign, swapped, missing or not writable.
//!
//! A member has two directories, `log` and `state`. A restore, an import or a forced recovery
//! replaces both in an *installation*, which must survive a crash at any step:
//!
//! 1. It writes `log.new` and `state.new`.
//! 2. `log.new` gets the file `STATE-PENDING`, and becomes `log.ready`, the *ready log*.
//! 3. The old log becomes `log.aside-…`, and the ready log takes its place.
//! 4. The state is swapped in the same way, and `STATE-PENDING` is deleted.
//!
//! `consensus/storage/src/offline/installation.rs` says who finishes an interrupted installation.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use harness::containers::run_successfully;
use harness::{Ensemble, EnsembleOptions, corral_binary, corral_command, output_text, wait};

use super::{create, exists, force_new_ensemble};

const BACKUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/fixtures/backup-format-1");

/// Reported by whoever finishes an interrupted installation.
const FINISHED: &str = "an interrupted command had already taken effect";

fn set_log_dir(ensemble: &Ensemble, name: &str) {
    ensemble.append_config_line(1, &format!("dataLogDir={}", ensemble.directory(1).join(name).display()));
}

#[track_caller]
fn start_and_find(ensemble: &mut Ensemble, path: &str) {
    ensemble.start_all();
    assert!(ensemble.ids().all(|id| exists(ensemble, id, path)), "{path} is lost");
}

fn remove_log(ensemble: &Ensemble, id: usize) {
    fs::remove_dir_all(ensemble.directory(id).join("data/log")).unwrap();
}

#[test]
fn data_of_zookeeper_is_not_served_as_an_empty_tree() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    set_log_dir(&ensemble, "log-disk");
    for name in ["data/version-2/snapshot.0", "data/version-2/snapshot.1f.gz", "log-disk/version-2/log.1"] {
        let file = ensemble.directory(1).join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, "").unwrap();

        ensemble.assert_start_fails(
            1,
            &[&format!(
                "{} contains ZooKeeper data. Convert it with `corral import`",
                file.parent().unwrap().display()
            )],
        );
        fs::remove_file(file).unwrap();
    }
    start_and_find(&mut ensemble, "/");
}

#[test]
fn single_server_starts_only_with_the_log_that_has_its_last_writes() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let path = |ensemble: &Ensemble, name: &str| ensemble.directory(1).join(name);
    create(&ensemble, 1, "/first");
    ensemble.kill(1);

    set_log_dir(&ensemble, "moved");
    let old = path(&ensemble, "data/log");
    ensemble.assert_start_fails(1, &[&format!("The log was in {}", old.display())]);

    fs::create_dir(path(&ensemble, "moved")).unwrap();
    fs::rename(old, path(&ensemble, "moved/log")).unwrap();
    start_and_find(&mut ensemble, "/first");

    // After a clean stop the state needs no log. The old one is outdated from then on.
    ensemble.stop(1);
    set_log_dir(&ensemble, "new");
    start_and_find(&mut ensemble, "/first");
    create(&ensemble, 1, "/second");
    ensemble.kill(1);

    set_log_dir(&ensemble, "moved");
    ensemble.assert_start_fails(1, &["is not the one that the state was last used with"]);

    set_log_dir(&ensemble, "new");
    start_and_find(&mut ensemble, "/second");

    ensemble.kill(1);
    set_log_dir(&ensemble, "lost");
    force_new_ensemble(&ensemble, 1);
    start_and_find(&mut ensemble, "/first");
}

/// Returns a stopped member with `/first`, as if a recovery had died just before moving the old log
/// aside.
fn member_with_a_ready_log() -> Ensemble {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1));
    create(&ensemble, 1, "/first");
    ensemble.stop(1);

    force_new_ensemble(&ensemble, 1);
    shell(&ensemble, "cd data; mv log log.ready; touch log.ready/STATE-PENDING; mv state state.new");
    shell(&ensemble, "cd data; mv log.aside-* log; mv state.aside-* state");
    ensemble
}

/// An import, a migration and a restore move their data into place in the same way.
#[test]
fn start_installs_a_ready_log_only_if_there_is_no_other() {
    let mut ensemble = member_with_a_ready_log();

    // An older release does not see the ready log, and continues with the old data.
    shell(&ensemble, "mv data/log.ready unseen");
    start_and_find(&mut ensemble, "/first");
    create(&ensemble, 1, "/only-in-the-old-data");
    ensemble.stop(1);

    shell(&ensemble, "cp -a unseen data/log.ready");
    start_and_find(&mut ensemble, "/only-in-the-old-data");
    ensemble.stop(1);
    assert!(!ensemble.directory(1).join("data/log.ready").exists(), "a lost log would revive it");

    shell(&ensemble, "mv unseen data/log.ready; mv data/log data/log.aside-1");
    start_and_find(&mut ensemble, "/first");
    assert!(!exists(&ensemble, 1, "/only-in-the-old-data"));
    ensemble.wait_for_line(1, &[FINISHED, "log.aside-1", "state.aside-"]);
}

#[test]
fn command_reports_the_installation_that_it_finishes_and_stops() {
    let mut ensemble = member_with_a_ready_log();
    shell(&ensemble, "mv data/log data/log.aside-1");

    let run = forced_recovery(&ensemble).output().unwrap();

    let text = output_text(&run);
    assert!(!run.status.success(), "{text}");
    assert!([FINISHED, "log.aside-1", "state.aside-"].iter().all(|part| text.contains(part)), "{text}");
    shell(&ensemble, "set data/*.aside-*; test $# = 2");
    start_and_find(&mut ensemble, "/first");
}

#[test]
fn start_names_a_command_that_is_still_writing() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    shell(&ensemble, "mkdir -p data/state.new");
    let staging = fs::File::open(ensemble.directory(1).join("data/state.new")).unwrap();
    staging.lock().unwrap();

    ensemble.assert_start_fails(1, &["another process is writing"]);
}

/// The runbooks empty a member in this way, so the forced ensemble must not come back.
#[test]
fn removal_of_log_and_state_cancels_an_installation() {
    let mut ensemble = member_with_a_ready_log();
    shell(&ensemble, "rm -r data/log data/state");

    ensemble.assert_start_fails(1, &["state.new is from an import, a restore or a recovery"]);

    shell(&ensemble, "rm -r data/state.new");
    ensemble.start_and_wait(1);
    assert!(!exists(&ensemble, 1, "/first"));
}

#[test]
fn import_that_finds_no_files_leaves_the_member_free_to_start_empty() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1));
    ensemble.stop(1);
    shell(&ensemble, "rm -r data/log data/state");

    let import = corral_command(&["import"]).arg(ensemble.directory(1).join("zoo.cfg")).output().unwrap();

    assert!(!import.status.success(), "{}", output_text(&import));
    ensemble.start_and_wait(1);
}

#[test]
fn restore_leaves_a_member_alone_that_has_started_meanwhile() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(1));

    let text = restore_across_a_start(ensemble, &["restore"]);
    assert!(text.contains("member 1 has data in"), "{text}");
}

#[test]
fn restore_replaces_no_member_that_has_started_in_an_empty_directory() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    shell(&ensemble, "mkdir -p data/log");

    let text = restore_across_a_start(ensemble, &["restore", "--replace"]);
    assert!(text.contains("member 1 is running"), "{text}");
}

/// Starts the member while the command reads its backup, and checks that it keeps its data.
/// Returns the command's output.
fn restore_across_a_start(mut ensemble: Ensemble, arguments: &[&str]) -> String {
    let pipe = ensemble.directory(1).join("backup");
    let config = ensemble.directory(1).join("zoo.cfg");
    let backup = fs::read(BACKUP).unwrap();
    shell(&ensemble, "mkfifo backup");
    let mut command = corral_command(arguments);
    let restore = command.arg(&pipe).arg(config).stderr(Stdio::piped()).spawn().unwrap();

    // Opening the pipe blocks until the command has found the disks empty and opens the backup.
    let mut writer = fs::File::create(&pipe).unwrap();
    ensemble.start_all();
    create(&ensemble, 1, "/first");
    writer.write_all(&backup).unwrap();
    drop(writer);

    let text = output_text(&restore.wait_with_output().unwrap());
    ensemble.kill(1);
    start_and_find(&mut ensemble, "/first");
    text
}

#[test]
#[ignore = "needs strace: run `make test-all`"]
fn restore_leaves_a_member_alone_that_is_about_to_create_its_log() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    let directory = ensemble.directory(1);
    // Runs `corral` with a delay before the first of these system calls on `path`.
    let delayed = |calls: &str, path: &str, seconds: u32| {
        let mut command = Command::new("strace");
        command.args(["--daemonize", "--follow-forks", "--output=calls", "--output-append-mode"]);
        command.arg(format!("--inject={calls}:delay_enter={seconds}s:when=1"));
        command.arg("--trace-path").arg(directory.join(path));
        command.arg(corral_binary().unwrap()).current_dir(&directory);
        command
    };

    let mut start = delayed("?mkdir,mkdirat", "data/log", 3);
    let mut member = start.arg("serve").arg(directory.join("zoo.cfg")).spawn().unwrap();
    wait::until("the member is about to create its log", || {
        fs::read_to_string(directory.join("calls")).ok().filter(|calls| calls.contains("mkdir"))
    });

    // The member and the command each claim the empty directory. Without that, the command would
    // install its data after the member has opened its own.
    let mut restore = delayed("?rename,renameat,renameat2", "data/log.new", 5);
    let run = restore.args(["restore", BACKUP]).arg(directory.join("zoo.cfg")).output().unwrap();
    let runs = member.try_wait().unwrap().is_none();
    member.kill().unwrap();
    member.wait().unwrap();

    let text = output_text(&run);
    assert!(text.contains("member 1 has data in"), "{text}");
    assert!(runs, "the member has ended");
    assert!(!directory.join("data/state.new").exists());
}

fn forced_recovery(ensemble: &Ensemble) -> Command {
    let mut command = corral_command(&["recover", "--force-new-ensemble", "--accept-data-loss"]);
    command.arg(ensemble.directory(1).join("zoo.cfg"));
    command
}

#[test]
#[ignore = "needs strace: run `make test-all`"]
fn command_that_dies_at_any_rename_leaves_whole_data() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1));
    create(&ensemble, 1, "/first");
    ensemble.kill(1);
    shell(&ensemble, "touch data/log/old data/state/old; mv data original");

    for rename in 1.. {
        shell(&ensemble, "rm -rf data crashed; cp -a original data");
        let mut command = Command::new("strace");
        command.arg(format!("--inject=?rename,renameat,renameat2:signal=KILL:when={rename}"));
        let mut recovery = forced_recovery(&ensemble);
        let run = command.arg(recovery.get_program()).args(recovery.get_args()).output().unwrap();
        if run.status.success() {
            assert!(rename > 5, "strace has missed renames");
            break;
        }
        assert_eq!(run.status.code(), None, "{}", output_text(&run));

        // An operator who undoes the command relies on these names.
        shell(&ensemble, "for dir in $(find data -name '*.aside-*'); do test -e $dir/old; done");

        // After the crash, the member starts with its data.
        shell(&ensemble, "cp -a data crashed");
        start_and_find(&mut ensemble, "/first");
        ensemble.kill(1);

        // It can also be emptied.
        shell(&ensemble, "rm -r data; cp -a crashed data; rm -rf data/log data/state data/state.new");
        ensemble.start_and_wait(1);
        assert!(!exists(&ensemble, 1, "/first"), "an emptied member has data after rename {rename}");
        ensemble.kill(1);

        // The command can also be repeated.
        shell(&ensemble, "rm -r data; mv crashed data");
        let repeat = recovery.output().unwrap();
        let text = output_text(&repeat);
        assert!(repeat.status.success() || text.contains(FINISHED), "{text}");
        shell(&ensemble, "for dir in data/log.aside-* data/state.aside-*; do test -e $dir/old; done");
        start_and_find(&mut ensemble, "/first");
        ensemble.kill(1);
    }
}

/// Runs a script in the directory of member 1.
fn shell(ensemble: &Ensemble, script: &str) {
    run_successfully(Command::new("sh").args(["-ec", script]).current_dir(ensemble.directory(1)));
}

#[test]
fn ensemble_continues_without_its_logs_only_after_a_clean_stop() {
    let mut ensemble = Ensemble::start_three();
    create(&ensemble, 1, "/first");

    ensemble.stop_all();
    ensemble.ids().for_each(|id| remove_log(&ensemble, id));
    start_and_find(&mut ensemble, "/first");
    ensemble.wait_until_recovered();

    // A single lost log is restored from the other members.
    create(&ensemble, 1, "/second");
    ensemble.kill(1);
    ensemble.stop_all();
    remove_log(&ensemble, 1);
    start_and_find(&mut ensemble, "/second");

    // After a crash and the loss of all logs, only a forced recovery helps.
    ensemble.kill_all();
    ensemble.ids().for_each(|id| remove_log(&ensemble, id));
    ensemble.ids().for_each(|id| ensemble.start_member(id));
    ensemble.ids().for_each(|id| ensemble.wait_for_line(id, &["a majority of the voters has lost its logs"]));
    assert_eq!(ensemble.leader(), None);

    ensemble.stop_all();
    force_new_ensemble(&ensemble, 2);
    for id in [1, 3] {
        remove_log(&ensemble, id);
        fs::remove_dir_all(ensemble.directory(id).join("data/state")).unwrap();
    }
    start_and_find(&mut ensemble, "/first");
}

#[test]
fn logs_that_all_voters_had_lost_can_be_restored() {
    let mut ensemble = Ensemble::start_three();
    create(&ensemble, 1, "/only-in-the-logs");
    ensemble.kill_all();

    let directories: Vec<_> = ensemble.ids().map(|id| ensemble.directory(id)).collect();
    directories.iter().for_each(|dir| fs::rename(dir.join("data/log"), dir.join("unmounted")).unwrap());
    ensemble.ids().for_each(|id| ensemble.start_member(id));
    ensemble.ids().for_each(|id| ensemble.wait_for_line(id, &["delete each `state/LOG_ID`"]));
    ensemble.stop_all();

    for (id, dir) in (1..).zip(directories) {
        remove_log(&ensemble, id);
        fs::rename(dir.join("unmounted"), dir.join("data/log")).unwrap();
        fs::remove_file(dir.join("data/state/LOG_ID")).unwrap();
    }
    start_and_find(&mut ensemble, "/only-in-the-logs");
}

#[test]
fn unwritable_directory_is_reported_with_the_command_that_helps() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    let data = ensemble.data_dir(1);
    fs::set_permissions(&data, fs::Permissions::from_mode(0o555)).unwrap();

    let mut command = Command::new("setpriv");
    if rustix::process::getuid().is_root() {
        command.args(["--bounding-set=-dac_override", "--inh-caps=-dac_override"]);
    }
    command.arg(corral_binary().unwrap()).arg("serve").arg(ensemble.directory(1).join("zoo.cfg"));
    let error = String::from_utf8(command.output().unwrap().stderr).unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();

    assert!(
        error.contains(&format!("may not write to {}", data.display())) && error.contains("chown"),
        "{error}"
    );
}
