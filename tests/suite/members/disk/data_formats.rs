//! Tests that data directories written by older releases still open.
//!
//! Each fixture in `tests/data/fixtures` is the data directory of one member. It must still have
//! the zxid and the digest (the checksum of the state) that it had when it was written. The state
//! and the log have format numbers of their own, which differ from the number in a fixture's name.

use std::fs;
use std::path::{Path, PathBuf};

use harness::codes::DELETED;
use harness::connection::ConnectRequest;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind, output_text, run_corral};
use proto::request::ZnodeCounters;

use super::large_values::large_value;
use super::znode_data;
use crate::ALL_PERMISSIONS;

/// Zxid and digest of a state of format 1, beside a log of format 2.
const DATA_FORMAT_1: (&str, &str) = ("0x14", "59da99eb161de997");
/// Zxid and digest of a state of format 2, beside a log of format 2.
const DATA_FORMAT_3: (&str, &str) = ("0x14", "1ee2317935c93d16");
/// The same, written by the first preview build.
const FIRST_PREVIEW: (&str, &str) = ("0x14", "8decb0676b761acd");
/// Zxid and digest of a state of format 3, at feature level 1.
const DATA_FORMAT_4: (&str, &str) = ("0x14", "a87d3ca8e17449a9");
/// The same format, with a value in a blob file.
const BLOB_FILES: (&str, &str) = ("0x15", "fc3f2497a1841d55");
/// At feature level 3, with raised counters in the log.
const LEVEL_3: (&str, &str) = ("0x16", "08a54dc6e85ca073");
/// At feature level 4. Its history had room for eight changes, so a deletion has left it.
const LEVEL_4: (&str, &str) = ("0x16", "ae2f032acb2c6262");

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fixtures")
}

/// Copies a data directory, except for what is recreated on open: RocksDB's `LOG`, the lock files
/// and the files that only reserve space.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name())).unwrap();
        if path.is_dir() {
            copy(&path, &to.join(&name));
        } else if !["LO", "ballast", "spare-"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            fs::copy(&path, to.join(&name)).unwrap();
        }
    }
}

#[test]
fn data_format_1_opens() {
    check_fixture("data-format-1", DATA_FORMAT_1);
}

#[test]
fn data_format_3_opens() {
    check_fixture("data-format-3", DATA_FORMAT_3);
}

#[test]
fn data_of_the_first_preview_build_opens() {
    check_fixture("first-release", FIRST_PREVIEW);
}

#[test]
fn data_format_4_opens() {
    check_fixture("data-format-4", DATA_FORMAT_4);
}

#[test]
fn data_with_blob_files_opens() {
    if let Some(name) = std::env::var_os("CORRAL_WRITE_FIXTURE") {
        write(&fixtures().join(name));
    }
    check_fixture("blob-files", BLOB_FILES);
}

#[test]
fn data_of_level_3_opens() {
    check_fixture("level-3", LEVEL_3);
}

/// The digest leaves out the deletion logs, so the fixture's session returns for its deletion.
#[test]
fn data_of_level_4_opens_with_its_old_deletion() {
    let ensemble = check_fixture("level-4", LEVEL_4);
    let resume = ConnectRequest {
        last_zxid: 3,
        timeout_ms: 30_000,
        session: 0x0168_b9ca_b1c7_0003,
        password: vec![67, 232, 200, 87, 208, 150, 116, 228, 175, 252, 32, 135, 167, 61, 152, 161],
        read_only: Some(false),
    };
    let (mut client, _) = Connection::connect(ensemble.address(1), &resume);
    let (events, _) = client.call_with_events(&Op::exists("/", false));
    assert!(events.contains(&(DELETED, "/gone".to_owned())), "{events:?}");
}

/// Two clients have watched `/config`, and one of them did not set its watch again.
#[test]
fn records_of_format_1_open() {
    let options = EnsembleOptions { server: ServerKind::Corral, ..EnsembleOptions::members(1) };
    let mut ensemble = Ensemble::prepare(&options.with_admin());
    copy(&fixtures().join("records-format-1"), &ensemble.directory(1).join("data"));
    ensemble.start_all();

    let answer = ensemble.ask(1, &["explain", "event", "/config"]);
    let verdicts = answer["watchers"].as_array().unwrap().iter().map(|row| [&row["user"], &row["verdict"]]);
    let expected = [["claimed digest:once", "watch_used_up"], ["claimed digest:always", "sent"]];
    assert_eq!(Vec::from_iter(verdicts), expected, "{answer:#}");
    assert!(answer["evidence"].to_string().contains("by session"), "{answer:#}");
}

