//! Tests the state on disk after a stop, a crash and damage.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use machine::{
    Action, Applied, Command, ConnectionId, EntryFlags, HistoryLimits, Machine, Operation, Outcome, Record,
};
use prost::Message;
use proto::request::{Create, Write};
use proto::{Acl, Attachment, MemberId, OpCode, Seq, SessionId, Text, state};
use runtime::Fault;
use tokio::sync::mpsc;

use super::database::Database;
use super::{AppliedPosition, StateStore, decode_record, keys};
use crate::raft::types::member_ids;
use crate::raft::types::{LogId, Membership, StoredMembership};

/// A state machine that applies entries as `Applier` does.
pub(crate) struct TestState {
    pub(crate) machine: Machine,
    pub(crate) progress: AppliedPosition,
    session: Option<SessionId>,
    writes: u64,
}

impl TestState {
    pub(crate) fn new(machine: Machine, progress: AppliedPosition) -> Self {
        Self { machine, progress, session: None, writes: 0 }
    }

    fn apply(&mut self, action: Action) -> Applied {
        self.machine.apply(&Command { time: 1, flags: EntryFlags::default(), action })
    }

    /// Applies one entry that creates a znode, and adds its changes to the store.
    pub(crate) async fn create(&mut self, store: &StateStore, path: &str, data: &Bytes) {
        let session = match self.session {
            Some(session) => session,
            None => {
                let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: 1 };
                let open =
                    Action::Open { connection, password: [1; 16], timeout_ms: 9, address: Text::from("::1") };
                let Outcome::Opened { session, .. } = self.apply(open).outcome else { panic!("not opened") };
                *self.session.insert(session)
            }
        };

        self.writes += 1;
        let create = Create {
            path: Text::from(path),
            data: Some(data.clone()),
            acl: Some(vec![Acl::open()]),
            flags: 0,
            ttl: None,
            container: false,
            with_stat: false,
        };
        let applied = self.apply(Action::Write {
            session,
            attachment: Attachment::new(1),
            seq: Seq::new(self.writes),
            identities: Vec::new(),
            operation: Operation { op: OpCode::Create, write: Some(Write::Create(create)) },
        });
        assert!(matches!(applied.outcome, Outcome::Answered { result: Ok(_), .. }), "{applied:?}");

        let index = self.progress.applied.map_or(0, |applied| applied.index() + 1);
        let applied = Some(LogId::new_term_index(1, index));
        self.progress = AppliedPosition { applied, membership: membership(), ..AppliedPosition::default() };
        store.write(self.machine.take_changes(), self.progress.clone()).await.unwrap();
    }
}

fn membership() -> StoredMembership {
    let members = Membership::new_with_defaults(vec![member_ids([1, 2, 3])], []);
    StoredMembership::new(Some(LogId::new_term_index(0, 0)), members)
}

/// Closes a store on a thread that may block.
pub(crate) async fn close(store: StateStore) {
    tokio::task::spawn_blocking(move || store.close()).await.unwrap();
}

fn open(root: &Path) -> (StateStore, TestState) {
    let (store, machine, progress) = StateStore::open(root, Default::default(), None).unwrap();
    (store, TestState::new(machine, progress))
}

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut state) = open(dir.path());
    assert_eq!(state.progress, AppliedPosition::default());
    assert_eq!(state.machine.digest(), Machine::new().digest());

    for number in 0..100 {
        state.create(&store, &format!("/n{number}"), &Bytes::from_static(b"data")).await;
    }
    close(store).await;

    let (store, found) = open(dir.path());
    assert_eq!(found.progress, state.progress);
    assert_eq!(found.machine.digest(), state.machine.digest());
    found.machine.assert_invariants();
    close(store).await;
}

