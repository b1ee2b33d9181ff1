//! Tests the log across writes, errors, restarts and damage.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use proto::{ClusterId, MemberId};
use runtime::Fault;
use tokio::sync::{mpsc, oneshot};

use super::disk::{Disk, EntryReader, LogLimits};
use super::entry_cache::{EntryCache, Ticket};
use super::recovery::LogContents;
use super::write_batch::LogBatch;
use super::writer;
use super::writer::{LogJob, WriteProgress};
use super::{Log, LogStore, OfflineLog, open::open_journal};
use crate::incarnations::IncarnationTable;
use crate::raft::types::{Batch, Entry, LogId, TypeConfig, Vote};

const MEMBER: MemberId = MemberId::new(1);

fn id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

fn entry(term: u64, index: u64) -> Entry {
    let body = format!("entry {index} of term {term}, with some text");
    RaftEntry::new(id(term, index), EntryPayload::Normal(Batch(body.into())))
}

fn open(dir: &Path) -> Result<Log, Fault> {
    Log::open(dir, MEMBER, Duration::ZERO, u64::MAX, Default::default())
}

/// The error of a log that must not open.
fn open_error(dir: &Path) -> String {
    match open(dir) {
        Ok(log) => {
            log.close();
            panic!("the log was opened")
        }
        Err(fault) => fault.to_string(),
    }
}

async fn append(store: &mut LogStore, entries: impl IntoIterator<Item = Entry>) {
    let (flushed, done) = TypeConfig::oneshot();
    let entries: Vec<Entry> = entries.into_iter().collect();
    store.append(entries, IOFlushed::signal(flushed)).await.unwrap();
    done.await.unwrap().unwrap();
}

async fn read_log_ids(store: &mut LogStore) -> Vec<LogId> {
    store.try_get_log_entries(..).await.unwrap().iter().map(RaftEntry::log_id).collect()
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()
        .unwrap()
        .block_on(work)
}

/// Creates a log with entries 0 to 9 and closes it.
fn create_log(dir: &Path) {
    let log = open(dir).unwrap();
    let mut store = log.store();
    block_on(append(&mut store, (0..10).map(|index| entry(1, index))));
    drop(store);
    log.close();
}

#[test]
fn log_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    block_on(async {
        store.save_vote(&Vote::new(1, MemberId::new(2))).await.unwrap();
        append(&mut store, (0..10).map(|index| entry(1, index))).await;
        store.save_committed(Some(id(1, 7))).await.unwrap();
        store.truncate_after(Some(id(1, 8))).await.unwrap();
        append(&mut store, [entry(2, 9), entry(2, 10)]).await;
        store.purge(id(1, 4)).await.unwrap();
        store.save_vote(&Vote::new_committed(2, MemberId::new(3))).await.unwrap();
    });

    drop(store);
    log.close();

    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    block_on(async {
        assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new_committed(2, MemberId::new(3))));
        assert_eq!(store.read_committed().await.unwrap(), Some(id(1, 7)));
        assert_eq!(
            read_log_ids(&mut store).await,
            [id(1, 5), id(1, 6), id(1, 7), id(1, 8), id(2, 9), id(2, 10)]
        );
        let state = store.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 4)), Some(id(2, 10))));
        assert_eq!(store.try_get_log_entries(9..10).await.unwrap(), [entry(2, 9)]);
    });
    drop(store);

    log.close();
}

#[test]
fn read_of_purged_entries_returns_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    block_on(async {
        append(&mut store, (0..=9).map(|index| entry(1, index))).await;
        store.purge(id(1, 4)).await.unwrap();
        let mut read = async |start| {
            let entries = store.limited_get_log_entries(start, 10).await.unwrap();
            entries.iter().map(|entry| entry.log_id.index()).collect::<Vec<_>>()
        };
        assert_eq!(read(5).await, [5, 6, 7, 8, 9]);
        assert_eq!(read(4).await, [0; 0]);
        assert_eq!(read(0).await, [0; 0]);
    });

    let has_entries = [None, Some(id(1, 3)), Some(id(1, 4)), Some(id(1, 9))]
        .map(|entry| store.log_start().has_entries_after(entry));
    assert_eq!(has_entries, [false, false, true, true]);

    drop(store);
    log.close();
}

