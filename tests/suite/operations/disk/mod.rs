//! Tests members whose disks are damaged, fail or are lost.
//!
//! A member keeps its Raft log in `data/log`, and its *state*, a RocksDB database with the znodes,
//! in `data/state`. `corral recover` moves damaged data aside, so that the member can fetch the
//! state from the others.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Output;

use harness::disk_faults::DiskFault;
use harness::op::flags::PERSISTENT;
use harness::{
    Connection, Ensemble, EnsembleOptions, Op, ServerKind, assert_output, corral_command, output_text,
    run_corral, wait,
};

mod data_formats;
mod deleted_files;
mod fixture_writer;
mod large_values;

/// Longer than any fault of these tests.
const TIMEOUT_MS: i32 = 20_000;

/// Returns data that is unique to a znode and does not compress.
fn znode_data(number: usize) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(number as u64);
    std::iter::repeat_with(|| random.u8(..)).take(300).collect()
}

/// Creates znodes through a member. All must be acknowledged.
fn create_znodes(ensemble: &Ensemble, member: usize, numbers: std::ops::Range<usize>) {
    let mut client = ensemble.open(member);
    for number in numbers {
        let created = client.call(&Op::create(&format!("/filled-{number}"), &znode_data(number), PERSISTENT));
        assert_eq!(created.err, 0, "create {number}");
    }
    close_session(client);
}

/// Starts an ensemble of Corral, whichever server is under test, and creates this many znodes
/// through its leader. Returns the leader too.
fn start_with_znodes(options: EnsembleOptions, znodes: usize) -> (Ensemble, usize) {
    let ensemble = Ensemble::start(&EnsembleOptions { server: ServerKind::Corral, ..options.on_disk() });
    let leader = ensemble.wait_for_leader();
    create_znodes(&ensemble, leader, 0..znodes);
    (ensemble, leader)
}

/// Checks that a member has all these znodes.
#[track_caller]
fn check_znodes(ensemble: &Ensemble, member: usize, numbers: std::ops::Range<usize>) {
    let mut client = ensemble.open(member);
    client.call(&Op::sync("/"));
    for number in numbers {
        let read = client.call(&Op::get_data(&format!("/filled-{number}"), false));
        assert_eq!(read.err, 0, "member {member} lacks /filled-{number}");
        assert_eq!(
            read.data().0.as_deref(),
            Some(&*znode_data(number)),
            "/filled-{number} on member {member}"
        );
    }
    close_session(client);
}

/// Closes a session. Otherwise it might expire while the members stop, and only some of them would
/// apply the expiry.
#[track_caller]
fn close_session(mut client: Connection) {
    client.succeed(&Op::close_session());
}

fn recover(ensemble: &Ensemble, member: usize, flags: &[&str]) -> Output {
    let zoo_cfg = ensemble.directory(member).join("zoo.cfg");
    run_corral(&[&["recover", zoo_cfg.to_str().unwrap()], flags].concat())
}

fn log_dir(ensemble: &Ensemble, member: usize) -> PathBuf {
    ensemble.directory(member).join("data/log")
}

/// Waits until all members have caught up, stops them, and checks that their states are identical.
#[track_caller]
fn stop_and_compare(ensemble: &mut Ensemble) {
    let zxid = |id: usize| {
        let answer = ensemble.four_letter(id, "srvr").ok()?;
        answer.lines().find_map(|line| line.strip_prefix("Zxid: ")).map(str::to_owned)
    };
    wait::until("all members had applied the same zxid", || {
        let zxids: Option<Vec<String>> = ensemble.ids().map(zxid).collect();
        zxids.filter(|zxids| zxids.iter().all(|zxid| *zxid == zxids[0])).map(drop)
    });

    ensemble.stop_all();
    // Entries without a zxid change the digest too. This command compares at one log position.
    let directories = ensemble.ids().map(|id| ensemble.data_dir(id));
    let output = corral_command(&["digest"]).args(directories).output().unwrap();
    assert_output(&output, 0, &[]);
}

