//! Protects the log and state files from cleanup jobs, such as `find -mtime +7 -delete`.
//!
//! Most of these files are written once, but are needed for weeks. So this task keeps their
//! timestamps fresh. If files are deleted anyway, it makes the log and the state rewrite them.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proto::limits::DISK_CHECK_INTERVAL;
use runtime::Fault;
use runtime::metronome::Metronome;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use storage::log::LogStore;
use storage::offline::DataDirs;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::apply::ApplyLock;
use crate::node::RaftNode;

/// Pause between two refreshes of the timestamps. Cleanup jobs count in days.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// The files of a running member, and the parts that can rewrite them.
pub(super) struct CleanupGuard {
    pub(super) node: Arc<RaftNode>,
    pub(super) dirs: DataDirs,
    pub(super) log: LogStore,
    pub(super) apply_lock: ApplyLock,
}

impl CleanupGuard {
    /// Runs until the member stops.
    pub(super) async fn run(self, metronome: Metronome) {
        let restore_log = async {
            while self.log.restore_deleted_files().await.is_ok() {
                metronome.next_beat(DISK_CHECK_INTERVAL).await;
            }
        };
        let restore_state = async {
            while self.restore_state().await.is_ok() {
                metronome.next_beat(DISK_CHECK_INTERVAL).await;
            }
        };
        let renew_regularly = async {
            while self.renew_times().await.is_ok() {
                sleep(RENEWAL_INTERVAL).await;
            }
        };

        tokio::join!(restore_log, restore_state, renew_regularly);
    }

    /// Rewrites the state from memory if one of its files was deleted. Otherwise the loss
    /// would show only at the next start, when the last copy is gone.
    async fn restore_state(&self) -> Result<(), Fault> {
        let Some(database) = self.node.store.database() else { return Ok(()) };
        if !runtime::blocking(move || Ok(database.has_lost_files())).await? {
            return Ok(());
        }

        let _lock = self.apply_lock.lock().await;
        self.node.store.rewrite(self.node.replica.clone()).await?;
        warn!(
            directory = %self.dirs.state.display(),
            "files were deleted, and the state has been written again; keep cleanup jobs away from `dataDir`"
        );
        Ok(())
    }

    async fn renew_times(&self) -> Result<(), Fault> {
        let dirs = self.dirs.clone();
        runtime::blocking(move || {
            renew_times(&dirs.log);
            renew_times(&dirs.state);
            Ok(())
        })
        .await
    }
}

/// Sets the timestamps of all files under `dir` to the current time.
fn renew_times(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            renew_times(&path);
        } else if let Err(error) = touch(&path) {
            // The member itself deletes files all the time.
            debug!(file = %path.display(), %error, "the time of a file was not renewed");
        }
    }
}

/// Updates the timestamps. This must not open the file, because closing a `LOCK` would release that
/// lock.
fn touch(file: &Path) -> io::Result<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    Ok(utimensat(CWD, file, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