#[test]
fn obsolete_end_of_the_log_is_replaced_after_the_state() {
    let dir = tempfile::tempdir().unwrap();
    create_log(dir.path());
    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    block_on(async {
        // The log has the entry already, or can still receive it: nothing changes.
        store.restart_after_state(id(1, 8)).await.unwrap();
        store.restart_after_state(id(2, 12)).await.unwrap();
        assert_eq!(read_log_ids(&mut store).await.len(), 10);

        store.restart_after_state(id(2, 8)).await.unwrap();
        assert_eq!(store.last(), Some(id(2, 8)));
        append(&mut store, [entry(2, 9)]).await;
    });

    drop(store);
    log.close();

    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    block_on(async {
        let state = store.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(2, 8)), Some(id(2, 9))));
        assert_eq!(read_log_ids(&mut store).await, [id(2, 9)]);

        // This position is now before the start of the log.
        store.restart_after_state(id(2, 5)).await.unwrap();
        assert_eq!(store.last(), Some(id(2, 9)));
    });

    drop(store);
    log.close();
}

#[test]
fn obsolete_log_of_a_later_term_is_replaced_after_the_state() {
    let dir = tempfile::tempdir().unwrap();
    create_log(dir.path());
    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    block_on(async {
        store.restart_after_state(id(0, 15)).await.unwrap();
        assert_eq!(store.last(), Some(id(0, 15)));
        append(&mut store, [entry(2, 16)]).await;
    });

    drop(store);
    log.close();

    let log = open(dir.path()).unwrap();
    assert_eq!(block_on(read_log_ids(&mut log.store())), [id(2, 16)]);
    log.close();
}

/// The snapshot of a new leader can end in an earlier term than the entries of a deposed one.
#[test]
fn log_of_a_later_term_continues_after_a_snapshot() {
    for reopens_at_once in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        create_log(dir.path());
        let mut log = open(dir.path()).unwrap();

        block_on(log.store().purge(id(0, 15))).unwrap();
        if reopens_at_once {
            log.close();
            log = open(dir.path()).unwrap();
        }
        assert_eq!(log.store().last(), Some(id(0, 15)));

        block_on(append(&mut log.store(), [entry(2, 16)]));
        log.close();
        let log = open(dir.path()).unwrap();
        assert_eq!(block_on(read_log_ids(&mut log.store())), [id(2, 16)]);
        log.close();
    }
}

#[test]
fn recovery_flags_survive_restarts_until_recovery_finishes() {
    let dir = tempfile::tempdir().unwrap();
    let flags = |store: &LogStore| (store.is_recovering(), store.may_promise(), store.is_cleared());
    for (is_cleared, expected) in [(false, (true, true, false)), (true, (true, true, true))] {
        let log = open(dir.path()).unwrap();
        let mut store = log.store();
        block_on(async {
            store.save_may_promise(is_cleared).await.unwrap();
            append(&mut store, [entry(1, u64::from(is_cleared))]).await;
        });
        drop(store);
        log.close();

        let log = open(dir.path()).unwrap();
        assert_eq!(flags(&log.store()), expected);
        log.close();
    }

    let log = open(dir.path()).unwrap();
    let store = log.store();
    block_on(store.finish_recovery()).unwrap();
    drop(store);
    log.close();

    let log = open(dir.path()).unwrap();
    assert_eq!(flags(&log.store()), (false, false, false));
    log.close();
}

#[test]
fn log_continues_after_a_purge_beyond_its_end() {
    let dir = tempfile::tempdir().unwrap();
    create_log(dir.path());
    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    block_on(async {
        store.purge(id(3, 100)).await.unwrap();
        append(&mut store, [entry(3, 101)]).await;
    });

    drop(store);
    log.close();

    let log = open(dir.path()).unwrap();
    let mut store = log.store();
    assert_eq!(block_on(read_log_ids(&mut store)), [id(3, 101)]);
    drop(store);
    log.close();
}

#[test]
fn entries_are_read_from_disk_up_to_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    // Nothing stays in memory, so all reads go to the disk.
    let (mut writer, contents) =
        open_journal(dir.path(), MEMBER, Duration::ZERO, LogLimits::MINIMAL).unwrap();
    let mut cache = contents.cache;

    let mut batch = LogBatch::default();
    let entries: Vec<Entry> = (0..10).map(|index| entry(1, index)).collect();
    batch.put_entries(&entries);
    writer.write(batch, true).unwrap();
    let journal = writer.journal();

    cache.append(entries.iter().cloned(), 1);
    cache.saved(1);

    let (on_disk, in_memory) = cache.read(2..7, usize::MAX);
    assert_eq!((on_disk.clone(), in_memory.len()), (2..7, 0));
    assert_eq!(journal.read(on_disk.clone(), usize::MAX).unwrap(), entries[2..7]);
    assert_eq!(journal.read(on_disk, 1).unwrap(), entries[2..3]);

    let missing = journal.read(8..12, usize::MAX).unwrap_err().to_string();
    assert!(missing.starts_with("log entry 10 is missing."), "{missing}");
}

