//! Runs a member that has no data yet, until it has taken over or has joined a takeover.
//!
//! [`follower`] is a thread that applies the leader's transactions to a mirror in memory. It finds
//! the leader by [`old_ensemble`], and reads from it through [`leader_link`]. [`supervisor`] writes
//! the mirror's changes to disk, answers the operator, and acts on the decisions.
//!
//! While the member is armed, it has an [`attempt`]. That gives the events of the follower and of
//! the [`quorum_watch`] to the [`proof`]. While the member has no leader, [`takeover_search`] asks
//! the other members whether one of them has taken over.
//!
//! Each member follows by itself. If one member passed the transactions on through Raft, they would
//! be part of the log's format and of apply for ever.

mod attempt;
mod follower;
mod inspection;
mod leader_link;
mod old_ensemble;
mod process_flags;
pub(super) mod proof;
mod quorum_login;
mod quorum_watch;
mod status;
mod supervisor;
mod takeover_search;

pub(super) use old_ensemble::OldEnsemble;
pub(super) use supervisor::run;
