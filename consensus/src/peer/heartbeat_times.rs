//! Remembers when openraft last sent a heartbeat, so that a late one can be made up for.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::MemberId;
use tokio::time::Instant;

/// When openraft last began a heartbeat to each member. Clones share the times.
#[derive(Clone, Debug, Default)]
pub(super) struct HeartbeatTimes(Arc<Mutex<BTreeMap<MemberId, Instant>>>);

impl HeartbeatTimes {
    pub(super) fn record(&self, member: MemberId) {
        self.0.lock().insert(member, Instant::now());
    }

    pub(super) fn last(&self, member: MemberId) -> Option<Instant> {
        self.0.lock().get(&member).copied()
    }
}
