//! Runs the duties of the leader.
//!
//! Each duty starts and stops with the leadership of this member, see
//! [`Leadership`](crate::election::leadership::Leadership).

mod digest_marker;
pub(crate) mod disk_limit;
mod expiry_queue;
mod feature_level;
pub(crate) mod log_clock;
pub(crate) mod memory_limit;
mod reaper;
mod reconfig_requested;
mod reconfigure;
mod sequencer;
mod session_expiry;
mod transfer;

pub(crate) use digest_marker::append_digest_marker;
pub(crate) use disk_limit::DiskLimit;
pub(crate) use feature_level::FeatureLevelRaise;
pub(crate) use reaper::Reaper;
pub(crate) use reconfig_requested::ReconfigRequested;
pub(crate) use reconfigure::Reconfigurer;
pub(crate) use sequencer::{EpochEnded, MeteredRaft, Sequencer};
pub(crate) use session_expiry::SessionTracker;
pub(crate) use transfer::transfer_leadership;
