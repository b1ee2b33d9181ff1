//! Tests the journal across crashes, damage and concurrent readers.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use runtime::Fault;

use super::{Journal, JournalWriter, segment};
use crate::log::disk::{Disk, LogLimits};
use crate::log::keys;
use crate::log::recovery::LogReader;
use crate::log::write_batch::LogBatch;
use crate::raft::types::{Batch, Entry, LogId};

/// Bytes that a disk writes atomically.
const SECTOR: usize = 512;

pub(super) fn entry(index: u64, bytes: usize) -> Entry {
    let body = format!("entry {index} ").into_bytes().into_iter().cycle().take(bytes).collect::<Bytes>();
    RaftEntry::new(LogId::new_term_index(1, index), EntryPayload::Normal(Batch(body)))
}

pub(super) fn open(dir: &Path) -> Result<JournalWriter, Fault> {
    Journal::open(dir, super::lock(dir)?, Duration::ZERO, LogLimits { memory: 0, segment: 1 << 20 })
}

fn append(writer: &mut JournalWriter, entries: &[Entry]) {
    let mut batch = LogBatch::default();
    batch.put_entries(entries);
    writer.write(batch, true).unwrap();
}

pub(super) fn entries(journal: &Journal) -> Vec<Entry> {
    journal.entries(0).map(Result::unwrap).collect()
}

pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    segment::Segment::list(dir).unwrap().into_iter().map(|(_, path)| path).collect()
}

/// Creates a journal of one segment with entries 0 to 4 and then appends entries 5 to 7. Returns
/// the path and the content before and after the last write.
fn journal_around_last_write(dir: &Path) -> (PathBuf, Vec<u8>, Vec<u8>) {
    let mut writer = open(dir).unwrap();
    (0..5).for_each(|index| append(&mut writer, &[entry(index, 700)]));
    let path = files(dir).remove(0);
    let before = fs::read(&path).unwrap();
    append(&mut writer, &[entry(5, 700), entry(6, 900), entry(7, 20)]);
    let after = fs::read(&path).unwrap();
    (path, before, after)
}

#[test]
fn interrupted_write_is_atomic() {
    let dir = tempfile::tempdir().unwrap();
    let (path, before, after) = journal_around_last_write(dir.path());
    let written: Vec<usize> = (0..after.len())
        .step_by(SECTOR)
        .filter(|&at| before[at..at + SECTOR] != after[at..at + SECTOR])
        .collect();
    assert!(written.len() > 3);

    // Tests every combination of sectors that a crash can leave.
    for choice in 0..1_u32 << written.len() {
        let mut left = before.clone();
        for (bit, at) in written.iter().enumerate().filter(|(bit, _)| choice & (1 << bit) != 0) {
            assert!(bit < 32);
            left[*at..at + SECTOR].copy_from_slice(&after[*at..at + SECTOR]);
        }
        fs::write(&path, left).unwrap();

        let mut writer = open(dir.path()).unwrap();
        let found = entries(writer.journal()).len();
        assert_eq!(found, if choice == (1 << written.len()) - 1 { 8 } else { 5 }, "choice {choice:b}");

        // New entries overwrite the rest of the interrupted write.
        append(&mut writer, &[entry(found as u64, 30)]);
        drop(writer);
        assert_eq!(entries(open(dir.path()).unwrap().journal()).len(), found + 1);
    }
}

#[test]
fn flipped_bit_before_the_last_write_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let (path, before, after) = journal_around_last_write(dir.path());
    let end = before.iter().rposition(|byte| *byte != 0).unwrap() + 1;

    let mut random = SmallRng::seed_from_u64(7);
    let mut damaged = 0;
    for _ in 0..500 {
        let at = random.random_range(0..end);
        let bit = random.random_range(0..8);
        let mut flipped = after.clone();
        flipped[at] ^= 1 << bit;
        fs::write(&path, flipped).unwrap();
        match open(dir.path()) {
            Err(Fault::Damaged(_)) => damaged += 1,
            // The padding between two frames, up to seven bytes, has no meaning.
            Ok(writer) => assert_eq!(entries(writer.journal()).len(), 8, "bit {bit} of byte {at}"),
            Err(fault) => panic!("bit {bit} of byte {at}: {fault}"),
        }
    }

    assert!(damaged > 480, "{damaged}");
}

#[test]
fn missing_or_empty_segment_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = open(dir.path()).unwrap();
    (0..60).for_each(|index| append(&mut writer, &[entry(index, 50_000)]));
    drop(writer);

    let segments = files(dir.path());
    assert!(segments.len() > 3, "{segments:?}");
    for (position, path) in segments.iter().enumerate() {
        let bytes = fs::read(path).unwrap();
        fs::remove_file(path).unwrap();

        // Only the purge point shows that the first segment is missing.
        let is_detected = position > 0;
        assert_eq!(open(dir.path()).is_err(), is_detected, "segment {position} of {}", segments.len());
        for leftover in files(dir.path()).iter().filter(|path| !segments.contains(path)) {
            fs::remove_file(leftover).unwrap();
        }

        fs::write(path, vec![0; bytes.len()]).unwrap();
        assert!(
            matches!(open(dir.path()), Err(Fault::Damaged(_))),
            "segment {position} of {}",
            segments.len()
        );
        fs::write(path, bytes).unwrap();
    }

    assert_eq!(entries(open(dir.path()).unwrap().journal()).len(), 60);
}

