//! Tests how one member opens and closes its files, and the offline tools that work on them.
//!
//! Ensembles are tested in `consensus/src/simulation`, and with real processes in `tests/suite`.
#![allow(clippy::unwrap_used, reason = "it has only tests")]

mod host;

use std::fs;
use std::path::Path;
use std::time::Duration;

use host::{Host, wait_until};
use machine::{Action, ChangeKind, Machine};
use proto::{ClusterId, MemberId, Zxid};
use runtime::LogRetention;
use storage::offline;
use tokio::time::timeout;

/// Creates the files of a stopped member with this many znodes. Its cluster id is 1.
async fn host_with_znodes(znodes: u64) -> Host {
    let host = Host::new();
    let mut member = host.start_leader().await;
    member.create_znodes("filled", znodes).await;
    member.stop().await;
    host
}

/// Flips one bit in the first file in `dir` that contains `needle`.
fn flip_bit(dir: &Path, needle: &[u8]) {
    for file in fs::read_dir(dir).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
            bytes[at] ^= 1;
            fs::write(&path, bytes).unwrap();
            return;
        }
    }
    panic!("no file in {} contains the bytes", dir.display());
}

#[tokio::test(flavor = "multi_thread")]
async fn single_member_keeps_acknowledged_writes_after_restart() {
    let host = Host::new();
    let mut member = host.start_leader().await;
    member.create_znodes("before", 50).await;
    let before = member.consensus.read(Machine::digest);
    member.stop().await;

    let mut member = host.start_leader().await;
    assert_eq!(member.consensus.read(Machine::digest), before);
    member.create_znodes("after", 1).await;
    member.stop().await;
}

