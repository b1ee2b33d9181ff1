//! Remembers ZooKeeper's most recent deletions, which leave no trace in its tree.
//!
//! After a migration, a member needs them to tell reconnecting watchers which znodes were deleted.

use std::collections::VecDeque;

use machine::ImportedDeletions;
use proto::limits::IMPORTED_DELETIONS_BYTES_MAX;
use proto::{ZnodePath, Zxid};

use super::Mirror;

/// Estimated memory of a deletion besides its path.
const DELETION_BYTES: usize = 64;

/// All deletions after a zxid, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentDeletions {
    since: Zxid,
    deletions: VecDeque<(ZnodePath, Zxid)>,
    bytes: usize,
}

impl RecentDeletions {
    pub(super) fn since(since: Zxid) -> Self {
        Self { since, ..Self::default() }
    }

    pub(super) fn push(&mut self, path: ZnodePath, zxid: Zxid) {
        self.bytes += DELETION_BYTES + path.len();
        self.deletions.push_back((path, zxid));

        // Forget the oldest deletions beyond the limit.
        while let Some((path, zxid)) =
            self.deletions.pop_front_if(|_| self.bytes > IMPORTED_DELETIONS_BYTES_MAX)
        {
            self.bytes -= DELETION_BYTES + path.len();
            self.since = zxid;
        }
    }
}

impl Mirror {
    /// The most recent deletions, for the ensemble that begins with the zxid `until`.
    pub fn deletions(&self, until: Zxid) -> ImportedDeletions {
        let RecentDeletions { since, deletions, .. } = &self.deletions;
        ImportedDeletions { since: *since, until, paths: deletions.iter().cloned().collect() }
    }
}
