//! Transfers the state at one position of the log to another member.
//!
//! A member needs a snapshot if the log no longer contains its next entry. No dump is made: the
//! sender reads a consistent view of its state on disk while writes continue. The receiver writes a
//! second state, which replaces its own when it is complete.
//!
//! During the transfer the receiver has two trees in memory, but only one watch history. At the end
//! it frees the old history, and then reads the new one from disk.
//!
//! # The path of a snapshot
//!
//! 1. On the leader, openraft calls `get_current_snapshot` in `apply/mod.rs`. It receives a
//!    [`SnapshotHandle`] (`source.rs`), which refers to a read view of the state.
//! 2. `peer/client/send_snapshot.rs` reads the view in chunks, and turns them into a gRPC stream.
//! 3. On the receiver, `peer/receive_snapshot.rs` passes the chunks to a [`SnapshotReceiver`]
//!    (`receive.rs`), which writes the second state and verifies the checksum.
//! 4. `peer/server/mod.rs` hands the complete snapshot to openraft.
//! 5. openraft calls `install_snapshot` in `apply/mod.rs`. There `Applier::replace_state` installs
//!    the new state, first on disk and then in memory.
//!
//! `transfer_log.rs` logs the progress on both sides. `backup.rs` streams the same chunks as a
//! backup file.

pub mod backup;
mod receive;
mod source;
mod transfer_log;

pub use receive::SnapshotReceiver;
pub use source::{Checksum, SnapshotHandle};
pub use transfer_log::TransferLog;

/// The snapshot type of openraft.
pub type Snapshot = openraft::alias::SnapshotOf<crate::raft::types::TypeConfig, SnapshotHandle>;

#[cfg(test)]
mod tests;
