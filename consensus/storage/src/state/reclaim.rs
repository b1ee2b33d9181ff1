//! Frees the disk space of deleted records while a disk is low, or if blob files are bloated.
//!
//! A delete only adds a tombstone to RocksDB. The record stays until a compaction merges the two,
//! and compactions are triggered by new data, which an idle or nearly full disk does not get. So
//! this task compacts the state manually. A disk is *low* when it has less than its reserve of free
//! space. Blob files hold the large records, and are *bloated* when they are much larger than the
//! whole state in memory.
//!
//! A *pass* compacts the whole state in *slices*, key ranges of one file each, so that each step
//! needs little space and frees some at once. It begins where znodes were last deleted,
//! because a whole pass over a large state takes minutes.

use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use proto::limits::DISK_CHECK_INTERVAL;
use runtime::Fault;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::StateStore;
use super::database::Database;
use crate::disk_space::DiskSpace;
use crate::replica::Replica;

/// The least garbage that is worth a pass, in the units of `SpaceGuard::unit`. It is half of what a
/// low disk must free to recover.
const GARBAGE_UNITS_MIN: u64 = 4;

/// The shortest time between two passes without further deletes. The first one may have freed
/// nothing, because a backup was still reading the records or the disk was full.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

/// Runs until the store closes.
pub async fn reclaim_space(store: StateStore, disk_space: Arc<DiskSpace>, replica: Arc<Replica>) {
    let garbage_min = GARBAGE_UNITS_MIN * disk_space.state.unit();
    // The largest size of the state since the last pass began.
    let mut peak = 0;
    let mut last_step: Option<Instant> = None;
    let mut repeats = Repeats::default();
    let mut pass = Pass::default();

    loop {
        if pass.is_done() {
            sleep(DISK_CHECK_INTERVAL).await;
        }

        // Each deletion adds to the history, which would hide that the state has shrunk.
        let stats = replica.read(Machine::stats);
        let live = stats.state_bytes + stats.watches_bytes;
        peak = peak.max(live);
        let is_urgent = disk_space.is_low();
        // While the disk has room, only bloated blob files are worth a new pass. They also hold
        // the history of multis and of long paths, which is no garbage.
        if pass.is_done() && !is_urgent && blob_bytes(&store).await < 2 * (stats.total_bytes() + garbage_min)
        {
            repeats = Repeats::default();
            continue;
        }

        let Some(database) = store.written_database().await else { return };

        // Both signs of garbage are needed: `has_shrunk` misses overwritten records, and
        // `is_bloated` misses garbage in files that compress well.
        let has_shrunk = peak - live >= garbage_min;
        let is_bloated = database.file_bytes() >= live + garbage_min;
        let pause = if is_urgent || has_shrunk { REPEAT_AFTER } else { repeats.pause() };
        let is_repeat_due = pass.is_done() && last_step.is_none_or(|at| at.elapsed() >= pause);
        let starts_pass = (has_shrunk && is_urgent) || (is_bloated && is_repeat_due);
        if starts_pass {
            peak = live;
            repeats.pass_begins(database.file_bytes(), is_urgent || has_shrunk);
        } else if pass.is_done() {
            continue;
        }

        let step = move || pass.step(&database, starts_pass).map(|()| (pass, database.file_bytes()));
        // The next flush for Raft reports a failed disk.
        let Ok((rest, file_bytes)) = runtime::blocking(step).await else { return };
        pass = rest;
        if pass.is_done() {
            repeats.pass_ends(file_bytes);
        }
        last_step = Some(Instant::now());
    }
}

/// Bytes in blob files that no compaction has found to be garbage.
async fn blob_bytes(store: &StateStore) -> u64 {
    let store = store.clone();
    let measure = move || Ok(store.database().map_or(0, |database| database.blob_files().live_bytes()));
    runtime::blocking(measure).await.unwrap_or(0)
}

/// Doubles the pause after each pass that has freed little. Files can look bloated without any
/// garbage: the memory has a large ACL once, but each record has its own copy.
#[derive(Debug, Default)]
struct Repeats {
    /// The passes in a row that have freed less than a quarter of the files.
    in_vain: u32,
    bytes_before: u64,
}

impl Repeats {
    const fn pass_begins(&mut self, file_bytes: u64, has_new_cause: bool) {
        self.bytes_before = file_bytes;
        if has_new_cause {
            self.in_vain = 0;
        }
    }

    const fn pass_ends(&mut self, file_bytes: u64) {
        self.in_vain = if file_bytes > self.bytes_before / 4 * 3 { self.in_vain + 1 } else { 0 };
    }

    const fn pause(&self) -> Duration {
        REPEAT_AFTER.saturating_mul(2_u32.saturating_pow(self.in_vain))
    }
}

/// One compaction of the whole state.
#[derive(Debug, Default)]
struct Pass {
    /// The sorted first keys of the slices. Each slice ends where the next one begins.
    starts: Vec<Vec<u8>>,
    /// The numbers of the slices that are not compacted yet.
    pending: Vec<usize>,
}

impl Pass {
    /// Creates a pass from the first keys of the files. The first slice starts at the empty key.
    fn over(boundaries: Vec<Vec<u8>>) -> Self {
        let starts: Vec<_> = [Vec::new()].into_iter().chain(boundaries.into_iter().skip(1)).collect();
        Self { pending: (0..starts.len()).collect(), starts }
    }

    fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Compacts the next slice. With `starts_pass`, all slices are due again.
    fn step(&mut self, database: &Database, starts_pass: bool) -> Result<(), Fault> {
        if starts_pass {
            database.flush()?;
            *self = Self::over(database.file_boundaries());
        }

        if let Some(slice) = self.take_nearest(&database.last_deleted()) {
            database.compact(&self.starts[slice], self.starts.get(slice + 1).map(Vec::as_slice))?;
        }

        if self.is_done() {
            info!(bytes = database.file_bytes(), "state compacted to free disk space");
        }
        Ok(())
    }

    /// Takes the pending slice that has this key, or else the nearest one.
    fn take_nearest(&mut self, key: &[u8]) -> Option<usize> {
        let wanted = self.starts.partition_point(|start| start.as_slice() <= key).saturating_sub(1);
        let nearest = (0..self.pending.len()).min_by_key(|at| self.pending[*at].abs_diff(wanted))?;
        Some(self.pending.remove(nearest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_that_free_nothing_become_rare_until_there_is_garbage() {
        let mut repeats = Repeats::default();
        let mut pause_after = |before, after, has_new_cause| {
            repeats.pass_begins(before, has_new_cause);
            repeats.pass_ends(after);
            repeats.pause().as_secs()
        };
        assert_eq!([(); 4].map(|()| pause_after(400, 390, false)), [20, 40, 80, 160]);
        assert_eq!(pause_after(400, 400, true), 20);
        assert_eq!(pause_after(400, 200, false), 10);
    }

    #[test]
    fn pass_spreads_from_the_last_delete_over_all_slices() {
        let order = |boundaries: &[&str], deleted: &str| -> Vec<usize> {
            let mut pass = Pass::over(boundaries.iter().map(|key| key.as_bytes().to_vec()).collect());
            std::iter::from_fn(|| pass.take_nearest(deleted.as_bytes())).collect()
        };
        let boundaries = ["b", "d", "f", "h", "j"];
        assert_eq!(order(&boundaries, "i"), [3, 2, 4, 1, 0]);
        assert_eq!(order(&boundaries, "z"), [4, 3, 2, 1, 0]);
        assert_eq!(order(&boundaries, ""), [0, 1, 2, 3, 4]);
        assert_eq!(order(&[], "i"), [0]);
    }
}
