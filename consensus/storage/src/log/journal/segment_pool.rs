//! Prepares segment files in the background, before the journal needs them.
//!
//! Such a *spare* is either a new file with preallocated space, or a recycled segment whose entries
//! were purged. See [`segment`](super::segment).

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::limits::LOG_SPARE_SEGMENTS_MAX;
use runtime::lower_priority;

use super::segment::{JournalDir, Segment, SpareFile};

/// Files that are ready to become segments.
#[derive(Debug)]
pub(super) struct SegmentPool {
    dir: Arc<JournalDir>,
    state: Arc<Mutex<PoolState>>,
}

#[derive(Debug, Default)]
struct PoolState {
    ready: Vec<SpareFile>,
    in_progress: usize,
}

impl SegmentPool {
    pub(super) fn new(dir: JournalDir) -> Self {
        Self { dir: Arc::new(dir), state: Arc::default() }
    }

    /// The directory of the journal.
    pub(super) fn dir(&self) -> &JournalDir {
        &self.dir
    }

    /// Takes a file, if one is ready.
    pub(super) fn take(&self) -> Option<SpareFile> {
        self.state.lock().ready.pop()
    }

    /// Creates a file of `capacity` bytes in the background, unless one is ready or in progress.
    /// With `has_large_frames`, its space is only reserved instead of filled with zeros.
    pub(super) fn request(&self, capacity: usize, has_large_frames: bool) {
        let dir = self.dir.clone();
        let create = if has_large_frames { SpareFile::reserve } else { SpareFile::create };
        self.run_in_background(1, move || create(&dir, capacity));
    }

    /// Recycles a purged segment. Deletes it if there are enough files, or if its size is not among
    /// the `useful` ones.
    pub(super) fn recycle(&self, segment: &Segment, useful: &RangeInclusive<u64>) -> io::Result<()> {
        let path = match segment.retire(&self.dir) {
            // Another program has deleted it already.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            retired => retired?,
        };

        let dir = self.dir.clone();
        let spare_path = path.clone();
        let is_useful = useful.contains(&segment.file.metadata()?.len());
        let prepare = move || SpareFile::prepare(&dir, &spare_path);
        if is_useful && self.run_in_background(LOG_SPARE_SEGMENTS_MAX, prepare) {
            return Ok(());
        }
        std::fs::remove_file(path)
    }

    /// Runs `work` in the background, unless `files_max` files are ready or in progress. Returns
    /// whether it runs.
    fn run_in_background(
        &self,
        files_max: usize,
        work: impl FnOnce() -> io::Result<SpareFile> + Send + 'static,
    ) -> bool {
        {
            let mut state = self.state.lock();
            if state.ready.len() + state.in_progress >= files_max {
                return false;
            }
            state.in_progress += 1;
        }

        let state = self.state.clone();
        let done = move |result: io::Result<SpareFile>| {
            let mut state = state.lock();
            state.in_progress -= 1;
            match result {
                Ok(spare) => state.ready.push(spare),
                // The journal then creates its segments when it needs them.
                Err(error) => {
                    tracing::warn!(%error, "no segment prepared in advance; log writes may be slower");
                }
            }
        };

        let failed = done.clone();
        let thread = std::thread::Builder::new().name("log ahead".to_owned()).spawn(move || {
            lower_priority();
            done(work());
        });
        if let Err(error) = thread {
            failed(Err(error));
        }
        true
    }
}
