//! Decides what a member may do if its disk is empty, copied or from another ensemble.
//!
//! Raft assumes that no member ever forgets a vote or an entry. Operators break that assumption
//! every day: they replace disks, restore snapshots, clone machines, and start members without
//! their volumes. A member cannot tell any of that from its own disk, so it asks the others.
//!
//! This module has the rules and their state, and sends no message. The tasks that ask the peers
//! are in [`bootstrap`](crate::bootstrap), and [`election`](crate::election) enforces the results.
//!
//! | question | file |
//! |---|---|
//! | What does a member report about its disk? | [`disk`] |
//! | Does it bootstrap an ensemble, join one, wait or refuse? | [`decision`] |
//! | May a member with an empty disk vote or acknowledge? | [`voter_recovery`], [`assessment`] |
//! | May a restored member outvote the newest data? | [`commit_probe`] |
//! | Which peers must not receive leadership yet? | [`recovering_peers`] |
//! | What is the operator told meanwhile? | [`readiness`] |
//!
//! # A member returns with an empty disk
//!
//! 1. [`voter_recovery`] starts with all restrictions: the member neither votes, nor stands for
//!    election, nor counts toward a quorum.
//! 2. The member asks each peer for its [`Disk`]. [`decision::decide`] finds that the ensemble
//!    exists, and lets the member claim a new incarnation, so that the peers reject its old log.
//! 3. [`assess`] checks that the answers cover each term in which the member may have voted. The
//!    member leaves those terms ([`close_terms`]), and begins to acknowledge entries.
//! 4. When it has caught up with the leader, the restrictions end.
//!
//! `model` checks the decision in every state that three members can reach. A log that has diverged
//! from the others is detected later, on each request ([`lineage`](storage::lineage)).

mod assessment;
pub(crate) mod close_terms;
pub(crate) mod commit_probe;
pub(crate) mod decision;
mod disk;
#[cfg(test)]
mod model;
mod readiness;
pub(crate) mod recovering_peers;
pub(crate) mod voter_recovery;

pub(crate) use assessment::{PeerLogState, RecoveryAssessment, assess};
pub(crate) use disk::Disk;
pub use readiness::NotReadyReason;
pub(crate) use readiness::Readiness;