#[test]
fn log_of_another_member_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    create_log(dir.path());

    let Err(fault) = Log::open(dir.path(), MemberId::new(2), Duration::ZERO, u64::MAX, Default::default())
    else {
        panic!("it was opened")
    };

    let fault = fault.to_string();
    assert!(fault.contains("belongs to member 1, and this is member 2."), "{fault}");
}

#[test]
fn log_of_format_1_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    // Logs of format 1 were kept in a RocksDB.
    fs::write(dir.path().join("CURRENT"), "MANIFEST-000005\n").unwrap();

    let fault = open_error(dir.path());
    assert!(fault.contains(" has format 1, but this version reads format 2. "), "{fault}");
    assert_eq!(OfflineLog::open(dir.path()).err().map(|fault| fault.to_string()), Some(fault));
}

/// Writes an entry without the checks of the log storage.
fn write_unchecked(dir: &Path, index: u64, entry: &Entry) -> Result<(), Fault> {
    let (mut writer, _) = open_journal(dir, MEMBER, Duration::ZERO, LogLimits::MINIMAL).unwrap();
    let mut batch = LogBatch::default();
    batch.put_record(index, super::record::encode(entry));
    writer.write(batch, true)
}

#[test]
fn log_with_a_gap_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    create_log(dir.path());

    let write_error = write_unchecked(dir.path(), 12, &entry(1, 12)).unwrap_err().to_string();
    let fault = open_error(dir.path());
    assert_eq!(write_error, fault, "the write reports the same error");
    assert!(fault.starts_with("the log has a gap: entry 10 is missing, the next one is 12. "), "{fault}");
    assert!(fault.contains("start it again: it receives a snapshot"), "{fault}");
}

#[test]
fn flipped_bit_in_an_entry_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    create_log(dir.path());
    let needle = b"entry 4 of term 1";

    for file in fs::read_dir(dir.path()).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) else { continue };
        bytes[at] ^= 1;
        fs::write(&path, bytes).unwrap();
        let fault = open_error(dir.path());
        assert!(fault.starts_with("the log is damaged: invalid frame at byte"), "{fault}");
        assert!(fault.contains("This member must not vote with a damaged log."), "{fault}");
        return;
    }
    panic!("no file contains the bytes");
}

#[test]
fn damage_of_the_last_entry_is_detected_after_a_pause() {
    let dir = tempfile::tempdir().unwrap();
    let killed = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    block_on(append(&mut log.store(), [entry(1, 0)]));

    let needle = b"entry 0 of term 1";
    let found = (0..1_000).find_map(|_| {
        std::thread::sleep(Duration::from_millis(20));
        // This is what a kill would leave.
        for file in fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().path()) {
            let mut bytes = fs::read(&file).unwrap_or_default();
            if let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
                bytes[at] ^= 1;
            }
            fs::write(killed.path().join(file.file_name().unwrap()), bytes).unwrap();
        }
        open(killed.path()).map(Log::close).err()
    });

    let fault = found.expect("the damage was mistaken for an interrupted write").to_string();
    assert!(fault.starts_with("the log is damaged: invalid frame at byte"), "{fault}");

    log.close();
}

#[test]
fn record_at_the_wrong_index_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    create_log(dir.path());
    // Entry 9 is stored as entry 10: the frame and the record are valid, but the position is wrong.
    write_unchecked(dir.path(), 10, &entry(1, 9)).unwrap();
    let fault = open_error(dir.path());
    assert!(fault.starts_with("log entry 10 is damaged: its checksum does not match. "), "{fault}");
}

/// A disk that waits for permission before each write, and records whether the write is fsynced.
/// All writes from number `fails_from` on fail.
struct ControlledDisk {
    reached: std::sync::mpsc::Sender<()>,
    permission: std::sync::mpsc::Receiver<()>,
    writes: Arc<Mutex<Vec<bool>>>,
    fails_from: usize,
}

