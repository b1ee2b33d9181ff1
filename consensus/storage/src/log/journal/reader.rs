//! Reads the journal: all frames when it is opened, and single entries later.
//!
//! Each file of the journal (a *segment*) is a sequence of numbered writes (*frames*). Reading a
//! segment stops at the first invalid frame. What follows that *hole* tells its cause:
//!
//! | after the hole | cause | action |
//! |---|---|---|
//! | no valid frame | the end of the log, or a torn write | the log ends there |
//! | frames written before the hole's fsync ended | a torn write | these *orphans* are erased |
//! | a frame written after that fsync | damage | the log does not open |
//!
//! Orphans occur only among the overlapping [frames](super::frame) of earlier releases.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::Fault;

use super::frame::{self, Frame};
use super::index::JournalIndex;
use super::segment::{HEADER_SIZE, Segment};
use crate::log::record::RECOVERY_HINT;

/// The read-ahead size, because entries are mostly read in sequence.
const WINDOW_BYTES: usize = 64 << 10;

/// The end of a journal.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JournalEnd {
    /// Number of the next frame.
    pub(super) next: u64,
    /// Offset of the next frame in the last segment.
    pub(super) at: usize,
    /// Size of the last segment's file in bytes.
    pub(super) capacity: usize,
}

/// What to do at a segment that does not continue the one before it.
pub(super) enum AtGap<'a> {
    /// Report damage.
    Fail,
    /// Forget the earlier segments, and store the path of the missing one here.
    Restart(&'a mut Option<PathBuf>),
}

/// Reads all frames in `dir`. An incomplete frame at the end is ignored, because it was never
/// acknowledged, and so are the frames that overlapped it. Anything else that is missing or invalid
/// is damage. If `writable` is set, the result is durable on return, so that new frames can follow.
pub(super) fn read_all(
    dir: &Path,
    writable: bool,
    mut at_gap: AtGap<'_>,
) -> Result<(JournalIndex, JournalEnd), Fault> {
    let read_error = |error: io::Error| Fault::disk(format!("read the log in {}", dir.display()), error);
    let segments = Segment::list(dir).map_err(read_error)?;
    let segment_count = segments.len();
    let first_frame = segments.first().map_or(1, |(number, _)| *number);
    let mut journal_index = JournalIndex::default();
    let mut end = JournalEnd { next: first_frame, ..JournalEnd::default() };

    for (position, (number, path)) in segments.into_iter().enumerate() {
        let damaged = |what: &str| {
            Fault::Damaged(format!("the log is damaged: {what} in {}. {RECOVERY_HINT}", path.display()))
        };
        let (segment, bytes) = Segment::open(&path, writable).map_err(read_error)?;
        let segment = segment.ok_or_else(|| damaged("invalid header"))?;

        // A segment is named after its first frame, so a missing segment shows as a gap.
        if number != end.next {
            let missing = Segment::path_in(dir, end.next);
            let AtGap::Restart(found) = &mut at_gap else {
                return Err(Fault::Damaged(format!("{} is missing. {RECOVERY_HINT}", missing.display())));
            };
            **found = Some(missing);
            journal_index = JournalIndex::default();
        }

        let salt = segment.salt;
        let segment = Arc::new(segment);
        journal_index.add_segment(segment.clone());
        end = JournalEnd { next: number, at: HEADER_SIZE, capacity: bytes.len() };
        let unsynced = index_frames(&segment, &bytes, &mut journal_index, &mut end)?;

        // A valid frame may follow a hole only if it was written while the hole was not yet
        // fsynced.
        let mut orphans = Vec::new();
        for (at, later) in frame::later_frames(salt, bytes.get(end.at..).unwrap_or_default(), end.next) {
            if later.first_unsynced() > end.next {
                return Err(damaged(&format!("invalid frame at byte {}", end.at)));
            }
            orphans.push(end.at + at);
        }

        // The first frame of a segment repeats the metadata records, and earlier segments are
        // deleted only after it is durable. So if both are missing, that frame is damaged.
        let has_frames = end.next > number;
        if !has_frames && number > 1 && journal_index.metadata().is_empty() {
            return Err(damaged("invalid first frame"));
        }

        let is_last_segment = position + 1 == segment_count;
        if writable && is_last_segment {
            let valid = &bytes[..end.at.min(bytes.len())];
            make_end_durable(&segment, valid, unsynced, &orphans).map_err(read_error)?;
        }
    }
    Ok((journal_index, end))
}