/// Flips one bit of `needle` in a file below `dir` whose name has this ending.
#[track_caller]
fn flip_bit(dir: &Path, ending: &str, needle: &[u8]) {
    let mut directories = vec![dir.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
                continue;
            }

            let mut bytes = fs::read(&path).unwrap();
            let at = bytes.windows(needle.len()).position(|window| window == needle);
            if let Some(at) = at
                && path.to_string_lossy().ends_with(ending)
            {
                bytes[at] ^= 1;
                fs::write(&path, bytes).unwrap();
                return;
            }
        }
    }
    panic!("no file in {} with the ending `{ending}` contains the bytes", dir.display());
}

/// Checks that `corral recover` makes a member identical to the others again.
#[track_caller]
fn check_recovery(ensemble: &mut Ensemble, member: usize, numbers: std::ops::Range<usize>) {
    let recovered = recover(ensemble, member, &[]);
    assert_output(&recovered, 0, &[]);
    let text = output_text(&recovered);
    assert!(text.contains("found: ") && text.contains("moved aside: "), "{text}");

    ensemble.start_and_wait(member);
    check_znodes(ensemble, member, numbers);
    stop_and_compare(ensemble);
}

#[test]
fn torn_last_log_record_is_truncated_without_data_loss() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(3), 40);
    for id in ensemble.ids() {
        check_znodes(&ensemble, id, 0..40);
    }

    let torn = ensemble.follower();
    ensemble.kill_all();

    // Tear the last record of the newest segment.
    let files = fs::read_dir(log_dir(&ensemble, torn)).unwrap().map(|entry| entry.unwrap().path());
    let newest = files.filter(|path| path.to_string_lossy().contains("/journal-")).max().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    // The rest of the file is preallocated and zero.
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    bytes[end - 7..end].fill(0);
    fs::write(newest, bytes).unwrap();

    ensemble.start_all();
    for id in ensemble.ids() {
        check_znodes(&ensemble, id, 0..40);
    }
}

#[test]
fn damaged_log_record_prevents_the_start_until_recovery() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(3), 40);
    let damaged = ensemble.follower();
    check_znodes(&ensemble, damaged, 0..40);

    let running = recover(&ensemble, damaged, &["--even-if-well"]);
    assert_output(&running, 1, &["is running: "]);

    ensemble.kill(damaged);
    let undamaged = recover(&ensemble, damaged, &[]);
    assert_output(&undamaged, 1, &["nothing is wrong"]);

    flip_bit(&log_dir(&ensemble, damaged), "", &znode_data(20)[..64]);
    assert_eq!(ensemble.assert_start_fails(damaged, &["is damaged", "run `corral recover`"]), Some(1));
    check_recovery(&mut ensemble, damaged, 0..40);
}

#[test]
fn damaged_state_prevents_the_start_until_recovery() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(3), 40);
    let damaged = ensemble.follower();
    check_znodes(&ensemble, damaged, 0..40);

    // A graceful stop writes the whole state to table files.
    ensemble.stop(damaged);
    flip_bit(&ensemble.directory(damaged).join("data/state"), ".sst", &znode_data(20)[..64]);

    assert_eq!(ensemble.assert_start_fails(damaged, &["the state", "run `corral recover`"]), Some(1));
    check_recovery(&mut ensemble, damaged, 0..40);
}

/// File names must be durable before a restarted member acknowledges anything.
#[test]
fn directories_are_synced_before_the_files_in_them_after_a_kill() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(1).with_disk_faults(), 5);

    ensemble.kill(1);
    ensemble.record_syncs(1);
    ensemble.start_and_wait(1);

    let synced = ensemble.synced_files(1);
    for directory in ["/data/log", "/data/state"] {
        let first = synced.iter().position(|path| path.ends_with(directory));
        let inside = synced.iter().position(|path| path.contains(&format!("{directory}/")));
        assert!(first.is_some() && inside.is_some() && first < inside, "{directory}: {synced:#?}");
    }
}

