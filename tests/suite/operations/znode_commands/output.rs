//! Tests the exit codes and output that scripts rely on, such as write errors and errors in JSON.
use std::fs::File;
use std::io::{BufRead as _, BufReader};

use harness::op::flags::PERSISTENT;
use harness::{Op, output_text, wait};
use serde_json::Value;

use super::{command, create, create_for_alice, create_many, expect, start};

#[test]
fn full_disk_fails_a_command_and_a_closed_pipe_does_not() {
    let ensemble = start(1, "");
    ensemble.open(1).succeed_all([Op::create("/a", b"data", PERSISTENT)]);

    let health = format!("health {}", ensemble.address(1));
    for line in [
        "get /a --json",
        "get /a",
        "ls /",
        "tree /",
        "dump /a -",
        "sessions",
        &health,
        "inspect log data",
        "inspect transactions data",
        "completions bash",
        "--help",
    ] {
        let output = command(&ensemble, line).stdout(File::create("/dev/full").unwrap()).output().unwrap();
        let is_named = output_text(&output).contains("cannot write the output: No space left");
        assert!(output.status.code() == Some(1) && is_named, "{line}: {output:?}");

        let (_, without_reader) = std::io::pipe().unwrap();
        let output = command(&ensemble, line).stdout(without_reader).output().unwrap();
        assert!(output.status.success() && !output_text(&output).contains("cannot"), "{line}: {output:?}");
    }
}

#[test]
fn watch_ends_when_its_reader_leaves_or_its_disk_is_full() {
    let ensemble = start(1, "");
    let mut client = ensemble.open(1);
    let mut piped = command(&ensemble, "watch /a").spawn().unwrap();
    let mut full = command(&ensemble, "watch /a").stdout(File::create("/dev/full").unwrap()).spawn().unwrap();

    // Each command reports on standard error when its watch is set.
    for watch in [&mut piped, &mut full] {
        let mut stderr_lines = BufReader::new(watch.stderr.as_mut().unwrap()).lines();
        assert!(stderr_lines.next().unwrap().unwrap().contains("watches /a"));
    }

    // `corral watch` asks for a long session timeout, so that it survives being suspended, as in
    // `docs/evaluate/tour.md`. `cons` shows each timeout as `to=`, in milliseconds: here 30
    // minutes.
    assert_eq!(ensemble.four_letter(1, "cons").unwrap().matches("to=1800000").count(), 2);

    client.succeed_all([create("/a")]);
    let first = BufReader::new(piped.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(first.ends_with("created  /a"), "{first}");

    // Both commands end without a further event.
    let codes =
        [piped, full].map(|mut watch| wait::until("the watch ended", || watch.try_wait().unwrap()).code());
    assert_eq!(codes, [Some(0), Some(1)]);
}

#[test]
fn errors_in_json_have_a_reason() {
    let ensemble = start(1, "");
    ensemble.open(1).succeed_all([create("/a"), create("/a/b"), create_for_alice("/hers")]);

    for (line, code, reason) in [
        ("get /none", 1, "no_node"),
        ("du /none", 1, "no_node"),
        ("quota delete /a", 1, "no_node"),
        ("create /a", 1, "node_exists"),
        ("rm /a", 1, "not_empty"),
        ("set /a x --version 7", 1, "bad_version"),
        ("acl get /hers", 1, "no_auth"),
        ("rm -r /", 1, "refused"),
        ("load zoo.cfg", 1, "damaged"),
        ("get a", 2, "usage"),
        ("top --window x", 2, "usage"),
        ("get /a -s http://127.0.0.1:1", 1, "usage"),
        ("get /a -s 127.0.0.1:1", 1, "unreachable"),
        ("status -s 127.0.0.1:1", 1, "unreachable"),
        ("explain znode /a -s 127.0.0.1:1", 1, "unreachable"),
        ("member list -s 127.0.0.1:1", 1, "unreachable"),
        ("level -s 127.0.0.1:1", 1, "unreachable"),
        ("digest -s 127.0.0.1:1", 3, "unreachable"),
        ("inspect state none", 1, "other"),
    ] {
        let output = command(&ensemble, &format!("{line} --json")).output().unwrap();
        let error = serde_json::from_slice::<Value>(&output.stderr).unwrap_or_default();
        let is_expected = error["reason"] == reason && error["error"].is_string() && output.stdout.is_empty();
        assert!(is_expected && output.status.code() == Some(code), "{line}: {output:?}");
    }
}

#[test]
fn health_names_each_of_several_members() {
    let ensemble = start(1, "");
    let address = ensemble.address(1);
    expect(&ensemble, &format!("health {address},127.0.0.1:1"), 1, &format!("{address}: serves clients"));
    assert_eq!(expect(&ensemble, &format!("health {address}"), 0, ""), "serves clients\n");
}

#[test]
fn writes_of_a_compacted_log_are_listed() {
    let ensemble = start(1, "corral.snapshotEvery=20\ncorral.logKeep=20");
    let mut client = ensemble.open(1);

    let mut number = 0;
    let listed = wait::until("the log was compacted", || {
        number += 1;
        create_many(&mut client, &format!("/parent-{number}"), 1);
        let output = command(&ensemble, "inspect transactions data").output().unwrap();
        output_text(&output).contains("the log starts after").then_some(output)
    });
    assert!(listed.status.success() && output_text(&listed).contains(" create /parent-"), "{listed:?}");
}
