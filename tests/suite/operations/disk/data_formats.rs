//! Tests that the data directories of all releases open whole.
//!
//! Each fixture in `tests/data/fixtures` is the data directory of one member. A *stopped* member
//! has applied its whole log to its state. A *killed* member has not, so this build must replay the
//! rest by the rules of the feature level that wrote it. Both must reach the digest (the checksum
//! of the state) that the member had. [`fixture_writer`](super::fixture_writer) makes new fixtures.

use std::fs;
use std::path::{Path, PathBuf};

use harness::codes::DELETED;
use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, output_text, run_corral};
use serde_json::{Value, json};

use super::fixture_writer::{REPORT, copy_data, list_tree, write_killed_member};
use super::znode_data;

/// The killed members, each named after its release. The report in each directory has what that
/// release itself answered just before it was killed.
const KILLED: [&str; 9] = [
    // Feature level 0.
    "killed-dd4e824",
    // Feature level 1.
    "killed-d418bb7",
    "killed-812f0ac",
    // Some of its frames were written before the previous fsync had ended.
    "killed-812f0ac-overlapping-fsyncs",
    // Feature level 2.
    "killed-4bcfed4",
    // Feature level 3.
    "killed-162448b",
    "killed-941aa47",
    "killed-0fde538",
    // Feature level 4.
    "killed-0.1.0",
];

/// The stopped members, each with its zxid and digest. The state and the log have format numbers of
/// their own, which differ from the number in a fixture's name.
const STOPPED: [(&str, &str, &str); 7] = [
    // A state of format 1, beside a log of format 2.
    ("data-format-1", "0x14", "59da99eb161de997"),
    // A state of format 2, beside a log of format 2.
    ("data-format-3", "0x14", "1ee2317935c93d16"),
    // The same, written by dd4e824.
    ("first-release", "0x14", "8decb0676b761acd"),
    // A state of format 3, at feature level 1.
    ("data-format-4", "0x14", "a87d3ca8e17449a9"),
    // The same format, with a value in a blob file.
    ("blob-files", "0x15", "fc3f2497a1841d55"),
    // At feature level 3, with raised counters in the log.
    ("level-3", "0x16", "08a54dc6e85ca073"),
    // At feature level 4. Its history had room for eight changes, so a deletion has left it.
    ("level-4", "0x16", "ae2f032acb2c6262"),
];

#[test]
fn killed_member_of_each_release_replays_its_log() {
    for name in KILLED {
        check_killed_member(&fixture(name));
    }
}

/// `CORRAL_WRITE_FIXTURE` names a fixture in which to keep the data.
#[test]
fn killed_member_of_this_build_replays_its_log() {
    let scratch = tempfile::tempdir().unwrap();
    let directory = std::env::var("CORRAL_WRITE_FIXTURE")
        .map_or_else(|_| scratch.path().join("killed"), |name| fixture(&name));

    write_killed_member(&directory);
    check_killed_member(&directory);
}

#[test]
fn stopped_member_of_each_format_opens() {
    for (name, zxid, digest) in STOPPED {
        let mut ensemble = prepare(&fixture(name));
        let state = ensemble.data_dir(1).join("state");
        let summary = run_for_json(&["inspect", "state", "--summary"], &state);
        assert_eq!([&summary["zxid"], &summary["digest"]], [zxid, digest], "{name}");

        ensemble.start_all();
        let mut client = ensemble.open(1);
        for number in 0..10 {
            let read = client.call(&Op::get_data(&format!("/filled-{number}"), false));
            let expected = if number == 3 { b"new".to_vec() } else { znode_data(number) };
            assert_eq!(read.data().0.as_deref(), Some(&*expected), "{name}");
        }
        assert_eq!(client.call(&Op::create("/goes-on", b"", PERSISTENT)).err, 0, "{name}");
    }
}

/// The digest leaves out the deletion logs, so the fixture's session returns for its deletion.
#[test]
fn data_of_level_4_opens_with_its_old_deletion() {
    let mut ensemble = prepare(&fixture("level-4"));
    ensemble.start_all();

    let resume = ConnectRequest {
        last_zxid: 3,
        session: 0x0168_b9ca_b1c7_0003,
        password: vec![67, 232, 200, 87, 208, 150, 116, 228, 175, 252, 32, 135, 167, 61, 152, 161],
        ..ConnectRequest::new(30_000)
    };
    let (mut client, _) = Connection::connect(ensemble.address(1), &resume);
    let (events, _) = client.call_with_events(&Op::exists("/", false));
    assert!(events.contains(&(DELETED, "/gone".to_owned())), "{events:?}");
}

/// Two clients have watched `/config`, and one of them did not set its watch again.
#[test]
fn records_of_format_1_open() {
    let mut ensemble = prepare(&fixture("records-format-1"));
    ensemble.start_all();

    let answer = ensemble.ask(1, &["explain", "event", "/config"]);
    let verdicts = answer["watchers"].as_array().unwrap().iter().map(|row| [&row["user"], &row["verdict"]]);
    let expected = [["claimed digest:once", "watch_used_up"], ["claimed digest:always", "sent"]];
    assert_eq!(Vec::from_iter(verdicts), expected, "{answer:#}");
    assert!(answer["evidence"].to_string().contains("by session"), "{answer:#}");
}

fn check_killed_member(fixture: &Path) {
    let name = fixture.display();
    let report: Value = serde_json::from_slice(&fs::read(fixture.join(REPORT)).unwrap()).unwrap();
    let mut ensemble = prepare(fixture);
    let data = ensemble.data_dir(1);

    let state = run_for_json(&["inspect", "state", "--summary"], &data);
    assert_ne!(state["zxid"], report["zxid"], "{name} has nothing to replay");

    // A running member appends entries of its own, so the digest is computed offline. The log is
    // complete, so it must also give that digest without the state.
    let only_log = tempfile::tempdir().unwrap();
    copy_data(&data.join("log"), &only_log.path().join("log"));
    fs::create_dir(only_log.path().join("state")).unwrap();
    for directory in [&data, only_log.path()] {
        let replayed = &run_for_json(&["digest"], directory)["members"][0];
        assert_eq!([&replayed["zxid"], &replayed["digest"]], [&report["zxid"], &report["digest"]], "{name}");
    }

    ensemble.start_all();
    let resume = ConnectRequest {
        session: report["session"].as_i64().unwrap(),
        password: serde_json::from_value(report["password"].clone()).unwrap(),
        ..ConnectRequest::new(30_000)
    };
    let (mut client, response) = Connection::connect(ensemble.address(1), &resume);
    assert_eq!(response.session, resume.session, "{name} has lost a session");
    assert_eq!(json!(list_tree(&mut client)), report["tree"], "{name}");
    assert_eq!(client.call(&Op::create("/goes-on", b"", PERSISTENT)).err, 0, "{name}");
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fixtures").join(name)
}

/// Prepares a member with a copy of a fixture. ZooKeeper cannot read it, so this is always Corral.
fn prepare(fixture: &Path) -> Ensemble {
    let ensemble = Ensemble::prepare(&EnsembleOptions::corral(1).with_admin().on_disk());
    copy_data(fixture, &ensemble.data_dir(1));
    ensemble
}

/// Runs a command on a directory of a stopped member.
fn run_for_json(command: &[&str], directory: &Path) -> Value {
    let output = run_corral(&[command, &["--json", directory.to_str().unwrap()]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", output_text(&output)))
}
