//! Loads the state from disk on several threads.
//!
//! One thread reads bytes, two decode records and one builds the state machine. The reader sends
//! its batches to the decoders round-robin, and the builder collects them in the same order, so the
//! records stay sorted by key.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use machine::{Machine, Record, RecordKey, RestoreError};
use proto::{Zxid, state};
use rocksdb::{DB, SnapshotWithThreadMode};
use runtime::Fault;

use super::record::{self, RECOVERY_HINT};
use super::scan::{RecordBatch, scan};
use super::{history_pack, keys};

/// Batches that may wait for each decoder and for the builder.
const QUEUED_BATCHES_MAX: usize = 4;

/// Decoder threads. With the reader and the builder, they use four cores.
const DECODERS: usize = 2;

/// Builds the state machine from all records of `snapshot`. `records` is their approximate number,
/// `pruned_to` the newest transaction without history, and `directory` names the database in
/// errors.
///
/// # Errors
/// [`Fault::Damaged`] if the records cannot be read or are incomplete, and another [`Fault`] if a
/// newer build has written them.
pub(super) fn load(
    snapshot: &SnapshotWithThreadMode<'_, DB>,
    records: usize,
    pruned_to: Zxid,
    directory: &str,
) -> Result<Machine, Fault> {
    thread::scope(|scope| {
        let mut inputs = Vec::new();
        let mut outputs = Vec::new();
        let mut threads = Vec::new();
        for _ in 0..DECODERS {
            let (input, batches) = sync_channel(QUEUED_BATCHES_MAX);
            let (decoded, output) = sync_channel(QUEUED_BATCHES_MAX);
            inputs.push(input);
            outputs.push(output);
            threads.push(scope.spawn(move || decode_all(&batches, pruned_to, &decoded)));
        }
        threads.push(scope.spawn(move || read_all(snapshot, &inputs)));

        let restored = Machine::restore_sorted(records, merge_round_robin(outputs));

        // A fault of a thread also makes the state incomplete, so report the fault first.
        for thread in threads {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }

        restored.map_err(|error| {
            Fault::Damaged(format!("the state in {directory} is invalid: {error}. {RECOVERY_HINT}"))
        })
    })
}

/// Reads all records, until the decoders stop.
fn read_all(
    snapshot: &SnapshotWithThreadMode<'_, DB>,
    decoders: &[SyncSender<RecordBatch>],
) -> Result<(), Fault> {
    for (batch, decoder) in scan(snapshot, ..).zip(decoders.iter().cycle()) {
        if decoder.send(batch?).is_err() {
            break;
        }
    }
    Ok(())
}

/// Decodes all batches, until the input ends or the builder stops.
fn decode_all(
    batches: &Receiver<RecordBatch>,
    pruned_to: Zxid,
    decoded: &SyncSender<Vec<Record>>,
) -> Result<(), Fault> {
    for batch in batches {
        let batch = batch.records();
        let mut records = Vec::with_capacity(batch.len());
        for (key, value) in batch {
            if keys::is_packed_history(&key) {
                for (key, value) in history_pack::unpack(value, pruned_to)? {
                    records.push(decode_value(&key, value)?);
                }
            } else {
                records.extend(decode_record(&key, value)?);
            }
        }

        if decoded.send(records).is_err() {
            break;
        }
    }
    Ok(())
}

/// Adds the history and the older deletions of a received snapshot to the result of its
/// [`StateBuilder`].
pub(super) fn load_history(
    snapshot: &SnapshotWithThreadMode<'_, DB>,
    machine: &mut Machine,
) -> Result<(), Fault> {
    for batch in scan(snapshot, keys::unpacked_history()).chain(scan(snapshot, keys::deletions())) {
        for (key, value) in batch?.records() {
            let restored = match decode_record(&key, value)? {
                Some(Record::History(transaction)) => machine.restore_transaction(transaction),
                Some(Record::Deletions(record)) => machine.restore_deletions(&record),
                _ => Ok(()),
            };
            restored.map_err(|error| invalid_snapshot(&error))?;
        }
    }
    Ok(())
}

fn invalid_snapshot(error: &RestoreError) -> Fault {
    Fault::Other(format!("invalid snapshot: {error}"))
}

/// A state machine that is built on a thread while its records arrive. The thread ends on drop.
///
/// It leaves the history to [`load_history`], because the member has no memory for two histories.
pub(super) struct StateBuilder {
    records: SyncSender<Vec<Record>>,
    thread: JoinHandle<Result<Machine, RestoreError>>,
    /// The first record that could not be decoded.
    fault: Option<Fault>,
}

impl StateBuilder {
    /// Starts the thread.
    pub(super) fn begin() -> Result<Self, Fault> {
        let (records, batches) = sync_channel(QUEUED_BATCHES_MAX);
        let thread = thread::Builder::new().name("build".to_owned());
        match thread.spawn(move || Machine::restore_sorted(0, batches)) {
            Ok(thread) => Ok(Self { records, thread, fault: None }),
            Err(error) => Err(Fault::Other(format!("start the thread that builds the state: {error}"))),
        }
    }

    /// Adds records from a snapshot. Waits if the thread is behind. Errors are held back until
    /// `finish`, which runs after the snapshot's checksum is verified, because the records may have
    /// been damaged in transit.
    pub(super) fn add(&mut self, records: Vec<state::Record>) {
        let mut decoded = Vec::with_capacity(records.len());
        for state::Record { key, value } in records {
            match decode_record(&key, value) {
                Ok(Some(Record::History(_) | Record::Deletions(_))) => {}
                Ok(record) => decoded.extend(record),
                Err(fault) => {
                    self.fault.get_or_insert(fault);
                }
            }
        }

        self.records.send(decoded).ok();
    }

    /// Returns the state machine after the last record.
    pub(super) fn finish(self) -> Result<Machine, Fault> {
        let Self { records, thread, fault } = self;
        drop(records);
        let built = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));

        // A record that was not decoded makes the state incomplete, so report that fault first.
        if let Some(fault) = fault {
            return Err(fault);
        }
        built.map_err(|error| invalid_snapshot(&error))
    }
}

/// Merges the batches of all decoders round-robin, until one of them ends.
fn merge_round_robin(outputs: Vec<Receiver<Vec<Record>>>) -> impl Iterator<Item = Vec<Record>> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let batch = outputs[next % outputs.len()].recv().ok();
        next += 1;
        batch
    })
}

/// Decodes a record; `None` if it does not belong to the replicated state. The caller has checked
/// the checksum, or does so before it reports a fault.
pub(crate) fn decode_record(key: &[u8], value: Bytes) -> Result<Option<Record>, Fault> {
    if keys::is_metadata(key) {
        return Ok(None);
    }
    let key = keys::decode(key).ok_or_else(|| {
        Fault::newer_build(format_args!("the state contains a record with the unknown key {key:?}"))
    })?;
    decode_value(&key, value).map(Some)
}

fn decode_value(key: &RecordKey, value: Bytes) -> Result<Record, Fault> {
    record::decode(key.clone(), value).map_err(|error| {
        Fault::newer_build(format_args!("the record {key:?} of the state cannot be decoded ({error})"))
    })
}
