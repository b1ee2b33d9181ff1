//! Runs the duties of the leader.
//!
//! The state machine reads no clock and no local setting. So whatever depends on time, memory or
//! disks is decided by one member, the leader, and reaches the others as part of the log. Every
//! member runs the tasks of this module. They wait in
//! [`while_leading`](crate::election::leadership::while_leading) until it is elected, and again
//! after its term. The next leader starts from the replicated state and the members' reports.
//!
//! | duty | files |
//! |---|---|
//! | pack proposals into entries, with time and flags | [`sequencer`], [`window`], [`log_clock`] |
//! | reject writes that add data | [`memory_limit`], [`reserve`], [`disk_limit`] |
//! | end sessions | [`session_tracker`], [`last_seen`], [`session_clock`], [`session_expiry`] |
//! | delete empty containers and expired TTL znodes | [`reaper`] |
//! | assign the cluster id, change the membership | [`reconfigure`], [`reconfig_requested`] |
//! | raise the feature level | [`feature_level`] |
//! | mark a log position at which members are compared | [`digest_marker`] |
//! | pass the leadership to another voter | [`transfer`], [`handover`], [`backlog`] |
//! | pass it to the voter that an operator names | [`named_successor`] |
//!
//! # One session expires
//!
//! 1. This member is elected. The [`SessionTracker`] assumes that each client was active just now,
//!    until the client's member reports when it really was.
//! 2. Members report the requests of their clients, and each report moves a deadline. Time in which
//!    clients cannot be served does not count.
//! 3. A deadline passes, and `SessionClocks::has_expired` in `session_tracker/mod.rs` decides that
//!    the session has expired. [`SessionExpiry`] pushes an expiry into the [`Sequencer`], where it
//!    waits in one queue with the writes of all clients.
//! 4. The sequencer packs the waiting transactions into an entry. It adds the time and the leader's
//!    flags, and appends the entry in its own term or not at all.
//! 5. Each member applies the entry. The expiry names the attachment of the session, so it has no
//!    effect if the client has reconnected in the meantime.
//!
//! A queued transaction is not yet safe. If Raft rejects an entry or the term ends, the sequencer's
//! *generation* ends, and it drops its queue. Each sender is responsible for proposing again.

mod backlog;
mod digest_marker;
pub(crate) mod disk_limit;
mod feature_level;
mod handles;
mod handover;
mod last_seen;
pub(crate) mod log_clock;
pub(crate) mod memory_limit;
mod named_successor;
mod pending_transactions;
mod reaper;
mod reconfig_requested;
mod reconfigure;
mod reserve;
mod sequencer;
mod session_clock;
mod session_expiry;
mod session_tracker;
mod transfer;
mod window;

pub(crate) use digest_marker::{append_comparison, append_digest_marker};
pub(crate) use disk_limit::DiskLimit;
pub(crate) use feature_level::FeatureLevelRaise;
pub(crate) use handles::LeaderHandles;
pub(crate) use handover::Handover;
pub(crate) use named_successor::NamedSuccessor;
pub use named_successor::TransferRefusal;
pub(crate) use reaper::Reaper;
pub(crate) use reconfig_requested::ReconfigRequested;
pub(crate) use reconfigure::Reconfigurer;
pub(crate) use sequencer::{GenerationEnded, MeteredRaft, ProposalSender, Sequencer};
pub(crate) use session_expiry::SessionExpiry;
pub(crate) use session_tracker::{LastAnswer, SessionTracker, changed_session};
pub(crate) use transfer::transfer_leadership;
