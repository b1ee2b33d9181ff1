//! Bundles what the other parts of a member need to reach the leader's duties.

use std::sync::Arc;

use crate::leader::{DiskLimit, FeatureLevelRaise, Sequencer, SessionTracker};

/// The entry points of the leader's duties. They exist on every member, and take effect while it
/// leads.
#[derive(Clone)]
pub(crate) struct LeaderHandles {
    /// Takes proposals.
    pub(crate) sequencer: Sequencer,
    /// Takes session heartbeats.
    pub(crate) session_tracker: Arc<SessionTracker>,
    /// Takes requests for a higher feature level.
    pub(crate) feature_level_raise: FeatureLevelRaise,
    /// Takes the members' reports about their disks.
    pub(crate) disk_limit: Arc<DiskLimit>,
}
