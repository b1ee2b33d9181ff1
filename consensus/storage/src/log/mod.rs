//! Stores the Raft log on disk before it is acknowledged.
//!
//! The log holds the entries and a few metadata records, such as the vote, the commit index and the
//! cluster id ([`keys`]). It has two halves. [`LogStore`] is the half in memory, which openraft
//! calls. The other half is a thread that owns the files ([`writer`]). One queue connects them, and
//! changes reach the disk in the order of that queue: a vote before the entries of its term, a
//! truncation before the entries that replace the old ones. The thread writes the jobs that have
//! accumulated with one fsync. This is group commit, and it needs no timer.
//!
//! # One entry
//!
//! 1. openraft appends the entry. [`store`] puts it into the [`entry_cache`] and queues a job. The
//!    call does not wait for the fsync, so openraft can already send the entry to the followers. It
//!    waits only if the queue is full, or if too many bytes are not on disk yet.
//! 2. The thread collects the waiting jobs in a [`write_batch`]. Each entry gets a checksum that
//!    also covers its index ([`record`]). The commit index travels with the entries, and causes no
//!    fsync of its own.
//! 3. The [`journal`] writes the batch as one frame and fsyncs it. Only then does the thread tell
//!    openraft, which may now count this member toward the quorum of the entry.
//! 4. openraft reads the entry for each follower and to apply it, nearly always from the cache. An
//!    older entry is read from the journal, on a thread for blocking work.
//! 5. When the state on disk is durable beyond the entry, log compaction may
//!    purge it. [`size`] tells how far to purge a log that is too large. The journal frees the
//!    space in whole segments.
//!
//! # Start and failure
//!
//! [`open`] locks the directory and checks that the log belongs to this member. [`recovery`] then
//! reads and verifies all entries, so damage stops the member before it votes. While the disk is
//! full, the thread waits. After any other failed write or fsync it fails all later jobs, because
//! the data on disk is undefined. If segments were deleted, [`salvage()`] keeps the others.
//!
//! [`offline`] reads or creates the log of a stopped member. The simulation runs the same store and
//! collects the same batches, and `simulated` takes the place of the journal ([`disk`]).

mod disk;
mod entry_cache;
mod journal;
mod keys;
mod offline;
mod open;
mod record;
mod recovery;
mod salvage;
#[cfg(any(test, feature = "simulation"))]
pub mod simulated;
mod size;
mod store;
mod write_batch;
mod writer;

pub use offline::create;
pub(crate) use offline::{InitialLog, LogSummary, OfflineLog};
pub use open::Log;
pub use record::size as entry_size;
pub(crate) use salvage::{Salvaged, salvage};
pub use store::{CheckedLog, LogStart, LogStore, LogView};

#[cfg(test)]
mod tests;
