//! Transfers the state at one position of the log to another member.
//!
//! A member needs a snapshot if the log no longer contains its next entry. No dump is made: the
//! sender reads a consistent view of its state on disk while writes continue. The receiver writes a
//! second state, which replaces its own when it is complete.
//!
//! During the transfer the receiver has two trees in memory, but only one watch history. At the end
//! it frees the old history, and then reads the new one from disk.

pub(crate) mod backup;
mod receive;
mod source;
mod transfer_log;

pub(crate) use receive::SnapshotReceiver;
pub(crate) use source::{Checksum, SnapshotHandle};
pub(crate) use transfer_log::TransferLog;

/// The snapshot type of openraft.
pub(crate) type Snapshot = openraft::alias::SnapshotOf<crate::raft::types::TypeConfig, SnapshotHandle>;

#[cfg(test)]
mod tests;
