//! Runs openraft's own test suite for stores, and checks that the stores refuse invalid steps.

use std::sync::Arc;
use std::time::Duration;

use machine::{Applied, Machine};
use openraft::StorageError;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use proto::MemberId;
use storage::log::{CheckedLog, Log, LogStore};
use storage::raft::types::Vote;
use tempfile::TempDir;

use super::*;
use crate::ApplyListener;

struct NoListener;

impl ApplyListener for NoListener {
    fn applied(&self, _machine: &Machine, _command: &Command, _applied: &Applied) {}
    fn replaced(&self, _old: &Machine, _new: &Machine) {}
}

struct StoreFactory;

/// Closes log and state after a test, before their directory is deleted. RocksDB aborts a process
/// that exits while another thread is still closing a database.
struct OpenLog {
    log: Option<Log>,
    state: StateStore,
    _dir: TempDir,
}

impl Drop for OpenLog {
    fn drop(&mut self) {
        let log = self.log.take();
        std::thread::spawn(move || log.map(Log::close)).join().unwrap();
        let state = self.state.clone();
        std::thread::spawn(move || state.close()).join().unwrap();
    }
}

impl StoreBuilder<TypeConfig, LogStore, Applier, OpenLog> for StoreFactory {
    async fn build(&self) -> Result<(OpenLog, LogStore, Applier), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(
            &dir.path().join("log"),
            MemberId::new(1),
            Duration::ZERO,
            u64::MAX,
            Default::default(),
        )
        .unwrap();
        let (store, machine, progress) =
            StateStore::open(&dir.path().join("state"), Default::default(), None).unwrap();

        let replica = Arc::new(Replica::new(machine, Vec::new(), Arc::new(NoListener)));
        let log_store = log.store();
        let guard = OpenLog { log: Some(log), state: store.clone(), _dir: dir };
        let digests = MarkerDigests::new(0);
        let applier =
            Applier::new(log_store.clone(), replica, store, progress, digests, FeatureLevel::NEWEST);
        Ok((guard, log_store, Applier { checks_order: false, ..applier }))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_openraft_storage_suite() {
    Suite::test_all(StoreFactory).await.unwrap();
}

fn blank(term: u64, index: u64) -> Entry {
    Entry { log_id: LogId::new_term_index(term, index), payload: EntryPayload::Blank }
}

#[track_caller]
fn assert_refused(result: Result<(), impl std::fmt::Display>, cause: &str) {
    let text = result.unwrap_err().to_string();
    assert!(text.contains(cause) && text.contains("corral recover"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn log_refuses_each_step_that_breaks_an_invariant() {
    let (_open, store, _) = StoreFactory.build().await.unwrap();
    let mut log = CheckedLog(store);
    let at = |index| LogId::new_term_index(5, index);
    log.save_vote(&Vote::new(5, MemberId::new(1))).await.unwrap();
    log.blocking_append((0..4).map(|index| blank(5, index))).await.unwrap();
    log.save_committed(Some(at(2))).await.unwrap();

    assert_refused(log.save_vote(&Vote::new(4, MemberId::new(1))).await, "from 5 to 4");
    assert_refused(log.save_committed(Some(at(1))).await, "committed entry 2");
    assert_refused(log.truncate_after(Some(at(1))).await, "committed entry 2");
    assert_refused(log.purge(at(3)).await, "not committed");
    assert_refused(log.blocking_append([blank(5, 4), blank(5, 6)]).await, "place of entry 5");
    assert_refused(log.blocking_append([blank(6, 4)]).await, "has not entered");

    assert_eq!(log.0.view().vote(), Vote::new(5, MemberId::new(1)));
    assert_eq!([log.0.committed(), log.0.last()], [Some(at(2)), Some(at(3))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn state_refuses_a_gap_and_an_older_snapshot() {
    let (_open, _, applier) = StoreFactory.build().await.unwrap();
    let mut applier = Applier { checks_order: true, ..applier };
    let entry = |index| futures_util::stream::iter([Ok((blank(5, index), None))]);
    applier.apply(entry(0)).await.unwrap();
    let older = applier.get_current_snapshot().await.unwrap().unwrap();
    applier.apply(entry(1)).await.unwrap();

    assert_refused(applier.apply(entry(3)).await, "place of entry 2");
    assert_refused(applier.install_snapshot(&older.meta, older.snapshot).await, "committed entry 1");
    assert_eq!(applier.progress.applied, Some(LogId::new_term_index(5, 1)));
}
