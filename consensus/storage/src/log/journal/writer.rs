//! Appends frames to the journal, and starts a new segment when the current one is full.
//!
//! A *frame* is one atomic write, and a *segment* is one file: see [`journal`](super).

use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use proto::limits::{DIRTY_BYTES_MAX, LOG_LARGE_FRAME_BYTES, LOG_SEGMENT_BYTES_MIN};
use runtime::Fault;
use rustix::fs::{FallocateFlags, fallocate};

use super::Journal;
use super::frame;
use super::reader::JournalEnd;
use super::segment::{HEADER_SIZE, JournalDir, Segment, SpareFile};
use super::segment_pool::SegmentPool;
use crate::disk_space::SpaceGuard;
use crate::log::disk::Disk;
use crate::log::write_batch::LogBatch;

/// The only writer of a journal.
pub(in crate::log) struct JournalWriter {
    journal: Journal,
    /// The segment that is being written.
    segment: Arc<Segment>,
    /// Position of the next frame.
    end: JournalEnd,
    segment_pool: SegmentPool,
    /// Largest size of a segment in bytes.
    segment_bytes_max: usize,
    /// A pause after each fsync, with which benchmarks simulate a slower disk.
    sync_delay: Duration,
    /// Buffer for frames, kept to reuse its memory.
    frame: Vec<u8>,
    /// A moving average of the size of frames.
    usual_frame_bytes: usize,
    /// Retries writes while the disk is full.
    guard: Arc<SpaceGuard>,
}

impl JournalWriter {
    /// Continues at the `end` of a journal. `sync_delay` is added to each fsync.
    pub(super) fn new(
        journal: Journal,
        dir: JournalDir,
        mut end: JournalEnd,
        sync_delay: Duration,
        segment_bytes_max: usize,
    ) -> io::Result<Self> {
        let segment_pool = SegmentPool::new(dir);
        let last = journal.0.index.lock().last_segment().cloned();
        let segment = match last {
            Some(last) => last,
            None => {
                let spare = SpareFile::create(segment_pool.dir(), LOG_SEGMENT_BYTES_MIN)?;
                continue_in(&journal, &segment_pool, spare, LOG_SEGMENT_BYTES_MIN, &mut end)?
            }
        };

        segment.record_as_newest();

        Ok(Self {
            journal,
            segment,
            end,
            segment_pool,
            segment_bytes_max,
            sync_delay,
            frame: Vec::new(),
            usual_frame_bytes: 0,
            guard: Arc::default(),
        })
    }

    /// Lets writes wait while the disk is full.
    pub(in crate::log) fn set_guard(&mut self, guard: Arc<SpaceGuard>) {
        self.guard = guard;
    }

    /// A reader of the same journal.
    pub(in crate::log) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Encodes a batch as the next frame. Returns the range of its changes in the buffer.
    fn encode(&mut self, batch: &LogBatch) -> Range<usize> {
        let journal_index = self.journal.0.index.lock();
        // The first frame of a segment repeats the metadata records, because earlier segments can
        // be deleted.
        let is_first_frame = self.end.at == HEADER_SIZE;
        let metadata = is_first_frame.then(|| journal_index.metadata()).into_iter().flatten();
        frame::encode(self.segment.salt, self.end.next, metadata, batch, &mut self.frame)
    }

    /// Prepares the file of the next segment in the background. So the log can continue for a while
    /// when the disk is full or no more files can be opened.
    pub(in crate::log) fn prepare_next_segment(&self) {
        self.segment_pool.request(self.next_capacity(), self.usual_frame_bytes >= LOG_LARGE_FRAME_BYTES);
    }

    /// Starts the next segment.
    fn start_segment(&mut self) -> io::Result<()> {
        self.segment = loop {
            let prepared = self.segment_pool.take();
            let was_prepared = prepared.is_some();
            let capacity = prepared.as_ref().map_or_else(|| self.next_capacity(), |spare| spare.capacity);
            // Filling a new file first would take longer than writing to an empty one.
            let spare = prepared.map_or_else(|| SpareFile::create(self.segment_pool.dir(), 0), Ok)?;

            match continue_in(&self.journal, &self.segment_pool, spare, capacity, &mut self.end) {
                // A spare may have waited for weeks, and a cleanup job may have deleted it.
                Err(error) if was_prepared && error.kind() == io::ErrorKind::NotFound => {}
                installed => break installed?,
            }
        };

        self.segment.record_as_newest();
        self.prepare_next_segment();
        Ok(())
    }