/// Each start and stop leaves a file, and no start compacts files before the state is loaded.
#[tokio::test(flavor = "multi_thread")]
async fn files_are_compacted_after_many_starts() {
    const STARTS: usize = 12;
    let dir = tempfile::tempdir().unwrap();
    let (mut store, mut state) = open(dir.path());
    for number in 0..STARTS {
        state.create(&store, &format!("/n{number}"), &Bytes::from_static(b"data")).await;
        close(store).await;
        store = open(dir.path()).0;
    }

    let files = || {
        let files = fs::read_dir(dir.path().join("state-1")).unwrap().flatten();
        files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst")).count()
    };
    let end = Instant::now() + Duration::from_secs(60);
    while files() > STARTS / 2 {
        assert!(Instant::now() < end, "{} files", files());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    close(store).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_leaves_the_state_at_one_log_position() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut state) = open(dir.path());
    let mut digests = vec![state.machine.digest()];

    for number in 0..200 {
        state.create(&store, &format!("/n{number}"), &Bytes::from_static(b"data")).await;
        digests.push(state.machine.digest());
        if number == 120 {
            store.wait_until_written(state.progress.applied).await.unwrap();
            store.view().await.unwrap().flush().await.unwrap();
        }
    }
    store.wait_until_written(state.progress.applied).await.unwrap();

    // A copy of the files is what a crash at this moment would leave.
    let crashed = loop {
        let crashed = tempfile::tempdir().unwrap();
        // The copy fails if the database deletes a file meanwhile. Its files would then be from
        // different moments, so try again.
        if copy(dir.path(), crashed.path()).is_ok() {
            break crashed;
        }
    };
    close(store).await;

    let (store, found) = open(crashed.path());
    let applied = found.progress.applied.unwrap().index();
    assert!(applied >= 120, "synced changes survive");
    assert_eq!(found.machine.digest(), digests[usize::try_from(applied).unwrap() + 1]);
    close(store).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_history_is_deleted_from_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut state) = open(dir.path());
    let limits = HistoryLimits { changes: 25, ..HistoryLimits::default() };
    state.machine.set_history_limits(limits);

    for number in 0..200 {
        state.create(&store, &format!("/n{number}"), &Bytes::new()).await;
        if number % 10 == 0 {
            store.wait_until_written(state.progress.applied).await.unwrap();
        }
    }
    store.wait_until_written(state.progress.applied).await.unwrap();

    // A snapshot carries the history unpacked.
    let sent = snapshot_records(&store).await;
    let transactions = sent.iter().filter(|record| matches!(record, Record::History(_)));
    assert_eq!(transactions.count(), limits.changes);
    assert_eq!(Machine::restore(sent).unwrap().digest(), state.machine.digest());
    close(store).await;

    let (store, found) = open(dir.path());
    assert_eq!(found.machine.digest(), state.machine.digest());
    found.machine.assert_invariants();
    close(store).await;
}

/// RocksDB corrects some options silently, so this reads the effective values.
#[tokio::test(flavor = "multi_thread")]
async fn database_has_no_throttle_and_bounded_metadata() {
    let dir = tempfile::tempdir().unwrap();
    close(open(dir.path()).0).await;

    let files = fs::read_dir(dir.path().join("state-1")).unwrap().map(|entry| entry.unwrap().path());
    let newest = files.filter(|path| path.to_string_lossy().contains("OPTIONS-")).max().unwrap();
    let options = fs::read_to_string(newest).unwrap();

    for expected in [
        "max_write_buffer_number=3",
        "level0_slowdown_writes_trigger=256",
        "level0_stop_writes_trigger=256",
        "soft_pending_compaction_bytes_limit=0",
        "memtable_max_range_deletions=2048",
        "max_manifest_file_size=1048576",
    ] {
        assert!(options.lines().any(|line| line.trim() == expected), "{expected}");
    }
}