/// Old data in a recycled file is never mistaken for a frame.
#[test]
fn frame_of_another_file_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let (path, before, after) = journal_around_last_write(dir.path());
    drop(open(dir.path()).unwrap());

    // A valid frame of another file, with a high number, after the end.
    let mut frame = Vec::new();
    super::frame::encode(77, 1 << 40, [], &LogBatch::default(), &mut frame);
    let mut forged = before.clone();
    let end = after.iter().rposition(|byte| *byte != 0).unwrap().next_multiple_of(8);
    forged[end..end + frame.len()].copy_from_slice(&frame);
    fs::write(&path, forged).unwrap();

    assert_eq!(entries(open(dir.path()).unwrap().journal()).len(), 5);
}

#[test]
fn segment_deleted_during_a_read_is_not_damage() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = open(dir.path()).unwrap();

    // A deleted segment stays readable unless it is recycled. That depends on which files a thread
    // with a low priority has prepared by then, so each round has a reader of its own segments.
    let mut readers = Vec::new();
    let fault = (0..200).map(|round| 60 * round).find_map(|first| {
        (first..first + 60).for_each(|index| append(&mut writer, &[entry(index, 50_000)]));
        let reader = Journal::open_to_read(dir.path()).unwrap();
        assert_eq!(reader.entries(first).next().unwrap().unwrap(), entry(first, 50_000));
        readers.push((reader, first));

        let mut batch = LogBatch::default();
        batch.purge(first + 60);
        writer.write(batch, true).unwrap();
        writer.free().unwrap();
        std::thread::sleep(Duration::from_millis(20));
        readers.iter().rev().take(4).find_map(|(reader, first)| reader.entries(*first).find_map(Result::err))
    });

    let fault = fault.expect("no segment was recycled");
    assert!(matches!(fault, Fault::Other(_)), "{fault}");
}

#[test]
fn segment_above_the_size_limit_is_not_recycled() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = open(dir.path()).unwrap();
    append(&mut writer, &[entry(0, 3 << 20)]);

    let mut batch = LogBatch::default();
    batch.purge(1);
    writer.write(batch, true).unwrap();
    writer.free().unwrap();

    for file in fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
        assert!(file.metadata().unwrap().len() <= 1 << 20, "{file:?}");
    }
}

#[test]
fn spare_file_has_exactly_its_capacity() {
    for capacity in [100, 64 << 10, (64 << 10) + 1, 1 << 20, (2 << 20) + 70_000] {
        let dir = tempfile::tempdir().unwrap();
        let journal_dir = segment::JournalDir::open(dir.path()).unwrap();
        let spare = segment::SpareFile::create(&journal_dir, capacity).unwrap();
        let file = spare.install(&journal_dir, 0).unwrap().file;
        assert_eq!(file.metadata().unwrap().len(), capacity as u64);
    }
}

/// The expected content of a journal.
#[derive(Default)]
struct Model {
    entries: BTreeMap<u64, Entry>,
    next: u64,
    vote: Vec<u8>,
}

#[test]
fn journal_matches_a_model_across_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut random = SmallRng::seed_from_u64(3);
    let mut model = Model::default();
    let mut writer = open(dir.path()).unwrap();
    let mut files_max = 0;

    for round in 0..500_u64 {
        let mut batch = LogBatch::default();
        match random.random_range(0..40) {
            0 => {
                drop(writer);
                writer = open(dir.path()).unwrap();
            }
            1 if !model.entries.is_empty() => {
                let from = random.random_range(model.next.saturating_sub(5)..=model.next);
                batch.truncate(from);
                model.entries.split_off(&from);
                model.next = from;
            }
            2 => {
                let end = model.next.saturating_sub(random.random_range(0..80));
                batch.purge(end);
                model.entries = model.entries.split_off(&end);
            }
            3 => {
                model.vote = round.to_be_bytes().to_vec();
                batch.put(&keys::VOTE_KEY, model.vote.clone());
            }
            _ => {
                let bytes = random.random_range(1..50_000);
                let new: Vec<Entry> =
                    (0..random.random_range(1..4)).map(|more| entry(model.next + more, bytes)).collect();
                batch.put_entries(&new);
                model.next += new.len() as u64;
                model.entries.extend(new.into_iter().map(|entry| (entry.index(), entry)));
            }
        }

        writer.write(batch, round % 3 > 0).unwrap();
        writer.free().unwrap();

        let journal = writer.journal();
        assert!(entries(journal).iter().eq(model.entries.values()), "round {round}");
        assert_eq!(
            journal.metadata(&keys::VOTE_KEY).unwrap().unwrap_or_default(),
            model.vote,
            "round {round}"
        );
        files_max = files_max.max(fs::read_dir(dir.path()).unwrap().count());
    }

    // Without deletion there would be several times as many segments.
    assert!(files_max < 20, "{files_max} files");
}
