//! Injects a seeded schedule of faults into an ensemble.

mod disks;
mod inject;
pub mod kind;
mod members;
pub mod schedule;

pub use kind::FaultKind;
pub use members::{RECONFIG_CONFIG_LINES, replace_member};
pub use schedule::{InjectedFault, inject_faults};