impl Disk for ControlledDisk {
    fn write(&mut self, batch: LogBatch, sync: bool) -> Result<(), Fault> {
        // An empty batch means that the log thread was idle.
        if batch.changes().is_empty() {
            return Ok(());
        }
        // Not every test waits for this signal.
        self.reached.send(()).ok();
        self.permission.recv().unwrap();

        let mut writes = self.writes.lock();
        writes.push(sync);
        if writes.len() > self.fails_from {
            return Err(Fault::disk("write the log", "no space left on device"));
        }
        Ok(())
    }

    fn free(&mut self) -> Result<(), Fault> {
        Ok(())
    }
}

#[derive(Default)]
struct SavedTickets(Mutex<Vec<Ticket>>);

impl WriteProgress for SavedTickets {
    fn saved(&self, ticket: Ticket) {
        self.0.lock().push(ticket);
    }
}

/// The log thread with a controlled disk.
struct ControlledThread {
    _dir: tempfile::TempDir,
    jobs: mpsc::Sender<LogJob>,
    reached: std::sync::mpsc::Receiver<()>,
    permit: std::sync::mpsc::Sender<()>,
    writes: Arc<Mutex<Vec<bool>>>,
    saved: Arc<SavedTickets>,
    thread: std::thread::JoinHandle<()>,
}

impl ControlledThread {
    fn new(fails_from: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (jobs, receiver) = mpsc::channel(1_000);
        let (reached_sender, reached) = std::sync::mpsc::channel();
        let (permit, permission) = std::sync::mpsc::channel();
        let writes = Arc::new(Mutex::new(Vec::new()));
        let disk = ControlledDisk { reached: reached_sender, permission, writes: writes.clone(), fails_from };
        let saved_tickets = Arc::new(SavedTickets::default());
        let thread =
            writer::start(disk, receiver, saved_tickets.clone(), Default::default(), || (None, true))
                .unwrap();
        Self { _dir: dir, jobs, reached, permit, writes, saved: saved_tickets, thread }
    }

    fn append(&self, index: u64) -> impl Future<Output = Result<(), std::io::Error>> + use<> {
        let (flushed, done) = TypeConfig::oneshot();
        let job = LogJob::Append {
            won_vote: None,
            entries: vec![entry(1, index)],
            committed: None,
            ticket: index + 1,
            flushed: IOFlushed::signal(flushed),
        };
        self.jobs.blocking_send(job).unwrap();
        async { done.await.unwrap() }
    }

    fn vote(&self) -> oneshot::Receiver<Result<(), std::io::Error>> {
        let (saved, done) = oneshot::channel();
        self.jobs.blocking_send(LogJob::Vote { vote: Vote::new(1, MemberId::new(1)), saved }).unwrap();
        done
    }
}

#[test]
fn jobs_that_wait_for_a_sync_share_the_next_write() {
    let log_thread = ControlledThread::new(usize::MAX);
    let first = log_thread.append(0);
    log_thread.reached.recv().unwrap();
    let others: Vec<_> = (1..100).map(|index| log_thread.append(index)).collect();
    let vote = log_thread.vote();

    log_thread.permit.send(()).unwrap();
    block_on(first).unwrap();
    log_thread.permit.send(()).unwrap();
    for other in others {
        block_on(other).unwrap();
    }
    vote.blocking_recv().unwrap().unwrap();

    assert_eq!(*log_thread.writes.lock(), [true, true]);
    assert_eq!(*log_thread.saved.0.lock(), [1, 100]);

    drop(log_thread.jobs);
    log_thread.thread.join().unwrap();
}

#[test]
fn append_is_acknowledged_only_when_durable() {
    let log_thread = ControlledThread::new(usize::MAX);
    let done = log_thread.append(0);
    let early = async {
        let mut done = Box::pin(done);
        assert!(tokio::time::timeout(Duration::from_millis(20), &mut done).await.is_err());
        log_thread.permit.send(()).unwrap();
        done.await.unwrap();
    };

    block_on(early);
    drop(log_thread.jobs);
    log_thread.thread.join().unwrap();
}

#[test]
fn commit_index_is_written_with_the_next_append() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    let mut store = log.store();
    let written = || OfflineLog::open(dir.path()).unwrap().verify().unwrap().committed;

    block_on(append(&mut store, [entry(1, 0)]));
    block_on(store.save_committed(Some(id(1, 0)))).unwrap();
    assert_eq!(written(), None);

    block_on(append(&mut store, [entry(1, 1)]));
    assert_eq!(written(), Some(id(1, 0)));

    block_on(store.save_committed(Some(id(1, 1)))).unwrap();
    drop(store);
    log.close();
    assert_eq!(written(), Some(id(1, 1)));
}

