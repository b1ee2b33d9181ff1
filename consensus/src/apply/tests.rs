//! Runs openraft's own test suite for log stores and state machines.

use std::sync::Arc;
use std::time::Duration;

use machine::{Applied, Machine};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use proto::MemberId;
use tempfile::TempDir;

use super::*;
use crate::ApplyListener;
use crate::log::{Log, LogStore};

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
            false,
            u64::MAX,
            Default::default(),
        )
        .unwrap();
        let (store, machine, progress) =
            StateStore::open(&dir.path().join("state"), Default::default()).unwrap();
        let replica = Arc::new(Replica::new(machine, Vec::new(), Arc::new(NoListener)));
        let log_store = log.store();
        let guard = OpenLog { log: Some(log), state: store.clone(), _dir: dir };
        Ok((
            guard,
            log_store.clone(),
            Applier::new(log_store, replica, store, progress, MarkerDigests::new(0), FeatureLevel::NEWEST),
        ))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_openraft_storage_suite() {
    Suite::test_all(StoreFactory).await.unwrap();
}
