//! Tests the comparison of members by digest, for running and for stopped members.

use std::fs;
use std::path::PathBuf;
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};

use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{
    Connection, Ensemble, EnsembleOptions, Op, assert_output, corral_command, output_text, run_corral, wait,
};

use crate::copies::copy;

/// Longer than any fault of these tests.
const TIMEOUT_MS: i32 = 30_000;

/// Exit code of `corral digest` when it could not compare all members.
const INCOMPLETE: i32 = 3;

/// Compares the data directories of stopped members.
fn compare_dirs(directories: &[PathBuf]) -> Output {
    corral_command(&["digest"]).args(directories).output().unwrap()
}

fn data_dirs(ensemble: &Ensemble) -> Vec<PathBuf> {
    ensemble.ids().map(|id| ensemble.data_dir(id)).collect()
}

#[test]
fn running_members_are_compared_at_one_log_position_under_load() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3).with_admin());
    let admin: Vec<String> =
        ensemble.ids().map(|id| ensemble.admin_address(id).unwrap().to_string()).collect();
    let stop = AtomicBool::new(false);

    std::thread::scope(|scope| {
        let writers: Vec<_> = ensemble
            .addresses()
            .into_iter()
            .enumerate()
            .map(|(number, address)| {
                let stop = &stop;
                scope.spawn(move || {
                    let (mut client, _) = Connection::open(address, TIMEOUT_MS);
                    let mut written = 0;
                    while !stop.load(Ordering::Relaxed) {
                        let path = format!("/of-{number}-{written}");
                        let flags = if written % 3 == 0 { EPHEMERAL } else { PERSISTENT };
                        client.succeed(&Op::create(&path, b"x", flags));
                        client.succeed(&Op::get_data(&path, true));
                        written += 1;
                    }
                    written
                })
            })
            .collect();

        let stop_guard = wait::StopOnDrop(&stop);
        // Any member can run the comparison. The client skips a server that it cannot reach.
        let first_unreachable = format!("127.0.0.1:1,{}", admin[1]);
        for server in [&admin[0], &admin[2], &first_unreachable] {
            // The load may cause an election, during which no marker can be appended.
            let compare = || run_corral(&["digest", "--server", server]);
            let complete = || Some(compare()).filter(|output| output.status.code() != Some(INCOMPLETE));
            let output = wait::within(wait::TIMEOUT, complete).unwrap_or_else(compare);
            let text = output_text(&output);
            assert_eq!(output.status.code(), Some(0), "{text}");
            assert!(
                text.contains("member 3: entry ") && text.ends_with("all 3 members are identical\n"),
                "{text}"
            );
        }

        drop(stop_guard);
        for writer in writers {
            assert!(writer.join().unwrap() > 0);
        }
    });
    // A member that does not answer is reported as not compared, not as identical.
    ensemble.wait_until_recovered();
    ensemble.kill(3);
    ensemble.wait_until_serving();
    let output = run_corral(&["digest", "--server", &admin[0]]);
    assert_output(&output, INCOMPLETE, &["member 3: not compared: "]);
}

#[test]
fn members_with_wrong_clocks_are_compared() {
    let ensemble = Ensemble::start(&EnsembleOptions::corral(3).with_admin().with_clock_shifts());
    for days in [3, -3] {
        ensemble.shift_clock(2, days * 86_400_000);
        assert_eq!(ensemble.compare_digests(), Ok(()), "{days} days");
    }
}

#[test]
fn killed_members_are_compared_after_replaying_their_logs() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let leader = ensemble.wait_for_leader();
    let mut client = ensemble.open(leader);
    for number in 0..50 {
        client.succeed(&Op::create(&format!("/n-{number}"), b"x", PERSISTENT));
    }

    let running = compare_dirs(&data_dirs(&ensemble));
    assert_output(&running, INCOMPLETE, &["is running: "]);

    ensemble.kill_all();
    let output = compare_dirs(&data_dirs(&ensemble));
    assert_output(&output, 0, &[" entries of its own log: ", "all 3 members are identical at entry "]);

    // A member without a log is brought to the common position by another member's log.
    let directories = data_dirs(&ensemble);
    fs::remove_dir_all(directories[1].join("log")).unwrap();
    let output = compare_dirs(&directories);
    assert_output(&output, 0, &[" entries of another member's log: "]);
}

#[test]
fn first_difference_between_members_is_described() {
    // Two copies of the same data continue independently, so their logs diverge.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(1));
    let mut client = ensemble.open(1);
    client.create("/common");
    drop(client);
    ensemble.stop(1);

    let directory = ensemble.data_dir(1);
    let copies = ["one", "other"].map(|copy_dir| ensemble.directory(1).join(copy_dir));
    let before = ensemble.directory(1).join("before");
    copy(&directory, &before);
    for copy_dir in &copies {
        copy(&before, &directory);
        ensemble.start_and_wait(1);
        let mut client = ensemble.open(1);
        let data = copy_dir.to_string_lossy().into_owned();
        client.succeed(&Op::create("/changed", data.as_bytes(), PERSISTENT));
        drop(client);
        ensemble.stop(1);
        copy(&directory, copy_dir);
    }

    let output = compare_dirs(&copies);
    let text = output_text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("MISMATCH") && text.contains("The first: znode /changed"), "{text}");
    assert!(text.contains("data of "), "{text}");

    let output = compare_dirs(&[before.clone(), before]);
    assert_eq!(output.status.code(), Some(0), "{}", output_text(&output));
}
