//! Protects the files of log and state from cleanup jobs, such as `find -mtime +7 -delete`.
//!
//! Most of these files are written once, and are needed for weeks. So this task keeps their times
//! recent. It also has the log write its deleted segments again.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use proto::limits::DISK_CHECK_INTERVAL;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use tokio::time::sleep;
use tracing::debug;

use crate::log::LogStore;
use crate::offline::DataDirs;
use crate::runtime;
use crate::runtime::metronome::Metronome;

/// Pause between two renewals of the times. Cleanup jobs count in days.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// Runs until the log stops.
pub(super) async fn run(dirs: DataDirs, log: LogStore, metronome: Metronome) {
    let restore_files = async {
        while log.restore_deleted_files().await.is_ok() {
            metronome.next_beat(DISK_CHECK_INTERVAL).await;
        }
    };

    let renew_regularly = async {
        loop {
            let dirs = dirs.clone();
            let renewed = runtime::blocking(move || {
                for dir in [dirs.log, dirs.state] {
                    renew_times(&dir);
                }
                Ok(())
            });
            if renewed.await.is_err() {
                return;
            }
            sleep(RENEWAL_INTERVAL).await;
        }
    };

    tokio::select! {
        biased;
        () = restore_files => {}
        () = renew_regularly => {}
    }
}

/// Sets the times of all files below `dir` to the present.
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

/// It must not open the file, because closing a `LOCK` would release that lock.
fn touch(file: &Path) -> io::Result<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    Ok(utimensat(CWD, file, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
