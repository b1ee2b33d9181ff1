//! Proves that two members have one history, even if a disk was replaced by an old copy.
//!
//! Raft takes two entries with the same term and index for equal, and so all entries before them.
//! It also assumes that a leader has every committed entry. Both hold only while no member forgets
//! a vote or an acknowledgement. Members that start from copies do forget: they elect a leader that
//! lacks committed entries, and may use a term twice. A member that returns would then apply the
//! new log on top of its own history.
//!
//! # The evidence
//!
//! * Each entry has a [`fingerprint`], which every member computes for itself. Nothing is added to
//!   the log, so it does not matter which build has led.
//! * [`entries`] keeps the fingerprints of the whole log in memory.
//! * [`applied`] travels with the state, on disk and in snapshots. It remembers where the latest
//!   terms began, which is the evidence for entries that are purged.
//! * A [`HashedLogId`] is one entry with this evidence. [`Lineage`] creates and judges landmarks.
//!
//! # A member returns with another history
//!
//! 1. It asks for pre-votes. Each reply has the last committed landmark of the voter. The candidate
//!    lacks it, and so does not count the reply.
//! 2. The leader calls. Each request has the landmarks of the previous entry and of a committed
//!    one. The member rejects the leader if one contradicts its log, before openraft sees it.
//! 3. Each reply to a heartbeat has the member's last committed landmark. If the leader lacks it,
//!    the leader sends no entries and does not count the member for its quorum.
//! 4. Whoever has found the difference records it in [`differences`], which the status shows.
//! 5. The leader proves that a majority follows it, and asks the member to set its data aside. The
//!    member starts again with a new log, and the leader fills it.
//!
//! So the history of a majority wins, whichever is longer. Without such a majority no member
//! serves, and the operator chooses. `peer/divergence_check.rs` takes steps 1 to 3.

mod announced;
mod applied;
mod differences;
mod entries;
mod fingerprint;
mod judge;

pub(crate) use announced::AnnouncedCommit;
pub(crate) use applied::AppliedLineage;
pub(crate) use differences::Differences;
pub(crate) use entries::EntryFingerprints;
pub(crate) use fingerprint::HashedLogId;
pub(crate) use judge::Lineage;

#[cfg(test)]
mod tests;
