//! Tests the transfer of a snapshot between two states.

use bytes::Bytes;

use super::{Checksum, SnapshotHandle, SnapshotReceiver};
use crate::state::StateStore;
use crate::state::tests::{TestState, close};

async fn state_with_znodes(dir: &std::path::Path, znodes: u32) -> (StateStore, TestState) {
    let (store, machine, progress) = StateStore::open(dir, Default::default(), None).unwrap();
    let mut state = TestState::new(machine, progress);
    let data = Bytes::from(vec![7; 10_000]);
    for number in 0..znodes {
        state.create(&store, &format!("/n{number}"), &data).await;
    }

    store.wait_until_written(state.progress.applied).await.unwrap();
    (store, state)
}

async fn read_chunks(handle: &SnapshotHandle) -> Vec<Bytes> {
    let mut receiver = handle.chunks().await.unwrap();
    let mut chunks = Vec::new();
    while let Some(chunk) = receiver.recv().await {
        chunks.push(chunk.unwrap());
    }
    chunks
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_contains_no_later_changes() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let (store, mut source) = state_with_znodes(dir.path(), 200).await;
    let expected = (source.machine.digest(), source.progress.clone());

    let handle = SnapshotHandle::open(&store).await.unwrap();
    assert_eq!(*handle.meta(), expected.1.meta());

    source.create(&store, "/later", &Bytes::new()).await;
    store.wait_until_written(source.progress.applied).await.unwrap();
    assert_ne!(source.machine.digest(), expected.0);

    let chunks = read_chunks(&handle).await;
    assert!(chunks.len() >= 3, "2 MB travel in {} pieces", chunks.len());

    let (target, _) = state_with_znodes(other.path(), 3).await;
    let install = {
        let target = target.clone();
        let meta = handle.meta().clone();
        move || {
            let mut checksum = Checksum::default();
            let mut receiver = SnapshotReceiver::new(&target, meta).unwrap();
            for chunk in chunks {
                checksum.add(&chunk);
                receiver.push(chunk).unwrap();
            }
            let (bytes, crc) = checksum.get();
            let received = receiver.finish(bytes, crc).unwrap();
            received.take_received_snapshot().unwrap().install().unwrap()
        }
    };
    let (machine, progress) = tokio::task::spawn_blocking(install).await.unwrap();

    assert_eq!((machine.digest(), progress.clone()), expected);
    machine.assert_invariants();

    drop(handle);
    close(store).await;

    // The old state is deleted from disk. The next start loads the new one.
    target.wait_until_written(progress.applied).await.unwrap();
    close(target).await;
    assert!(!other.path().join("state-1").exists());

    let (target, machine, progress) = StateStore::open(other.path(), Default::default(), None).unwrap();
    assert_eq!((machine.digest(), progress), expected);
    close(target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_or_damaged_snapshot_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let (store, _) = state_with_znodes(dir.path(), 200).await;
    let handle = SnapshotHandle::open(&store).await.unwrap();
    let chunks = read_chunks(&handle).await;
    let mut checksum = Checksum::default();
    chunks.iter().for_each(|chunk| checksum.add(chunk));
    let (bytes, crc) = checksum.get();

    let (target, machine, _) = StateStore::open(other.path(), Default::default(), None).unwrap();
    let before = machine.digest();

    let receiving_store = target.clone();
    let meta = handle.meta().clone();
    let refused = tokio::task::spawn_blocking(move || {
        let mut receiver = SnapshotReceiver::new(&receiving_store, meta.clone()).unwrap();
        for chunk in &chunks[1..] {
            receiver.push(chunk.clone()).unwrap();
        }
        let cut_short = receiver.finish(bytes, crc).unwrap_err().to_string();

        let mut receiver = SnapshotReceiver::new(&receiving_store, meta.clone()).unwrap();
        for chunk in &chunks {
            let mut chunk = chunk.to_vec();
            let last = chunk.len() - 1;
            chunk[last] ^= 1;
            receiver.push(chunk.into()).unwrap();
        }
        let damaged = receiver.finish(bytes, crc).unwrap_err().to_string();

        let mut receiver = SnapshotReceiver::new(&receiving_store, Default::default()).unwrap();
        for chunk in chunks {
            receiver.push(chunk).unwrap();
        }
        let another = receiver.finish(bytes, crc).unwrap_err().to_string();
        [cut_short, damaged, another]
    });

    assert_eq!(
        refused.await.unwrap(),
        [
            "the received snapshot is damaged or truncated",
            "the received snapshot is damaged or truncated",
            "the received snapshot is not the one that was announced",
        ]
    );

    drop(handle);
    close(store).await;
    close(target).await;

    let left: Vec<_> =
        std::fs::read_dir(other.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left.len(), 2, "CURRENT and the state it names: {left:?}");

    let (target, machine, _) = StateStore::open(other.path(), Default::default(), None).unwrap();
    assert_eq!(machine.digest(), before);
    close(target).await;
}
