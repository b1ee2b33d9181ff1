//! Remembers ZooKeeper's most recent deletions, which leave no trace in its tree.
//!
//! They become part of the converted state, so that a member can tell reconnecting watchers which
//! znodes were deleted during the switch.

use machine::{DeletionScope, EventId, Record, WatchEvent, is_readable};
use proto::limits::IMPORTED_DELETIONS_BYTES_MAX;
use proto::{EventKind, Zxid};

use super::Mirror;

impl Mirror {
    /// Remembers the deletion of a znode that is still in the tree.
    pub(super) fn log_deletion(&mut self, path: &str, zxid: Zxid) {
        let previous = self.deletions.last_id().filter(|previous| previous.zxid == zxid);
        let ordinal = previous.map_or(0, |previous| previous.ordinal + 1);
        let id = EventId { zxid, ordinal, kind: EventKind::Deleted };
        let acl = self.znodes.get(path).and_then(|znode| znode.acl.as_ref()).filter(|acl| !is_readable(acl));
        self.deletions.push(WatchEvent { id, path, acl });

        while self.deletions.bytes() > IMPORTED_DELETIONS_BYTES_MAX {
            self.deletions.forget_oldest();
        }
    }

    /// The remembered deletions as records, in order.
    pub(crate) fn deletion_records(&self) -> impl Iterator<Item = Record> {
        self.deletions.records(DeletionScope::Imported).map(Record::Deletions)
    }
}
