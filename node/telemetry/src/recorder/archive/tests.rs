//! Tests what the archive keeps under floods, and what it reads from damaged files.
use std::fs;
use std::path::Path;

use proto::limits::ARCHIVE_AGE;
use proto::{MemberId, SessionId, ZnodePath, Zxid};

use super::file::ArchiveFile;
use super::*;
use crate::recorder::author::Author;
use crate::recorder::moment::Moment;
use crate::recorder::series::{MemberEvent, MemberEventKind};

const SHARE: usize = 32 << 10;

fn delete_at(archive: &Archive, time: Millis, path: &str, address: &str) {
    let author = Author::Client {
        session: SessionId::from_wire(1),
        address: address.to_owned(),
        users: String::new(),
    };
    let at = Moment { zxid: Zxid::new(1), time };
    archive.inbox().add_change(at, &ZnodePath::parse(path).unwrap(), true, &Arc::new(author));
}

fn delete(archive: &Archive, path: &str) {
    delete_at(archive, runtime::wall(), path, "10.0.0.1");
}

/// The paths of all changes, oldest first.
fn paths(archive: &Archive) -> Vec<String> {
    let path = |record: &Record| {
        if let Record::Change(change) = record { Some(change.path.to_string()) } else { None }
    };
    archive.search(usize::MAX, path).into_iter().rev().collect()
}

fn file_in(directory: &Path) -> ArchiveFile {
    ArchiveFile::of(directory, MemberId::new(1))
}

fn read(directory: &Path) -> (Archive, ArchiveFile) {
    let archive = Archive::new(SHARE);
    let mut file = file_in(directory);
    file.read_once(&archive).unwrap();
    (archive, file)
}