#[test]
fn log_thread_stops_after_an_error() {
    let log_thread = ControlledThread::new(1);
    log_thread.permit.send(()).unwrap();
    block_on(log_thread.append(0)).unwrap();

    let failed = log_thread.append(1);
    log_thread.permit.send(()).unwrap();
    let error = block_on(failed).unwrap_err().to_string();
    assert_eq!(error, "write the log: no space left on device");

    log_thread.thread.join().unwrap();
    assert_eq!(log_thread.writes.lock().len(), 2);
    assert_eq!(*log_thread.saved.0.lock(), [1]);
    assert!(log_thread.jobs.is_closed());
}

#[test]
fn cached_entry_shares_the_received_payload() {
    // The log must share the payload, because a copy in the cache would cost one copy for each
    // write.
    let body = Bytes::from_static(b"a batch");
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    let mut store = log.store();

    let cached = block_on(async {
        append(&mut store, [RaftEntry::new(id(1, 0), EntryPayload::Normal(Batch(body.clone())))]).await;
        store.try_get_log_entries(0..1).await.unwrap().remove(0)
    });

    let EntryPayload::Normal(Batch(cached)) = cached.payload else { panic!("unexpected payload") };
    assert_eq!(cached.as_ptr(), body.as_ptr());

    drop(store);
    log.close();
}

/// A log that ends with `last`, and has no entry in memory.
fn uncached_log(last: LogId) -> LogContents {
    LogContents {
        incarnations: IncarnationTable::new(),
        cache: EntryCache::new(None, Some(last), 100),
        vote: None,
        committed: None,
        is_recovering: false,
        may_have_lost_votes: false,
        may_promise: false,
        is_cleared: false,
        began_empty: false,
        cluster: None,
        fingerprints: crate::lineage::EntryFingerprints::default(),
        file_edits: None,
    }
}

/// Entries that are only on disk.
struct EntriesOnDisk(Vec<Entry>);

impl EntryReader for EntriesOnDisk {
    fn read(&self, range: std::ops::Range<u64>, _: usize) -> Result<Vec<Entry>, Fault> {
        // Returns few entries at a time, as if they were large.
        Ok(self.0.iter().filter(|entry| range.contains(&entry.index())).take(2).cloned().collect())
    }
}

/// A member finds the cluster id in its log, wherever it is.
#[tokio::test]
async fn cluster_id_is_found_in_entries_on_disk() {
    let cluster = ClusterId::new(7).unwrap();
    let batch = crate::entry::encode_batch(
        1,
        machine::EntryFlags::default(),
        vec![crate::entry::encode_cluster_id(cluster)],
    );
    let mut entries: Vec<Entry> =
        (0..9).map(|index| RaftEntry::new(id(1, index), EntryPayload::Blank)).collect();
    entries[5] = RaftEntry::new(id(1, 5), EntryPayload::Normal(Batch(batch)));

    let (store, _jobs) = LogStore::new(uncached_log(id(1, 8)), Arc::new(EntriesOnDisk(entries)));
    assert_eq!(store.known_cluster_id().claimed(), None);

    // Entries before this position are already applied, so they are not searched.
    store.find_cluster_id(Some(id(1, 6))).await.unwrap();
    assert_eq!(store.known_cluster_id().claimed(), None);

    store.find_cluster_id(None).await.unwrap();
    assert_eq!(store.known_cluster_id().claimed(), Some(cluster));
}

/// A disk whose reads wait at the barrier, and then find no entries.
struct EntriesGone(Barrier);

impl EntryReader for EntriesGone {
    fn read(&self, _: std::ops::Range<u64>, _: usize) -> Result<Vec<Entry>, Fault> {
        self.0.wait();
        Err(Fault::Damaged("an entry is missing".to_owned()))
    }
}

/// An error would stop the leader, although its follower only needs a snapshot.
#[tokio::test]
async fn entries_that_are_purged_during_their_read_are_no_damage() {
    for is_purged in [true, false] {
        let disk = Arc::new(EntriesGone(Barrier::new(2)));
        let (mut store, _jobs) = LogStore::new(uncached_log(id(1, 8)), disk.clone());

        let mut reader = store.clone();
        let mut read = Box::pin(reader.limited_get_log_entries(2, 6));
        assert!((&mut read).now_or_never().is_none(), "the read waits for the disk");

        if is_purged {
            store.purge(id(1, 4)).await.unwrap();
        }

        disk.0.wait();
        assert_eq!(read.await.ok(), is_purged.then(Vec::new));
    }
}
