//! Runs a member that has no data yet, until it has taken over or has joined a takeover.
//!
//! The member follows ZooKeeper's leader as an observer, and keeps a copy of its tree and sessions,
//! the *mirror*. When ZooKeeper has stopped, the member *takes over*: it makes that copy the data
//! of a new ensemble. If its copy may be incomplete, it *joins* the members that have taken over.
//!
//! The [`follower`] is a thread that applies the leader's transactions to the mirror. It finds the
//! leader through [`old_ensemble`], and reads from it through [`leader_link`]. The [`supervisor`]
//! writes the mirror's changes to disk, answers the operator, and acts on the decisions.
//!
//! A member is *armed* when the operator has told it to take over as soon as ZooKeeper stops. It
//! then has an [`attempt`], which feeds the events of the follower and of the [`quorum_watch`] into
//! the [`proof`] that the mirror has ZooKeeper's last commit. While the member has no leader,
//! [`takeover_search`] asks the other members whether one of them has taken over.
//!
//! Each member follows ZooKeeper on its own. If one member relayed the transactions through Raft,
//! they would be part of the log format and of apply forever.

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