#[test]
fn no_flood_displaces_rare_records_or_exceeds_the_space() {
    let mut random = fastrand::Rng::with_seed(59);
    let mut word = || String::from_iter((0..8).map(|_| random.lowercase()));
    let floods: [&mut dyn FnMut(u64) -> String; 6] = [
        &mut |_| "/app/busy".to_owned(),
        &mut |_| "/app/tenant-8".to_owned(),
        &mut |number| format!("/app/task-{number:010}"),
        &mut |number| {
            format!("/app/_c_{:016x}-lock-{number:010}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
        },
        &mut |number| format!("/app/tenant-{number}/locks/lock-0000000001"),
        &mut |_| format!("/cache/{}/{}", word(), word()),
    ];

    for (case, flood) in floods.into_iter().enumerate() {
        let archive = Archive::new(SHARE);
        let election = MemberEventKind::Leader { leader: MemberId::new(1), term: 2 };
        archive.inbox().add_member_event(MemberEvent { time: runtime::wall(), kind: election });
        delete(&archive, "/app/config");
        // An operator deletes what the application also deletes all day.
        delete_at(&archive, runtime::wall(), "/app/task-0000000007", "10.0.0.9");

        for number in 100..40_000 {
            delete(&archive, &flood(number));
            if number == 30_100 {
                delete(&archive, "/app/tenant-7");
            }
            // First a steady rate, and then bursts that overflow the inbox.
            if number % if number < 30_000 { 100 } else { 2_000 } == 0 {
                archive.settle(Vec::new(), runtime::wall());
                assert!(archive.kept.lock().bytes <= archive.bytes_max);
            }
        }

        let kept = paths(&archive);
        for rare in ["/app/config", "/app/task-0000000007", "/app/tenant-7"] {
            assert!(kept.iter().any(|path| path == rare), "flood {case} has displaced {rare}");
        }
        assert_eq!(archive.search(9, |record| matches!(record, Record::Member(_)).then_some(())).len(), 1);
        assert!(archive.kept.lock().thinnings > 0, "flood {case} has not filled the archive");
    }
}

#[test]
fn frequent_changes_cost_few_records() {
    let archive = Archive::new(SHARE);
    let mut counts = (0..40).map(|second| {
        (0..100).for_each(|number| delete(&archive, &format!("/queue/item-{second}{number}")));
        let before = archive.kept.lock().entries.len();
        paths(&archive).len().saturating_sub(before)
    });

    assert_eq!(
        (counts.next(), counts.last()),
        (Some(100), Some(proto::limits::ARCHIVE_FREQUENT_RECORDS_MAX))
    );
}

#[test]
fn top_of_a_large_subtree_stays_and_a_week_makes_room() {
    let archive = Archive::new(SHARE);
    delete_at(&archive, runtime::wall() - ARCHIVE_AGE.as_millis() as Millis - 1_000, "/old", "10.0.0.1");
    assert_eq!(paths(&archive), ["/old"]);

    for tenant in 0..100 {
        (0..100).for_each(|number| delete(&archive, &format!("/app/tenants/t{tenant}/{number}")));
        delete(&archive, &format!("/app/tenants/t{tenant}"));
        archive.settle(Vec::new(), runtime::wall());
    }
    (0..10_000).for_each(|number| delete(&archive, &format!("/app/tenants/u{number}")));
    delete(&archive, "/app/tenants");

    let kept = paths(&archive);
    assert!(kept.last().unwrap() == "/app/tenants" && kept.iter().all(|path| path != "/old"));
}

#[test]
fn file_follows_the_archive_through_restarts_and_thinnings() {
    let directory = tempfile::tempdir().unwrap();
    let mut expected = Vec::new();
    for run in 0..5 {
        let (archive, mut file) = read(directory.path());
        assert_eq!(paths(&archive), expected);

        for second in 0..8 {
            (0..100)
                .for_each(|number| delete(&archive, &format!("/{}/{second}-{number}", "r".repeat(run + 1))));
            expected = paths(&archive);
            file.update(&archive).unwrap();
            assert!(fs::metadata(file.path()).unwrap().len() <= archive.bytes_max as u64);
        }
    }
}

#[test]
fn smaller_archive_keeps_the_rare_records_of_a_larger_file() {
    let directory = tempfile::tempdir().unwrap();
    let large = Archive::new(100 * SHARE);
    delete(&large, "/config");
    (0..10_000).for_each(|number| delete(&large, &format!("/queue/{number}")));
    assert_eq!(paths(&large).len(), 10_001);
    file_in(directory.path()).update(&large).unwrap();

    let (small, mut file) = read(directory.path());
    assert_eq!(paths(&small)[0], "/config");
    file.update(&small).unwrap();
    assert!(fs::metadata(file.path()).unwrap().len() <= small.bytes_max as u64);
}

#[test]
fn damage_costs_only_its_lines_and_invents_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut random = fastrand::Rng::with_seed(59);
    let (archive, mut file) = read(directory.path());

    (0..20).for_each(|number| delete(&archive, &format!("/{number}")));
    let all = paths(&archive);
    file.update(&archive).unwrap();
    let intact = fs::read(file.path()).unwrap();

    for round in 0..300 {
        let mut bytes = intact.clone();
        let at = random.usize(..intact.len());
        let lines_before = bytes[..at].iter().filter(|byte| **byte == b'\n').count();
        match round % 3 {
            0 => bytes[at] ^= 1 << random.u8(..8),
            1 => drop(bytes.splice(at..at, std::iter::repeat_with(|| random.u8(..)).take(500))),
            _ => bytes.truncate(at),
        }
        fs::write(file.path(), bytes).unwrap();

        let (archive, mut file) = read(directory.path());
        let found = paths(&archive);
        let expected = if round % 3 == 2 { lines_before } else { all.len() - 2 };
        assert!(found.len() >= expected && found.iter().all(|path| all.contains(path)), "{found:?}");

        // A new record must not be appended to a torn line.
        delete(&archive, "/new");
        let found = paths(&archive);
        file.update(&archive).unwrap();
        assert_eq!(paths(&read(directory.path()).0), found);
    }
}

#[test]
fn file_that_could_not_be_read_or_written_is_completed_later() {
    let directory = tempfile::tempdir().unwrap();
    let archive = Archive::new(SHARE);
    let mut file = file_in(directory.path());

    fs::create_dir(file.path()).unwrap();
    delete(&archive, "/a");
    assert!(file.update(&archive).is_err() && paths(&archive) == ["/a"]);

    fs::remove_dir(file.path()).unwrap();
    file.update(&archive).unwrap();

    fs::remove_file(file.path()).unwrap();
    delete(&archive, "/b");
    assert!(paths(&archive).len() == 2 && file.update(&archive).is_err());
    file.update(&archive).unwrap();
    assert_eq!(paths(&read(directory.path()).0), ["/a", "/b"]);
}

#[test]
fn file_of_the_first_format_opens_whole() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/fixtures/archive-format-1");
    let (archive, file) = read(&directory);
    let kinds = archive.search(usize::MAX, |record| {
        Some(match record {
            Record::Change(change) => {
                if change.is_deletion {
                    "deletion"
                } else {
                    "ACL"
                }
            }
            Record::Expiry(expiry) => {
                if expiry.session_report.connections.is_empty() {
                    "return"
                } else {
                    "expiry"
                }
            }
            Record::StaleClient(_) => "stale client",
            Record::Member(_) => "member",
        })
    });

    assert_eq!(kinds.len(), fs::read_to_string(file.path()).unwrap().lines().count());
    assert_eq!(std::collections::BTreeSet::from_iter(kinds).len(), 6);
}
