//! Stores the replicated state on disk, asynchronously.
//!
//! Clients read the state in memory, never this copy. The copy exists so that the log can be
//! purged, and so that other members can receive the state without a dump. It is a RocksDB database
//! with the records of the state machine. Each write also contains its position in the log. So the
//! disk always has the state at one position of the log, a little behind the memory. The database
//! has no write-ahead log, because the Raft log serves as one. [`options`] has its other settings.
//!
//! The rest of the crate uses [`StateStore`]. Its [`backend`] is [`disk_store`], or `simulated` in
//! the simulation.
//!
//! # One change
//!
//! 1. Apply takes the changed records from the state machine after whole entries.
//! 2. The [`write_buffer`] collects them until they are old or large enough, and then they are
//!    queued for the state thread. Apply waits only if that queue is full.
//! 3. The thread writes the changes and their position in one atomic batch ([`database`]). [`keys`]
//!    and [`record`] define the bytes. The history of many transactions shares one record
//!    ([`history_pack`], [`history_codec`]), and large records go to [`blob_files`].
//! 4. The batch is now in RocksDB's memory, and a crash would lose it. When openraft asks for a
//!    snapshot, the database is flushed. [`durable`] records the position, and the log may be
//!    purged up to there.
//! 5. At the next start, [`load`] builds the state machine from all records ([`scan`]), and
//!    openraft applies the log from the stored position on.
//!
//! # The whole state
//!
//! A [`read_view`] shows the state at one position while writes continue. Snapshots, backups and
//! the comparison of members ([`digest`]) use one.
//!
//! A snapshot from another member goes into a second database, as [`sst_files`] that RocksDB
//! ingests unchanged. One rename makes that database the current one ([`directory`]), so a crash
//! leaves the old state or the new one. [`offline`] reads or creates the state of a stopped member.
//! While a disk is low, [`reclaim`] frees the space of deleted records.

mod acl;
mod backend;
mod batch;
mod blob_files;
mod database;
mod deletions_codec;
pub mod digest;
mod directory;
mod disk_store;
pub mod durable;
mod history_codec;
mod history_pack;
mod keys;
mod load;
mod offline;
mod options;
mod position;
mod read_view;
mod reclaim;
mod record;
mod scan;
#[cfg(any(test, feature = "simulation"))]
pub mod simulated;
mod sst_files;
mod write_buffer;

use std::sync::Weak;
use std::time::{Duration, Instant};

pub(crate) use backend::{PendingView, ReadView, SnapshotWriter};
pub use backend::{ReceivedSnapshot, StateStore};
pub use blob_files::collect_garbage;
pub(crate) use load::decode_record;
pub(crate) use offline::{StagedState, database_dirs};
pub use offline::{create, exists_in, progress, read};
pub use position::AppliedPosition;
pub use reclaim::reclaim_space;

/// Waits up to 5 seconds until the database is closed, so that the next process can open it.
pub fn wait_until_closed(in_use: &Weak<()>, name: &str) {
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
pub mod tests;