/// Returns the running member. ZooKeeper cannot read the fixtures, so this always runs Corral.
fn check_fixture(fixture: &str, expected: (&str, &str)) -> Ensemble {
    let options = EnsembleOptions { server: ServerKind::Corral, ..EnsembleOptions::members(1) };
    let mut ensemble = Ensemble::prepare(&options.on_disk());
    copy(&fixtures().join(fixture), &ensemble.directory(1).join("data"));
    let (zxid, digest) = digest(&ensemble, 1);
    assert_eq!((&*zxid, &*digest), expected);

    ensemble.start_member(1);
    ensemble.wait_until_serving();
    let (mut client, _) = Connection::open(ensemble.address(1), 5_000);
    for number in 0..10 {
        let read = client.call(&Op::get_data(&format!("/filled-{number}"), false));
        let expected = if number == 3 { b"new".to_vec() } else { znode_data(number) };
        assert_eq!(read.data().0.as_deref(), Some(&*expected));
    }
    assert_eq!(client.call(&Op::create("/goes-on", b"", PERSISTENT)).err, 0);
    ensemble
}

/// Writes a fixture of the current format. Each changed format gets a new fixture, because the
/// older ones must stay readable. Put the printed zxid and digest into a new test above. `make
/// release` also asks for a backup of the same data.
fn write(fixture: &Path) {
    assert!(!fixture.exists(), "{} already exists", fixture.display());
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    let newest = i64::from(machine::FeatureLevel::NEWEST.number());
    ensemble.wait_for_metric(1, "corral_feature_level", newest);

    let (mut client, session) = Connection::open(ensemble.address(1), 30_000);
    client.call(&Watch::Recursive.set_request("/gone"));
    client.call_with_events(&Op::create("/gone", b"x", PERSISTENT));
    client.call_with_events(&Op::delete("/gone"));
    for number in 0..10 {
        client.call(&Op::create(&format!("/filled-{number}"), &znode_data(number), PERSISTENT));
    }
    client.call(&Op::create("/ephemeral", b"", EPHEMERAL));
    client.call(&Op::create("/large", &large_value(0, 10_000), PERSISTENT));
    client.call(&Op::create_container("/container"));
    client.call(&Op::create_ttl("/ttl", b"", 3_600_000));
    client.call(&Op::create_with_acl("/acl", ALL_PERMISSIONS, "digest", "ann:x"));
    let counters = ZnodeCounters { path: "/filled-4".into(), version: 7, aversion: 8, sequence: 9 };
    client.call(&Op::raise_counters(&counters));
    client.call(&Op::get_data("/filled-1", true));
    client.call(&Watch::Recursive.set_request("/filled-2"));
    client.call(&Op::set_data("/filled-3", b"new", -1));

    if let Ok(file) = std::env::var("CORRAL_WRITE_BACKUP") {
        let admin = ensemble.admin_address(1).unwrap().to_string();
        let saved = run_corral(&["backup", "--server", &admin, &file]);
        assert!(saved.status.success(), "{}", output_text(&saved));
    }

    ensemble.stop(1);
    for directory in ["log", "state"] {
        copy(&ensemble.directory(1).join("data").join(directory), &fixture.join(directory));
    }
    eprintln!("{:?} {session:?}", digest(&ensemble, 1));
}

/// Returns zxid and digest of the state of a stopped member.
fn digest(ensemble: &Ensemble, member: usize) -> (String, String) {
    let state = ensemble.directory(member).join("data/state");
    let output = run_corral(&["inspect", "state", "--summary", "--json", state.to_str().unwrap()]);
    let summary: serde_json::Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", output_text(&output)));
    let text = |key: &str| summary[key].as_str().unwrap().to_owned();
    (text("zxid"), text("digest"))
}
