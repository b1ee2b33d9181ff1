//! Tests the tools for stopped members: recovery of damaged disks, and new ensembles from one
//! survivor.
#![allow(clippy::unwrap_used, reason = "it has only tests")]

mod harness;

use std::fs;
use std::path::Path;

use consensus::{LogRetention, offline};
use harness::{Ensemble, TIMEOUT};
use machine::ChangeKind;
use proto::{ClusterId, MemberId, Zxid};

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

async fn ensemble_with_znodes(znodes: usize) -> (Ensemble, harness::Client) {
    let mut ensemble = Ensemble::new(3);
    ensemble.start_all().await;
    let leader = ensemble.leader().await;
    let mut client = ensemble.client(leader).await;
    for number in 0..znodes {
        ensemble.create(&mut client, &format!("/filled-{number}")).await;
    }
    ensemble.wait_until_equal().await;
    (ensemble, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_damaged_log_is_recovered_from_the_others() {
    let (mut ensemble, _) = ensemble_with_znodes(50).await;
    let before = ensemble.wait_until_equal().await;
    let damaged = ensemble.follower().await;
    ensemble.stop(damaged).await;
    let error = offline::recover(&ensemble.config(damaged), false).unwrap_err().to_string();
    assert!(error.starts_with("nothing is wrong with"), "{error}");

    flip_bit(&ensemble.directory(damaged).join("log"), b"/filled-20");
    let error = ensemble.try_start(damaged).await.unwrap_err().to_string();
    assert!(error.contains("run `corral recover` with this member's configuration"), "{error}");
    let recovered = offline::recover(&ensemble.config(damaged), false).unwrap();
    assert_eq!(recovered.damage.len(), 1, "{recovered:?}");
    assert_eq!(recovered.old_dirs.len(), 2);
    assert!(recovered.old_dirs.iter().all(|folder| folder.is_dir()));
    let cluster_id = ensemble.members.values().next().unwrap().consensus.status().borrow().cluster_id;
    assert!(cluster_id.is_some());

    ensemble.start(damaged).await;
    assert_eq!(ensemble.wait_until_equal().await, before);
    // The recovered member votes again, and has kept the cluster id.
    ensemble.stop_all().await;
    ensemble.start_all().await;
    assert_eq!(ensemble.wait_until_equal().await, before);
    assert_eq!(ensemble.members[&damaged].consensus.status().borrow().cluster_id, cluster_id);
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_without_a_current_file_is_recovered_from_the_others() {
    let (mut ensemble, _) = ensemble_with_znodes(3).await;
    for file in ["log/CURRENT", "state/CURRENT"] {
        let (before, damaged) = (ensemble.wait_until_equal().await, ensemble.follower().await);
        ensemble.stop(damaged).await;
        fs::remove_file(ensemble.directory(damaged).join(file)).unwrap();
        let error = ensemble.try_start(damaged).await.unwrap_err().to_string();
        assert!(error.contains("run `corral recover`"), "{file}: {error}");
        offline::recover(&ensemble.config(damaged), false).unwrap();
        ensemble.start(damaged).await;
        assert_eq!(ensemble.wait_until_equal().await, before, "{file}");
    }
    ensemble.stop_all().await;
}

/// Appends a frame with a correct checksum and a change of an unknown kind to the log in `dir`.
fn append_unknown_change(dir: &Path) {
    let files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    let newest = files.filter(|path| path.to_string_lossy().contains("/journal-")).max().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
    let salt = u32::from_le_bytes(bytes[8..12].try_into().unwrap());
    let (mut at, mut last) = (16, 0);
    while number(at) > 0 {
        last = number(at);
        at = (at + 24 + usize::try_from(number(at + 8)).unwrap()).next_multiple_of(8);
    }
    let checksum = |before, bytes: &[u8]| {
        let mut crc = crc32fast::Hasher::new_with_initial(before);
        crc.update(bytes);
        crc.finalize()
    };
    let (header, change) = ([last + 1, 1].map(u64::to_le_bytes).concat(), [99]);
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
    let (mut ensemble, _) = ensemble_with_znodes(5).await;
    let member = ensemble.follower().await;
    ensemble.stop(member).await;
    let log = ensemble.directory(member).join("log");
    let newer_builds: [fn(&Path); 2] =
        [|log| fs::write(log.join("CURRENT"), "journal-3\n").unwrap(), append_unknown_change];
    for write_as_newer_build in newer_builds {
        fs::write(log.join("CURRENT"), "journal\n").unwrap();
        write_as_newer_build(&log);
        let error = ensemble.try_start(member).await.unwrap_err().to_string();
        assert!(error.ends_with("written by a newer build. Start that build"), "{error}");
        let error = offline::recover(&ensemble.config(member), false).unwrap_err().to_string();
        assert!(error.ends_with("This is not damage: nothing was changed"), "{error}");
        assert_eq!(fs::read_dir(ensemble.directory(member)).unwrap().count(), 2);
    }
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_recovered_from_lost_disks_do_not_form_a_new_ensemble() {
    let (mut ensemble, _) = ensemble_with_znodes(5).await;
    let before = ensemble.wait_until_equal().await;
    ensemble.stop_all().await;
    let lost = [1, 2].map(|member| ensemble.directory(member));
    let kept = lost.clone().map(|dir| dir.with_extension("kept"));
    for (member, (lost, kept)) in (1..).zip(lost.iter().zip(&kept)) {
        fs::rename(lost, kept).unwrap();
        offline::recover(&ensemble.config(member), false).unwrap();
        ensemble.start(member).await;
    }
    let mut status = ensemble.members[&1].consensus.status();
    let elected = status.wait_for(|status| status.leader.is_some());
    assert!(
        tokio::time::timeout(std::time::Duration::from_secs(3), elected).await.is_err(),
        "two members without data elected a leader"
    );
    ensemble.stop_all().await;
    for (lost, kept) in lost.iter().zip(&kept) {
        fs::remove_dir_all(lost).unwrap();
        fs::rename(kept, lost).unwrap();
    }
    ensemble.start_all().await;
    assert_eq!(ensemble.wait_until_equal().await, before);
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sole_survivor_continues_with_all_acknowledged_writes() {
    let (mut ensemble, _) = ensemble_with_znodes(50).await;
    let (zxid, _) = ensemble.wait_until_equal().await;
    let old = ensemble.members[&1].consensus.status().borrow().cluster_id;
    ensemble.stop_all().await;
    ensemble.lose_disk(1);
    ensemble.lose_disk(2);

    let config = ensemble.config(3);
    let survivor = offline::inspect_survivor(&config).unwrap();
    assert_eq!((survivor.member, survivor.cluster, survivor.zxid), (MemberId::new(3), old, zxid));
    assert_eq!(survivor.voters.len(), 3);
    assert_eq!(survivor.sessions, 1);
    let cluster_id = ClusterId::new(0xf0).unwrap();
    let forced = offline::force_new_ensemble(&config, cluster_id).unwrap();
    assert_eq!(forced.zxid, Zxid::new(1 << 32));
    assert_eq!(forced.old_dirs.len(), 2);

    ensemble.start(3).await;
    let mut status = ensemble.members[&3].consensus.status();
    let serves = status.wait_for(|status| status.recovered && status.leader.is_some());
    tokio::time::timeout(TIMEOUT, serves).await.unwrap().unwrap();
    assert_eq!(status.borrow().cluster_id, Some(cluster_id));
    assert_eq!(status.borrow().members.keys().copied().collect::<Vec<_>>(), [MemberId::new(3)]);
    // Every state has four znodes from the beginning.
    assert_eq!(ensemble.znodes(3), 54);
    let mut client = ensemble.client(3).await;
    ensemble.create(&mut client, "/goes-on").await;
    assert!(ensemble.digest(3).0 > forced.zxid);
    ensemble.stop_all().await;
    ensemble.start(3).await;
    let mut status = ensemble.members[&3].consensus.status();
    let serves = status.wait_for(|status| status.recovered && status.leader.is_some());
    tokio::time::timeout(TIMEOUT, serves).await.unwrap().unwrap();
    assert_eq!(ensemble.znodes(3), 55);
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_tools_describe_log_and_state() {
    let (mut ensemble, client) = ensemble_with_znodes(3).await;
    let (zxid, digest) = ensemble.wait_until_equal().await;
    let cluster_id = ensemble.members[&1].consensus.status().borrow().cluster_id;
    ensemble.stop_all().await;
    let mut commands = Vec::new();
    let dir = ensemble.directory(1);
    let log = offline::inspect_log(&dir.join("log"), |entry| commands.extend(entry.commands)).unwrap();
    assert_eq!(
        (log.member, log.cluster, log.purged, log.is_recovering),
        (Some(MemberId::new(1)), cluster_id, None, false)
    );
    assert!(
        commands.iter().any(|command| command.starts_with("members: 1 voter at 127.0.0.1:")),
        "{commands:?}"
    );
    assert!(commands.contains(&format!("set the cluster id {}", cluster_id.unwrap())), "{commands:?}");
    let created = format!("session {}, write 1.3: Create", client.session);
    assert!(
        commands.iter().any(|command| command.starts_with(&created) && command.contains("/filled-2")),
        "{commands:?}"
    );
    // The replay assigns a zxid to each change.
    let mut creations = Vec::new();
    let mut last = Zxid::ZERO;
    let end = offline::replay_log(&dir.join("log"), |_, _, applied| {
        last = applied.zxid;
        let paths = applied.changes.iter().filter(|change| change.kind == ChangeKind::Created);
        creations.extend(paths.map(|change| (applied.zxid, change.path.to_string())));
    });
    assert_eq!((last, end.unwrap()), (zxid, log.committed));
    let expected = (0..3).map(|number| (Zxid::new(zxid.get() - 2 + number), format!("/filled-{number}")));
    assert_eq!(creations[creations.len() - 3..], expected.collect::<Vec<_>>());
    let state = offline::inspect_state(&dir.join("state")).unwrap();
    assert_eq!((state.zxid, state.digest, state.cluster), (zxid, digest, cluster_id));
    // The last leader may have appended the blank entry of another term, which not all members have
    // applied. So `applied` can be less than the end of the log.
    assert_eq!(state.stats.sessions, 1);
    assert!(state.applied.is_some() && state.applied <= log.last);
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_rejects_a_compacted_log() {
    let mut ensemble = Ensemble::new(1);
    ensemble.retention = LogRetention { snapshot_every: 20, keep: 5, bytes_max: u64::MAX };
    ensemble.start_all().await;
    let mut client = ensemble.client(1).await;
    for number in 0..60 {
        ensemble.create(&mut client, &format!("/filled-{number}")).await;
    }
    let log = ensemble.directory(1).join("log");
    let is_compacted = || offline::inspect_log(&log, |_| {}).is_ok_and(|log| log.purged.is_some());
    let waited = tokio::time::timeout(TIMEOUT, async {
        while !is_compacted() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    });
    waited.await.unwrap();
    ensemble.stop_all().await;
    let error = offline::replay_log(&log, |_, _, _| {}).unwrap_err().to_string();
    assert!(error.contains("so the zxids cannot be computed"), "{error}");
}
