//! Defines the keys of the metadata records in the log.
//!
//! Each key is one byte, its *tag*. Tags are permanent: never reuse or renumber one. Tag 16
//! belonged to the entries of format 1.

/// The log format that this version writes, and the only one that it opens.
pub(super) const FORMAT: u64 = 2;

/// `tag` → format version: u64be
pub(super) const FORMAT_KEY: [u8; 1] = [1];

/// `tag` → id of the member that owns the log: u64be
pub(super) const MEMBER_KEY: [u8; 1] = [2];

/// `tag` → `state.Vote`; fsynced before the vote is answered
pub(super) const VOTE_KEY: [u8; 1] = [3];

/// `tag` → `state.Position` of the last purged entry
pub(super) const PURGED_KEY: [u8; 1] = [4];

/// `tag` → `state.Position` of the commit index; never ahead of the entries on disk
pub(super) const COMMITTED_KEY: [u8; 1] = [5];

/// `tag` → nothing, or the sum of the four flags below. The record exists until the member has
/// finished voter recovery, in which a member with a new log regains its vote. See
/// `docs/internals/voter-recovery.md`.
pub(super) const RECOVERY_KEY: [u8; 1] = [6];

/// This log replaces one with which the member may have voted.
pub(super) const MAY_HAVE_LOST_VOTES: u8 = 1;

/// The member knows the terms of enough peers, so its acknowledgements may count toward a quorum.
pub(super) const MAY_PROMISE: u8 = 2;

/// The log lacks no acknowledged write. Older builds ignore this flag.
pub(super) const CLEARED: u8 = 4;

/// The log began without a state, so all its content comes from a leader. Older builds ignore
/// this flag.
pub(super) const BEGAN_EMPTY: u8 = 8;

/// `tag` → cluster id: u64be; written as soon as the member knows it, and never changed by a
/// running member
pub(super) const CLUSTER_KEY: [u8; 1] = [7];

/// `tag` → pairs of member id and incarnation (the number that orders the logs of one member id):
/// u64be each; absent while all have the first one
pub(super) const INCARNATIONS_KEY: [u8; 1] = [8];

/// Never stored. A frame that overlaps earlier ones "deletes" a key with this tag, see
/// `journal::frame`.
pub(super) const OVERLAP_TAG: u8 = 9;

/// `tag` → `log.FileEdits`, see `membership/file_edits.rs`; older builds keep it unread
pub(super) const FILE_EDITS_KEY: [u8; 1] = [10];
