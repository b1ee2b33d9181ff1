//! Tests loading a real server's files with bits flipped, with truncation, and with files missing.
//!
//! ZooKeeper 3.9.5 wrote the files in four runs. Each run began with a snapshot and a new log.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs;
use std::path::{Path, PathBuf};

use proto::Zxid;
use zookeeper_data::directory::{self, DIRECTORY, ServerData};
use zookeeper_data::{Verification, log, snapshot};

const SNAPSHOTS: [&str; 4] = ["snapshot.0", "snapshot.11", "snapshot.13.gz", "snapshot.15.snappy"];
const LOGS: [&str; 4] = ["log.1", "log.12", "log.14", "log.16"];
const COMPLETE: Verification = Verification::EqualAt(Zxid::new(0x17));

fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz/seeds/zookeeper_files").join(name)
}

/// Loads a directory with these files. In `damaged`, byte 100 is changed.
fn load(snapshots: &[&str], logs: &[&str], damaged: &str) -> Result<ServerData, String> {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join(DIRECTORY)).unwrap();
    for name in snapshots.iter().chain(logs) {
        let mut bytes = fs::read(sample(name)).unwrap();
        bytes[100] ^= u8::from(*name == damaged);
        fs::write(dir.path().join(DIRECTORY).join(name), bytes).unwrap();
    }

    directory::load(dir.path(), dir.path(), |_, file| file).map_err(|error| format!("{error:#}"))
}

fn with_each_bit_flipped(file: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    // Every seventh bit still reaches each byte.
    let step = if std::env::var_os("CORRAL_FULL_SIZE").is_some() { 1 } else { 7 };
    (0..8 * file.len()).step_by(step).map(|bit| {
        let mut changed = file.to_vec();
        changed[bit / 8] ^= 1 << (bit % 8);
        changed
    })
}

#[test]
fn every_snapshot_and_none_lead_to_the_same_tree() {
    for count in 0..=SNAPSHOTS.len() {
        let data = load(&SNAPSHOTS[..count], &LOGS, "").unwrap();
        assert_eq!((data.mirror.verification(), data.notes), (COMPLETE, Vec::new()));
    }
}

#[test]
fn damaged_snapshot_gives_way_to_an_older_one() {
    let data = load(&SNAPSHOTS, &LOGS, "snapshot.15.snappy").unwrap();
    assert_eq!(data.mirror.verification(), COMPLETE);
    assert!(data.notes[0].contains("snapshot.15.snappy is unusable: byte "), "{:?}", data.notes);
}

#[test]
fn missing_data_is_refused_with_its_place() {
    for (loaded, expected) in [
        (
            load(&SNAPSHOTS[..1], &["log.1", "log.14"], ""),
            "log.14: byte 16: the transactions between 0x11 and 0x14",
        ),
        (load(&SNAPSHOTS, &LOGS, "log.16"), "log.16: byte 77: the checksum"),
        (load(&[], &LOGS[1..], ""), "no usable snapshot"),
        (load(&SNAPSHOTS[1..2], &LOGS, "snapshot.11"), "snapshot.11 is unusable"),
        (load(&SNAPSHOTS[..3], &LOGS[..1], "snapshot.13.gz"), "end at 0x11, but a snapshot reaches 0x13"),
    ] {
        let error = loaded.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(load(&SNAPSHOTS, &[], "").unwrap().lacks_log);
}

#[test]
fn partial_copy_of_the_newest_log_is_told_from_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join(DIRECTORY);
    fs::create_dir(&directory).unwrap();
    fs::copy(sample(SNAPSHOTS[3]), directory.join(SNAPSHOTS[3])).unwrap();
    let log = fs::read(sample("log.16")).unwrap();
    let is_truncated = |end, zeros| {
        fs::write(directory.join("log.16"), [&log[..end], &vec![0; zeros]].concat()).unwrap();
        directory::load(dir.path(), dir.path(), |_, file| file).unwrap().truncated_log.is_some()
    };

    // The header has 16 bytes, and the second record begins at byte 77.
    let record_end = 77 + 13 + u32::from_be_bytes(log[85..89].try_into().unwrap()) as usize;
    for end in 0..=record_end {
        // ZooKeeper itself truncates a log between two records, when a new leader lacks the rest.
        let is_partial = ![16, 77, record_end].contains(&end);
        assert_eq!([is_truncated(end, 0), is_truncated(end, 4_096)], [is_partial, false], "{end}");
    }
}

#[test]
fn log_that_is_missing_before_a_new_epoch_is_noticed() {
    // The header and the first record of a log: checksum, length, transaction and end mark.
    let mut log = fs::read(sample("log.16")).unwrap();
    let end = 28 + u32::from_be_bytes(log[24..28].try_into().unwrap()) as usize;
    log.truncate(end + 1);
    // The zxid follows the session and the client's xid.
    log[40..48].copy_from_slice(&0x1_0000_0001_u64.to_be_bytes());
    let checksum = u64::from(adler2::adler32_slice(&log[28..end]));
    log[16..24].copy_from_slice(&checksum.to_be_bytes());

    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join(DIRECTORY);
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("log.100000001"), log).unwrap();
    fs::write(directory.join("snapshot.13"), "damaged").unwrap();
    let add_and_load = |name| {
        fs::copy(sample(name), directory.join(name)).unwrap();
        directory::load(dir.path(), dir.path(), |_, file| file).map_err(|error| format!("{error:#}"))
    };

    let error = add_and_load("snapshot.11").unwrap_err();
    assert!(error.contains("lack 0x13, which a snapshot has reached"), "{error}");
    assert_eq!(add_and_load("log.12").unwrap().mirror.last_zxid(), Zxid::new(0x1_0000_0001));
}

#[test]
fn damaged_snapshot_never_gives_another_state() {
    let records = |file: &[u8]| {
        snapshot::read(file, Zxid::ZERO).ok().map(|(mut mirror, _)| mirror.take_changes(usize::MAX))
    };

    for file in SNAPSHOTS.map(|name| fs::read(sample(name)).unwrap()) {
        let expected = records(&file).unwrap();
        for damaged in with_each_bit_flipped(&file).chain((0..file.len()).map(|end| file[..end].to_vec())) {
            assert!(records(&damaged).is_none_or(|found| found == expected));
        }
    }
}

#[test]
fn log_may_be_cut_but_not_changed() {
    let count = |file: &[u8]| {
        let mut count = 0;
        log::read(file, |_| {
            count += 1;
            Ok(())
        })
        .map(|_| count)
    };

    let file = fs::read(sample("log.1")).unwrap();
    let counts: Vec<_> = (0..file.len()).map(|end| count(&file[..end]).unwrap()).collect();
    assert!(counts.is_sorted() && counts.last() == Some(&17));

    for damaged in with_each_bit_flipped(&file) {
        assert!(count(&damaged).ok().is_none_or(|count| count == 17));
    }
}