/// A member that still holds a reference to its log when it closes it would wait five seconds. The
/// harness checks for that after each stop and each failed start.
#[tokio::test(flavor = "multi_thread")]
async fn member_without_a_leader_releases_its_files_at_once() {
    let mut host = Host::new();
    let taken = host.add_silent_voter();
    host.config.listen = Some("127.0.0.1:0".to_owned());
    host.start().await.unwrap().stop().await;

    // The same holds for a member that cannot start because its address is in use.
    host.config.listen = Some(taken.local_addr().unwrap().to_string());
    host.start_error().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_and_state_of_different_ensembles_are_rejected() {
    // With the pause, a member is stopped after it has applied its cluster id and before it has
    // passed that entry to the state on disk.
    for pause in [Duration::ZERO, Duration::from_millis(500)] {
        let mut hosts = [Host::new(), Host::new()];
        hosts[1].config.boot = 0xb0b;
        for host in &mut hosts {
            host.pause = pause;
            let member = host.start().await.unwrap();
            wait_until("the member has a cluster id", || member.consensus.read(Machine::cluster).is_some())
                .await;
            member.stop().await;
        }

        let [ours, theirs] = hosts;
        fs::remove_dir_all(ours.path("state")).unwrap();
        fs::rename(theirs.path("state"), ours.path("state")).unwrap();

        let error = ours.start_error().await;
        let expected =
            "the log belongs to ensemble 0000000000000001, but the state to ensemble 0000000000000b0b: ";
        assert!(error.starts_with(expected), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_files_are_replaced_by_an_empty_log_of_the_same_ensemble() {
    let damages: [fn(&Host); 3] = [
        |host| flip_bit(&host.path("log"), b"/filled-20"),
        |host| fs::write(host.path("log/CURRENT"), [0; 8]).unwrap(),
        |host| fs::write(host.path("state/CURRENT"), [0; 8]).unwrap(),
    ];
    for damage in damages {
        let mut host = host_with_znodes(50).await;
        let _voter = host.add_silent_voter();
        let error = offline::recover(&host.config, false).unwrap_err().to_string();
        assert!(error.starts_with("nothing is wrong with"), "{error}");

        damage(&host);
        let error = host.start_error().await;
        assert!(error.contains("run `corral recover`"), "{error}");

        let recovered = offline::recover(&host.config, false).unwrap();
        assert_eq!((recovered.damage.len(), recovered.old_dirs.len()), (1, 2), "{recovered:?}");
        assert!(recovered.old_dirs.iter().all(|dir| dir.is_dir()));
        let log = offline::inspect_log(&host.path("log"), |_| {}).unwrap();
        assert_eq!((log.cluster, log.last, log.is_recovering), (ClusterId::new(1), None, true));
        host.start().await.unwrap().stop().await;
    }
}

/// Appends a frame with a correct checksum and a change of an unknown kind to the log in `dir`.
fn append_unknown_change(dir: &Path) {
    let files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    let newest = files.filter(|path| path.to_string_lossy().contains("/journal-")).max().unwrap();
    let mut bytes = fs::read(&newest).unwrap();

    // Find the end of the last frame, and its number. The file's header has 16 bytes, with the salt
    // of the checksums at offset 8. A frame has a number, a length and two checksums (24 bytes),
    // followed by its changes, and is padded to a multiple of 8 bytes.
    let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
    let salt = u32::from_le_bytes(bytes[8..12].try_into().unwrap());
    let mut at = 16;
    let mut last = 0;
    while number(at) > 0 {
        last = number(at);
        at = (at + 24 + usize::try_from(number(at + 8)).unwrap()).next_multiple_of(8);
    }

    let checksum = |before, bytes: &[u8]| {
        let mut crc = crc32fast::Hasher::new_with_initial(before);
        crc.update(bytes);
        crc.finalize()
    };
    let header = [last + 1, 1].map(u64::to_le_bytes).concat();
    let change = [99];
    let header_checksum = checksum(salt, &header);
    let frame = [
        &*header,
        &header_checksum.to_le_bytes(),
        &checksum(header_checksum, &change).to_le_bytes(),
        &change,
    ]
    .concat();

    bytes[at..at + frame.len()].copy_from_slice(&frame);
    fs::write(newest, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_newer_build_is_left_alone() {
    let mut host = host_with_znodes(5).await;
    let _voter = host.add_silent_voter();
    let log = host.path("log");

    let newer_builds: [fn(&Path); 2] =
        [|log| fs::write(log.join("CURRENT"), "journal-3\n").unwrap(), append_unknown_change];
    for write_as_newer_build in newer_builds {
        fs::write(log.join("CURRENT"), "journal\n").unwrap();
        write_as_newer_build(&log);

        let error = host.start_error().await;
        assert!(error.ends_with("written by a newer build. Start that build"), "{error}");
        let error = offline::recover(&host.config, false).unwrap_err().to_string();
        assert!(error.ends_with("This is not damage: nothing was changed"), "{error}");
        assert_eq!(fs::read_dir(&host.config.data_dir).unwrap().count(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_recovered_from_a_lost_disk_does_not_form_a_new_ensemble() {
    let mut host = Host::new();
    let _voter = host.add_silent_voter();
    offline::recover(&host.config, false).unwrap();

    // As the only voter, a member that has never had data would lead at once.
    host.config.servers.0.pop_last();
    let member = host.start().await.unwrap();
    let mut status = member.consensus.status();

    let is_elected =
        timeout(Duration::from_secs(2), status.wait_for(|status| status.leader.is_some())).await.is_ok();
    member.stop().await;
    assert!(!is_elected, "a member without its data has elected itself");
}

#[tokio::test(flavor = "multi_thread")]
async fn sole_survivor_continues_with_all_acknowledged_writes() {
    let host = host_with_znodes(50).await;
    let zxid = offline::inspect_state(&host.path("state")).unwrap().zxid;
    let survivor = offline::inspect_survivor(&host.config).unwrap();
    assert_eq!((survivor.cluster, survivor.zxid, survivor.sessions), (ClusterId::new(1), zxid, 1));
    assert_eq!(survivor.voters, [survivor.member]);

    let cluster_id = ClusterId::new(0xf0).unwrap();
    let forced = offline::force_new_ensemble(&host.config, cluster_id).unwrap();
    assert_eq!(forced.old_dirs.len(), 2);

    // Every state has four znodes from the beginning.
    for znodes in [54, 55] {
        let mut member = host.start_leader().await;
        assert_eq!(member.consensus.status().borrow().cluster_id, Some(cluster_id));
        assert_eq!(member.consensus.read(Machine::stats).znodes, znodes);
        member.create_znodes(&format!("after-{znodes}"), 1).await;
        assert!(member.consensus.read(Machine::last_zxid) > forced.survivor.zxid);
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_tools_describe_log_and_state() {
    let host = Host::new();
    let mut member = host.start_leader().await;
    let session = member.create_znodes("filled", 3).await;
    let (zxid, digest, cluster_id) =
        member.consensus.read(|machine| (machine.last_zxid(), machine.digest(), machine.cluster()));
    member.stop().await;

    let mut members = Vec::new();
    let mut actions = Vec::new();
    let log = offline::inspect_log(&host.path("log"), |entry| match entry.content {
        offline::EntryContent::Blank => {}
        offline::EntryContent::Members(text) => members.push(text),
        offline::EntryContent::Commands(commands) => {
            actions.extend(commands.into_iter().map(|command| command.action));
        }
    })
    .unwrap();
    assert_eq!(
        (log.member, log.cluster, log.purged, log.is_recovering),
        (Some(MemberId::new(1)), cluster_id, None, false)
    );
    assert!(members[0].starts_with("1 voter"), "{members:?}");
    assert!(actions.contains(&Action::SetClusterId { cluster: cluster_id.unwrap() }), "{actions:?}");
    let is_write =
        |action: &&Action| matches!(action, Action::Write { session: writer, .. } if *writer == session);
    assert_eq!(actions.iter().filter(is_write).count(), 3, "{actions:?}");

    // The replay assigns a zxid to each change.
    let mut creations = Vec::new();
    let mut last = Zxid::ZERO;
    let end = offline::replay_log(&host.path("log"), |_, _, applied| {
        last = applied.zxid;
        let paths = applied.changes.iter().filter(|change| change.kind == ChangeKind::Created);
        creations.extend(paths.map(|change| (applied.zxid, change.path.to_string())));
    });
    assert_eq!((last, end.unwrap()), (zxid, log.committed));
    let expected = (0..3).map(|number| (Zxid::new(zxid.get() - 2 + number), format!("/filled-{number}")));
    assert_eq!(creations[creations.len() - 3..], expected.collect::<Vec<_>>());

    let state = offline::inspect_state(&host.path("state")).unwrap();
    assert_eq!((state.zxid, state.digest, state.cluster), (zxid, digest, cluster_id));
    assert_eq!((state.stats.sessions, state.applied), (1, log.last));
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_rejects_a_compacted_log() {
    let mut host = Host::new();
    host.config.retention = LogRetention { snapshot_every: 20, keep: 5, bytes_max: u64::MAX };
    let mut member = host.start_leader().await;
    member.create_znodes("filled", 60).await;

    let log = host.path("log");
    let is_compacted = || offline::inspect_log(&log, |_| {}).is_ok_and(|log| log.purged.is_some());
    wait_until("the log is compacted", is_compacted).await;
    member.stop().await;

    let error = offline::replay_log(&log, |_, _, _| {}).unwrap_err().to_string();
    assert!(error.contains("so the zxids cannot be computed"), "{error}");
}