#[test]
fn lost_data_directory_is_restored_from_the_other_members() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(3), 40);

    let lost = ensemble.follower();
    ensemble.kill(lost);
    fs::remove_dir_all(log_dir(&ensemble, lost)).unwrap();
    fs::remove_dir_all(ensemble.directory(lost).join("data/state")).unwrap();

    ensemble.start_and_wait(lost);
    check_znodes(&ensemble, lost, 0..40);
    stop_and_compare(&mut ensemble);
}

/// Checks that a failing disk stops the member with an error, that the others continue, and that
/// the member has all acknowledged writes after a restart.
fn check_disk_failure(fault: DiskFault, part_of_path: &str, expected: &str) {
    // Write the state to disk after every few entries, or no write of it would fail.
    let options = EnsembleOptions::members(3)
        .with_disk_faults()
        .with_config_line("corral.snapshotEvery=20")
        .with_config_line("corral.logKeep=20");
    let (mut ensemble, _) = start_with_znodes(options, 30);

    // The leader may have changed during these writes.
    let leader = ensemble.wait_for_leader();
    let failing = ensemble.follower();
    ensemble.set_disk_fault(failing, Some((fault, part_of_path)));
    create_znodes(&ensemble, leader, 30..130);

    let status = ensemble.wait_for_exit(failing);
    let log = ensemble.log(failing);
    assert_eq!(status.code(), Some(1), "{log}");
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("has stopped: ") && !last.contains("see the error"), "{last}");
    assert!(log.contains(expected), "`{expected}` is not in\n{log}");
    check_znodes(&ensemble, leader, 0..130);

    ensemble.set_disk_fault(failing, None);
    ensemble.start_and_wait(failing);
    check_znodes(&ensemble, failing, 0..130);
    stop_and_compare(&mut ensemble);
}

#[test]
fn failed_log_sync_stops_the_member() {
    check_disk_failure(DiskFault::SyncError, "/data/log/", "the log cannot be written");
}

#[test]
fn failed_log_write_stops_the_member() {
    check_disk_failure(DiskFault::WriteError, "/data/log/", "the log cannot be written");
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn member_waits_while_its_disk_is_full_also_at_a_restart() {
    for fault in [
        (DiskFault::NoSpace, "/data/log/"),
        (DiskFault::NoSpaceAtSync, "/data/log/journal-"),
        (DiskFault::NoSpace, "/data/state/"),
    ] {
        let options =
            EnsembleOptions::members(3).with_disk_faults().with_config_line("corral.snapshotEvery=20");
        let (mut ensemble, _) = start_with_znodes(options, 30);
        let leader = ensemble.wait_for_leader();
        let full = ensemble.follower();

        for (numbers, is_stopped) in [(30..130, false), (130..230, true)] {
            ensemble.set_disk_fault(full, Some(fault));
            create_znodes(&ensemble, leader, numbers.clone());
            wait::until("a rolling restart had to wait", || {
                ensemble.four_letter(leader, "isyn").ok()?.contains("is waiting for disk space").then_some(())
            });

            if is_stopped {
                ensemble.restart_with(full, "");
                wait::until("the start waited", || {
                    let log = ensemble.log(full);
                    let (_, last_run) = log.rsplit_once("shutting down")?.1.split_once("Corral starts")?;
                    last_run.contains("disk full: waiting").then_some(())
                });
                assert!(!ensemble.log(full).contains("did not shut down"), "{}", ensemble.log(full));
            }

            ensemble.set_disk_fault(full, None);
            ensemble.wait_for_line(full, &["disk no longer full"]);
            ensemble.wait_until_serving();
            check_znodes(&ensemble, full, 0..numbers.end);
        }

        stop_and_compare(&mut ensemble);
    }
}

#[test]
fn member_runs_although_its_log_lines_cannot_be_written() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    let mut command = corral_command(&["serve"]);
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    let mut member = command.arg(ensemble.directory(1).join("zoo.cfg")).stderr(full).spawn().unwrap();

    let serves = wait::within(wait::TIMEOUT, || match member.try_wait().unwrap() {
        Some(_) => Some(false),
        None => (ensemble.four_letter(1, "isro").ok()? == "rw").then_some(true),
    });
    member.kill().and_then(|()| member.wait()).unwrap();
    assert_eq!(serves, Some(true));
}

