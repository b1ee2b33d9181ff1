//! Fsyncs a frame while the fsyncs of earlier frames are still running (`corral.overlapSyncs`).
//!
//! A *frame* is one write to the log, and a *segment* is one of its files: see [`journal`](super).
//!
//! A network volume takes a millisecond or more for a write, but serves many at once. Linux lets
//! fsyncs of one file overlap, and reports their errors, only under three conditions:
//!
//! * **Frames share no page.** An fsync waits until a page is written before it writes that page
//!   again. So each frame is padded to the end of its page.
//! * **Frames share no folio**, which is a group of pages that the page cache treats as one. The
//!   reason is the same. Filling or reading a segment leaves folios of many pages. So the segment
//!   is evicted from the page cache, and read-ahead is turned off.
//! * **Fsyncs share no open file.** A write error is reported once per open file. Otherwise the
//!   fsync of one frame could consume the error of another, whose own fsync would then succeed.
//!
//! The setting is off by default. Where an fsync flushes a cache, each one waits for the others
//! anyway. More of them also use up the I/O operations that a cloud volume allows, which a member
//! cannot see.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use proto::limits::LOG_SYNCS_IN_FLIGHT_MAX;
use rustix::fs::{Advice, fadvise};

use super::segment::Segment;
use super::sync_queue::SyncQueue;
use crate::Fault;
use crate::disk_space::SpaceGuard;
use crate::log::disk::Completion;

/// The fsyncs in flight. All belong to the last segment.
pub(super) struct OverlappingSyncs {
    queue: SyncQueue,
    /// The last segment, opened once for each thread of the queue. Empty until it is needed.
    files: Vec<Arc<File>>,
    /// Retries an fsync that fails because the disk is full.
    guard: Arc<SpaceGuard>,
    /// A pause after each fsync (`corral.syncDelayMs`), with which benchmarks simulate a slower
    /// disk. It is zero otherwise.
    delay: Duration,
}

impl OverlappingSyncs {
    /// Starts the threads. Each fsync is followed by a pause of `delay`, to simulate a slower disk.
    pub(super) fn new(guard: Arc<SpaceGuard>, delay: Duration) -> io::Result<Self> {
        Ok(Self { queue: SyncQueue::new()?, files: Vec::new(), guard, delay })
    }

    /// Waits until another fsync can start. Returns the number of fsyncs in flight, or `None` if
    /// one has failed.
    pub(super) fn wait_for_thread(&self) -> Option<u8> {
        let in_flight = self.queue.wait_for_at_most(LOG_SYNCS_IN_FLIGHT_MAX - 1).ok()?;
        u8::try_from(in_flight).ok()
    }

    /// Waits until all frames are durable.
    pub(super) fn wait_for_all(&self) -> Result<(), Fault> {
        self.queue.wait_for_at_most(0).map(drop)
    }

    /// Opens the last segment, unless it is open. This must precede the write of a frame, because
    /// a file can miss the errors that occurred before it was opened.
    pub(super) fn open_segment(&mut self, segment: &Segment) -> io::Result<()> {
        if self.files.is_empty() {
            let files = (0..LOG_SYNCS_IN_FLIGHT_MAX).map(|_| segment.reopen().map(Arc::new));
            self.files = files.collect::<io::Result<_>>()?;

            // Turn off read-ahead, and evict the segment. If that fails, the fsyncs are only
            // slower.
            for advice in [Advice::Random, Advice::DontNeed] {
                let _best_effort = fadvise(&segment.file, 0, None, advice);
            }
        }
        Ok(())
    }

    /// Closes the files of a segment that is full.
    pub(super) fn close_segment(&mut self) {
        self.files.clear();
    }

    /// Starts the fsync of `frame`, which was written to the open segment at offset `at`. Calls
    /// `done` when this frame and all earlier ones are durable, or one of them has failed.
    pub(super) fn start(&mut self, frame: Vec<u8>, at: usize, done: impl Completion) {
        let file = self.files[self.queue.next_thread()].clone();
        let mut is_retry = false;
        let mut attempt = move || {
            // Some file systems find the disk full only at the fsync, and then discard the data.
            if is_retry {
                file.write_all_at(&frame, at as u64)?;
            }
            is_retry = true;
            file.sync_data()
        };

        let guard = self.guard.clone();
        let delay = self.delay;
        let sync = move || {
            guard.retry(|| attempt().map_err(|error| Fault::disk("write the log", error)))?;
            std::thread::sleep(delay);
            Ok(())
        };
        self.queue.start(sync, done);
    }
}
