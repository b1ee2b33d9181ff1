//! Tests what a power loss or damage leaves of the overlapping frames of earlier releases.
//!
//! A *frame* is one write to the log. If several fsyncs are in flight, a power loss can leave a
//! *hole*: a torn frame that complete ones follow. Each frame records how many before it were not
//! durable yet, which tells such a hole from damage.

use std::fs;
use std::path::Path;

use runtime::Fault;

use super::Journal;
use super::frame;
use super::segment::{HEADER_SIZE, Segment};
use super::tests::{entries, entry, files, open};
use crate::log::disk::Disk;
use crate::log::keys::OVERLAP_TAG;
use crate::log::write_batch::LogBatch;

/// Overlapping frames were padded to the end of a page.
const PAGE_BYTES: usize = 4_096;

fn batch(index: usize, bytes: usize) -> LogBatch {
    let mut batch = LogBatch::default();
    batch.put_entries(&[entry(index as u64, bytes)]);
    batch
}

/// Creates a journal with a page and an entry for each frame. `unsynced` has the number of fsyncs
/// that were in flight before each frame.
fn create(dir: &Path, unsynced: &[u8]) {
    drop(open(dir).unwrap());
    let path = files(dir).remove(0);
    let (segment, mut bytes) = Segment::open(&path, false).unwrap();
    let salt = segment.unwrap().salt;

    let mut at = HEADER_SIZE;
    let mut out = Vec::new();
    for (index, &unsynced) in unsynced.iter().enumerate() {
        // The first pass finds the length of the padding.
        let mut key = vec![OVERLAP_TAG, unsynced];
        for _ in 0..2 {
            let mut changes = batch(index, 700);
            changes.delete(key.clone().leak());
            let end = at + frame::encode(salt, index as u64 + 1, [], &changes, &mut out).end;
            key.resize(key.len() + end.next_multiple_of(PAGE_BYTES) - end, 0);
        }
        bytes[at..at + out.len()].copy_from_slice(&out);
        at += out.len();
    }

    fs::write(path, bytes).unwrap();
}

/// Zeroes the second sector of the frame with this entry.
fn tear(dir: &Path, index: usize) {
    let path = files(dir).remove(0);
    let mut bytes = fs::read(&path).unwrap();
    bytes[index * PAGE_BYTES + 512..][..512].fill(0);
    fs::write(path, bytes).unwrap();
}

#[test]
fn power_loss_keeps_the_frames_before_the_first_hole_and_no_others_ever() {
    for durable in [0, 2] {
        // Four frames are in flight after the durable ones. Each bit of `torn` tears one of them.
        for torn in 0..16_usize {
            let dir = tempfile::tempdir().unwrap();
            create(dir.path(), &[vec![0; durable], vec![0, 1, 2, 3]].concat());
            (0..4).filter(|bit| torn & (1 << bit) != 0).for_each(|bit| tear(dir.path(), durable + bit));

            let kept = durable + torn.trailing_zeros().min(4) as usize;
            let mut expected: Vec<_> = (0..kept as u64).map(|index| entry(index, 700)).collect();
            assert_eq!(entries(&Journal::open_to_read(dir.path()).unwrap()), expected, "torn {torn:04b}");

            // The new frame has the number of the hole, and must not revive the frames after it.
            let mut writer = open(dir.path()).unwrap();
            writer.write(batch(kept, 30), true).unwrap();
            drop(writer);
            expected.push(entry(kept as u64, 30));
            assert_eq!(entries(open(dir.path()).unwrap().journal()), expected, "torn {torn:04b}");
        }
    }
}

#[test]
fn hole_is_damage_if_any_later_frame_knew_it_as_durable() {
    for (index, is_damage) in [(0, true), (1, true), (2, true), (3, false), (4, false), (5, false)] {
        let dir = tempfile::tempdir().unwrap();
        // The last frame, of entry 5, has two unsynced frames before it. So it proves that entries
        // 0 to 2 were durable.
        create(dir.path(), &[0, 1, 2, 3, 3, 2]);
        tear(dir.path(), index);
        let before = fs::read(&files(dir.path())[0]).unwrap();

        match open(dir.path()) {
            Err(Fault::Damaged(_)) if is_damage => {
                assert!(fs::read(&files(dir.path())[0]).unwrap() == before);
            }
            Ok(writer) if !is_damage => assert_eq!(entries(writer.journal()).len(), index),
            other => panic!("entry {index}: {:?}", other.err()),
        }
    }
}

#[test]
fn ordinary_write_proves_all_overlapping_frames_durable() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path(), &[0, 1, 2, 3, 3, 3, 3, 3]);
    open(dir.path()).unwrap().write(LogBatch::default(), true).unwrap();

    tear(dir.path(), 7);
    assert!(matches!(open(dir.path()), Err(Fault::Damaged(_))));
}