    /// Size of the next segment in bytes: twice that of the current one, up to the limit.
    fn next_capacity(&self) -> usize {
        self.end.capacity.saturating_mul(2).clamp(LOG_SEGMENT_BYTES_MIN, self.segment_bytes_max)
    }

    /// Writes and fsyncs the changes as the next frame. Returns their range in the buffer. After an
    /// error it can be called again, and then overwrites the incomplete frame.
    fn write_frame(&mut self, batch: &LogBatch) -> io::Result<Range<usize>> {
        let mut changes = self.encode(batch);

        // A segment has at least one frame, of any size.
        let is_first_frame = self.end.at <= HEADER_SIZE;
        let fits = self.end.at + self.frame.len() <= self.end.capacity;
        if !fits && !is_first_frame {
            self.start_segment()?;
            changes = self.encode(batch);
        }

        self.segment.file.write_all_at(&self.frame, self.end.at as u64)?;
        self.segment.file.sync_data()?;
        if !self.sync_delay.is_zero() {
            std::thread::sleep(self.sync_delay);
        }
        Ok(changes)
    }

    /// Moves the end past the frame in the buffer, and adds its `changes` to the index.
    fn advance(&mut self, changes: Range<usize>) -> Result<(), Fault> {
        self.guard.record_write(self.frame.len() as u64);
        let at = self.end.at + changes.start;
        self.journal.0.index.lock().add_frame(&self.frame[changes], at)?;
        self.usual_frame_bytes = (15 * self.usual_frame_bytes + self.frame.len()) / 16;
        self.end.next += 1;
        self.end.at += self.frame.len();
        Ok(())
    }
}

/// Continues the journal in this file, up to `capacity` bytes.
fn continue_in(
    journal: &Journal,
    segment_pool: &SegmentPool,
    spare: SpareFile,
    capacity: usize,
    end: &mut JournalEnd,
) -> io::Result<Arc<Segment>> {
    let segment = Arc::new(spare.install(segment_pool.dir(), end.next)?);
    journal.0.index.lock().add_segment(segment.clone());
    *end = JournalEnd { next: end.next, at: HEADER_SIZE, capacity };
    Ok(segment)
}

impl Disk for JournalWriter {
    /// Fsyncs every write: its frame proves that all frames before it are durable.
    fn write(&mut self, batch: LogBatch, _sync: bool) -> Result<(), Fault> {
        let guard = self.guard.clone();
        let mut attempts = 0;
        let changes = guard.retry(|| {
            attempts += 1;
            self.write_frame(&batch).map_err(|error| {
                Fault::disk(format!("write the log in {}", self.segment_pool.dir().path().display()), error)
            })
        })?;

        let was_disk_full = attempts > 1;
        if was_disk_full {
            // Allocate space for the next frames now, because another program would take the rest
            // of the ballast that was freed for this frame. The disk may be full again already.
            let ahead = (self.end.capacity.saturating_sub(self.end.at) as u64).min(DIRTY_BYTES_MAX / 2);
            let _best_effort =
                fallocate(&self.segment.file, FallocateFlags::empty(), self.end.at as u64, ahead);
        }
        self.advance(changes)
    }

    fn restore_deleted_files(&mut self) -> Result<(), Fault> {
        for segment in self.journal.deleted_segments() {
            let file = segment.path().display();
            let failed = |error| Fault::disk(format!("restore {file}, which was deleted"), error);
            self.guard.retry(|| segment.restore(self.segment_pool.dir()).map_err(failed))?;
            tracing::warn!(
                %file,
                "a segment of the log was deleted, and has been written again; keep cleanup jobs away from \
                 `dataLogDir`"
            );

            // The open file is still the deleted one, so the next frame needs a new segment.
            if Arc::ptr_eq(&segment, &self.segment) {
                self.end.capacity = self.end.at;
            }
        }
        self.journal.restore_lock()
    }

    fn free(&mut self) -> Result<(), Fault> {
        // Larger segments are left from a higher `corral.logMaxMiB`, or from a single large frame.
        let reusable_sizes = self.end.capacity as u64..=self.segment_bytes_max as u64;
        loop {
            let unused = self.journal.0.index.lock().remove_unused_segment();
            let Some(segment) = unused else { return Ok(()) };

            let failed = |error| Fault::disk("delete a segment of the log", error);
            self.guard.retry(|| self.segment_pool.recycle(&segment, &reusable_sizes).map_err(failed))?;
        }
    }
}