#[test]
fn log_and_state_are_closed_to_other_users() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let dirs = ["data/log", "data/state"].map(|dir| ensemble.directory(1).join(dir));
    let modes = || dirs.each_ref().map(|dir| fs::metadata(dir).unwrap().permissions().mode() & 0o777);
    assert_eq!(modes(), [0o700; 2]);

    // Earlier builds left the directories open to other users.
    dirs.iter().for_each(|dir| fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).unwrap());
    ensemble.restart_with(1, "");
    ensemble.wait_until_serving();
    assert_eq!(modes(), [0o700; 2]);
}

#[test]
fn failed_state_write_stops_the_member() {
    check_disk_failure(DiskFault::WriteError, "/data/state/", "sync the state");
}

#[test]
fn failed_state_sync_stops_the_member() {
    check_disk_failure(DiskFault::SyncError, "/data/state/", "sync the state");
}

#[test]
fn leader_with_a_failing_disk_loses_no_acknowledged_write() {
    let (mut ensemble, leader) = start_with_znodes(EnsembleOptions::members(3).with_disk_faults(), 30);
    let mut client = ensemble.open(leader % 3 + 1);

    ensemble.set_disk_fault(leader, Some((DiskFault::SyncError, "/data/log/")));
    let mut acknowledged = 30;
    while acknowledged < 60 {
        let create = Op::create(&format!("/filled-{acknowledged}"), &znode_data(acknowledged), PERSISTENT);
        assert_eq!(client.call(&create).err, 0);
        acknowledged += 1;
    }

    assert_eq!(ensemble.wait_for_exit(leader).code(), Some(1));
    ensemble.set_disk_fault(leader, None);
    ensemble.start_and_wait(leader);
    for id in ensemble.ids() {
        check_znodes(&ensemble, id, 0..60);
    }
}

#[test]
fn last_survivor_continues_as_a_new_ensemble() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(3), 40);
    for id in ensemble.ids() {
        check_znodes(&ensemble, id, 0..40);
    }

    ensemble.kill_all();
    let without_consent = recover(&ensemble, 3, &["--force-new-ensemble"]);
    assert_eq!(without_consent.status.code(), Some(1));
    assert!(
        output_text(&without_consent).contains("POSSIBLE DATA LOSS")
            && output_text(&without_consent).contains("nothing was changed")
    );

    let forced = recover(&ensemble, 3, &["--force-new-ensemble", "--accept-data-loss"]);
    assert_output(&forced, 0, &[]);

    ensemble.start_member(3);
    wait::until("the last member served alone", || {
        ensemble.four_letter(3, "srvr").ok().filter(|answer| answer.contains("Mode: "))
    });
    check_znodes(&ensemble, 3, 0..40);
    create_znodes(&ensemble, 3, 40..50);
    let (_, response) = Connection::open(ensemble.address(3), TIMEOUT_MS);
    assert!(response.session != 0);

    // A single old member is harmless. Two of them form the old ensemble again, and only one
    // ensemble may serve.
    ensemble.start_member(1);
    ensemble.wait_for_line(3, &["rejected a request from a member of another ensemble"]);
    check_znodes(&ensemble, 3, 0..50);

    ensemble.start_member(2);
    ensemble.wait_for_line(3, &["server.1 and server.2 have the data of another ensemble"]);
    assert!(!harness::accepts_sessions(ensemble.address(3)));

    ensemble.kill(1);
    ensemble.wait_for_line(3, &["server.2 has the data of another ensemble"]);
    assert!(!harness::accepts_sessions(ensemble.address(3)), "the two ensembles serve alternately");

    ensemble.kill(2);
    [1, 2].into_iter().for_each(|id| ensemble.clear_data(id));
    ensemble.start_all();
    check_znodes(&ensemble, 3, 0..50);
}