/// The records that another member would receive.
async fn snapshot_records(store: &StateStore) -> Vec<Record> {
    let view = store.view().await.unwrap();
    let (reader, mut pieces) = mpsc::channel(1);
    view.send_to(reader);

    let mut records = Vec::new();
    while let Some(piece) = pieces.recv().await {
        for state::Record { key, value } in state::Piece::decode(piece.unwrap()).unwrap().records {
            assert!(keys::is_metadata(&key) || keys::decode(&key).is_some(), "{key:?}");
            assert!(*key != keys::FORMAT_KEY || *value == keys::FORMAT.to_be_bytes());
            records.extend(decode_record(&key, value).unwrap());
        }
    }
    records
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_state_is_deleted_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut state) = open(dir.path());
    state.create(&store, "/kept", &Bytes::new()).await;
    close(store).await;

    fs::create_dir(dir.path().join("state-7")).unwrap();
    fs::write(dir.path().join("state-7/half"), "of a snapshot").unwrap();
    fs::write(dir.path().join("CURRENT.new"), "state-7").unwrap();

    let (store, found) = open(dir.path());
    assert_eq!(found.machine.digest(), state.machine.digest());
    assert!(!dir.path().join("state-7").exists());
    close(store).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_opens_without_its_current_files() {
    let dir = tempfile::tempdir().unwrap();
    let current = dir.path().join("CURRENT");
    close(open(dir.path()).0).await;
    fs::remove_file(&current).unwrap();
    let (store, mut state) = open(dir.path());
    state.create(&store, "/kept", &Bytes::new()).await;
    close(store).await;

    fs::remove_file(&current).unwrap();
    fs::remove_file(dir.path().join("state-2/CURRENT")).unwrap();
    let (store, found) = open(dir.path());
    assert_eq!(found.machine.digest(), state.machine.digest());
    assert_eq!(fs::read_to_string(&current).unwrap(), "state-2");
    close(store).await;

    // Either of two databases could be the current one, so neither may be deleted.
    fs::remove_file(&current).unwrap();
    fs::create_dir(dir.path().join("state-7")).unwrap();
    fs::write(dir.path().join("state-7/000009.sst"), "").unwrap();
    let refusal = StateStore::open(dir.path(), Default::default(), None).err().unwrap().to_string();
    assert!(refusal.contains("CURRENT is missing") && refusal.contains("state-7"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_state_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut state) = open(dir.path());
    // Random data is not compressed, so that the file contains it.
    let data: Bytes = (0..4096_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
    state.create(&store, "/data", &data).await;
    close(store).await;

    let mut flipped = 0;
    for file in fs::read_dir(dir.path().join("state-1")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(64).position(|window| window == &data[1024..1088]) {
            bytes[at] ^= 1;
            fs::write(&path, bytes).unwrap();
            flipped += 1;
        }
    }
    assert_eq!(flipped, 1);

    let Err(fault) = StateStore::open(dir.path(), Default::default(), None) else { panic!("it was loaded") };
    assert!(matches!(fault, Fault::Damaged(_)));
    assert!(fault.to_string().contains("run `corral recover`"), "{fault}");
}

#[tokio::test(flavor = "multi_thread")]
async fn table_files_have_the_released_format_and_newer_ones_are_not_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut state) = open(dir.path());
    state.create(&store, "/data", &Bytes::new()).await;
    close(store).await;

    let files = fs::read_dir(dir.path().join("state-1")).unwrap().map(|file| file.unwrap().path());
    let tables: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect();
    assert!(!tables.is_empty());
    for path in tables {
        let mut bytes = fs::read(&path).unwrap();
        // The format is followed by a number that identifies table files.
        let format = bytes.len() - 12;
        assert_eq!(bytes[format..format + 4], keys::SST_FORMAT.to_le_bytes());
        bytes[format] += 1;
        fs::write(path, bytes).unwrap();
    }

    let Err(fault) = StateStore::open(dir.path(), Default::default(), None) else { panic!("it was loaded") };
    assert!(matches!(fault, Fault::Other(_)), "{fault:?}");
    assert!(fault.to_string().ends_with("written by a newer build. Start that build"), "{fault}");
}

/// By default, RocksDB keeps 1,000 of these files, and never rotates one while it runs.
#[test]
fn diagnostic_log_of_rocksdb_is_limited_to_four_files_of_a_mebibyte() {
    let dir = tempfile::tempdir().unwrap();
    let guard = Default::default();
    drop(Database::create(dir.path(), Default::default()).unwrap());

    // Each start begins a new file.
    for _ in 0..5 {
        drop(Database::open(dir.path(), &guard).unwrap());
    }

    let database = Database::open(dir.path(), &guard).unwrap();
    let bytes = || fs::metadata(dir.path().join("LOG")).unwrap().len();
    let mut largest = 0;
    while bytes() >= largest {
        largest = bytes();
        assert!(largest < (1 << 20) + (64 << 10), "the file has {largest} bytes");
        // A change of the options logs all of them.
        database.enable_compactions().unwrap();
    }

    let names = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("LOG")).count(), 4);
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
