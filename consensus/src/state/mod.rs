//! Stores the replicated state on disk, asynchronously.
//!
//! After each entry, the changes go to a thread that writes them together with the position in the
//! log. So the disk always contains the state at one position of the log, a little behind the
//! memory. A start loads this state, and members that need more than the log contains receive it.
//! It has no write-ahead log of its own, because the Raft log serves as one.

mod acl;
mod backend;
mod database;
pub(crate) mod digest;
mod directory;
mod disk_store;
pub(crate) mod durable;
mod history_codec;
mod history_pack;
mod keys;
mod load;
mod offline;
mod read_view;
mod record;
mod scan;
#[cfg(any(test, simulation))]
pub(crate) mod simulated;
mod sst_files;
mod write_buffer;

use std::sync::Weak;
use std::time::{Duration, Instant};

pub(crate) use backend::{PendingView, ReadView, ReceivedSnapshot, SnapshotWriter, StateStore};
pub(crate) use database::AppliedPosition;
pub(crate) use load::decode_record;
pub(crate) use offline::{StateDraft, create, database_dirs, exists_in, progress, read};

/// Waits up to 5 seconds until the database is closed, so that the next process can open it.
pub(crate) fn wait_until_closed(in_use: &Weak<()>, name: &str) {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let start = Instant::now();
    while in_use.strong_count() > 0 {
        if start.elapsed() > TIMEOUT {
            tracing::warn!(database = name, "database still in use after the member has stopped");
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[cfg(test)]
pub(crate) mod tests;
