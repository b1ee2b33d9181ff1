//! Detects diverged logs, which can arise when a disk is replaced by an old copy.
//!
//! Raft assumes that two entries with the same term and index are equal, and so are all entries
//! before them. It also assumes that a leader has every committed entry. Both hold only as long as
//! no member forgets a vote or an acknowledgement. Members that start from copies do forget: they
//! elect a leader that lacks committed entries, and may use a term twice. A returning member would
//! then apply the new log on top of a state that came from a different one.
//!
//! # The evidence
//!
//! * Each entry has a [`fingerprint`], which every member computes for itself. Nothing is added to
//!   the log, so it does not matter which build has led.
//! * [`entries`] keeps the fingerprints of the whole log in memory.
//! * [`applied`] travels with the state, on disk and in snapshots. It remembers where the latest
//!   terms began, which is the evidence for entries that are purged.
//! * A [`HashedLogId`] is a log id with this evidence. [`Lineage`] creates and checks them. Members
//!   send them to each other as the protobuf message `HashedLogId`.
//!
//! # A member returns with a diverged log
//!
//! 1. It asks for pre-votes. Each reply carries the hashed log id of the voter's last committed
//!    entry. The candidate lacks that entry, and so does not count the reply.
//! 2. The leader connects. Each request carries the hashed log ids of the previous entry and of a
//!    committed one. If either contradicts the member's log, the member rejects the leader before
//!    openraft sees the request.
//! 3. Each heartbeat reply carries the id of the member's last committed entry. If the leader lacks
//!    that entry, it sends no entries and does not count the member toward its quorum.
//! 4. Whoever detects the divergence records it in [`differences`], which the status shows.
//! 5. The leader proves that a majority follows it, and asks the member to move its data aside. The
//!    member restarts with a new log, and the leader fills it.
//!
//! So the majority's log wins, even if it is shorter. Without such a majority no member serves, and
//! the operator must choose. Steps 1 to 3 are in `peer/divergence_check.rs`, and the leader's part
//! of step 5 is in `bootstrap/diverged_logs.rs`.

mod announced;
mod applied;
mod differences;
mod entries;
mod fingerprint;
mod judge;

pub use announced::AnnouncedCommit;
pub(crate) use applied::AppliedLineage;
pub use differences::Differences;
pub(crate) use entries::EntryFingerprints;
pub use fingerprint::HashedLogId;
pub use judge::Lineage;

#[cfg(test)]
mod tests;
