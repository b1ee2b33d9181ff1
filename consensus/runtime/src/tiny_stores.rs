//! Shrinks the bounded stores for some seeds, so that they overflow within a short simulation.
//!
//! These are the history of changes, the older deletions, the tombstones of watches, and any other
//! limit that is read through [`limit_or`]. In production, an overflow can take months. The log and
//! its cache are small for most seeds anyway.

use machine::{HistoryLimits, Machine, WatchLimits};

use super::sim_process;

/// Whether the members of this seed have tiny stores.
pub const fn has_tiny_stores(seed: u64) -> bool {
    seed % 3 == 2
}

/// Returns `tiny` instead of `limit` in a member with tiny stores.
pub fn limit_or(limit: usize, tiny: usize) -> usize {
    let is_tiny = sim_process::with_current(|process| process.is_some_and(|process| process.has_tiny_stores));
    if is_tiny { tiny } else { limit }
}

/// Sets the limits of a state that a member has loaded or received.
pub fn set_limits(machine: &mut Machine) {
    let history = HistoryLimits::default();
    let changes = limit_or(history.changes, 24);
    // Half of a full log must hold more deletions than the buffers of a connection.
    let deletions_bytes = limit_or(history.deletions_bytes as usize, 16_000) as u64;
    machine.set_history_limits(HistoryLimits { changes, deletions_bytes, ..history });
    let watches = WatchLimits::default();
    let tombstones_per_session = limit_or(watches.tombstones_per_session, 4);
    machine.set_watch_limits(WatchLimits { tombstones_per_session, ..watches });
}