/// Adds the consecutive valid frames in the `bytes` of a segment to the index, and moves `end`
/// past them. Returns the offset of the first frame that may not be durable, if there are frames.
fn index_frames(
    segment: &Segment,
    bytes: &[u8],
    journal_index: &mut JournalIndex,
    end: &mut JournalEnd,
) -> Result<Option<usize>, Fault> {
    let first_number = end.next;
    let mut offsets = Vec::new();
    let mut last = None;
    while let Some(rest) = bytes.get(end.at..)
        && let Some(frame) = frame::read(segment.salt, rest)
        && frame.number == end.next
    {
        journal_index.add_frame(frame.changes, end.at + Frame::HEADER_SIZE)?;
        offsets.push(end.at);
        end.next += 1;
        end.at += frame.size();
        last = Some(frame);
    }

    let Some(last) = last else { return Ok(None) };
    let synced_frames = last.first_unsynced().saturating_sub(first_number);
    Ok(Some(offsets[synced_frames as usize]))
}

/// Makes the `valid` bytes of the last segment durable from the offset `unsynced` on, and erases
/// the frames at the offsets `orphans`, which follow a hole.
fn make_end_durable(
    segment: &Segment,
    valid: &[u8],
    unsynced: Option<usize>,
    orphans: &[usize],
) -> io::Result<()> {
    // After a failed fsync, these frames may be only in the page cache, which considers them clean.
    // So they must be written again.
    if let Some(at) = unsynced {
        segment.file.write_all_at(&valid[at..], at as u64)?;
    }

    // Erase the orphans, or a new frame that fills the hole would make them a part of the log.
    for at in orphans {
        segment.file.write_all_at(&[0; Frame::HEADER_SIZE], *at as u64)?;
    }

    segment.file.sync_data()
}

/// A part of a segment that was read at once.
#[derive(Default)]
pub(super) struct ReadBuffer {
    segment: Option<Arc<Segment>>,
    /// The offset of `bytes` in that segment.
    start: usize,
    bytes: Vec<u8>,
}

impl ReadBuffer {
    /// The record whose length field is at offset `at`.
    pub(super) fn record(&mut self, segment: &Arc<Segment>, at: usize) -> io::Result<&[u8]> {
        let length =
            self.bytes(segment, at, 8)?.first_chunk().map_or(0, |length| u64::from_le_bytes(*length));
        self.bytes(segment, at + 8, usize::try_from(length).unwrap_or(usize::MAX))
    }

    /// Returns `length` bytes from offset `at`, and refills the buffer if it lacks any of them.
    fn bytes(&mut self, segment: &Arc<Segment>, at: usize, length: usize) -> io::Result<&[u8]> {
        let is_buffered = self.segment.as_ref().is_some_and(|buffered| Arc::ptr_eq(buffered, segment))
            && at >= self.start
            && (at - self.start).checked_add(length).is_some_and(|end| end <= self.bytes.len());
        if !is_buffered {
            let left =
                usize::try_from(segment.file.metadata()?.len()).unwrap_or(usize::MAX).saturating_sub(at);
            if length > left {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.bytes.resize(length.max(WINDOW_BYTES).min(left), 0);
            // The buffer has no valid content until the read succeeds.
            self.segment = None;
            segment.file.read_exact_at(&mut self.bytes, at as u64)?;
            self.segment = Some(segment.clone());
            self.start = at;
        }

        let from = at - self.start;
        Ok(&self.bytes[from..from + length])
    }
}
