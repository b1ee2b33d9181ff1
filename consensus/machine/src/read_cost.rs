//! Predicts and spreads the work of a read, so that no read holds the replica's lock for long.

use proto::limits::{INTERLEAVED_REPLY_BYTES_MAX, LISTED_CHILD_BYTES, MULTI_READ_BYTES_MAX};
use proto::request::Read;
use proto::{Permissions, SessionId, Text};

use crate::acl::PermissionCheck;
use crate::apply::Machine;
use crate::command::Identities;
use crate::query::{find, lookup};
use crate::znode::Znode;

/// Usual bytes of a name or of an entry of an ACL in a reply.
const ITEM_BYTES: usize = 32;

impl Machine {
    /// Does a bounded part of the work for a long list of children in advance, so that the caller
    /// can release the lock in between. Returns the number of children if work remains.
    pub fn prepare_read(&self, read: &Read, identities: Identities<'_>) -> Option<usize> {
        let (Read::GetChildren { path, .. } | Read::GetChildren2 { path, .. }) = read else { return None };
        let znode = find(&self.tree, path, &PermissionCheck::new(identities), Permissions::READ).ok()?;
        self.tree.prepare_names(znode).then(|| znode.children_count())
    }

    /// Estimates the bytes that the reply to a read would have beyond a stat. It is quicker than
    /// the read, and stops counting when the reply is certain to be very large.
    pub fn estimate_reply(&self, read: &Read, session: SessionId) -> usize {
        let size = |path: &Text, size: fn(&Znode) -> usize| lookup(&self.tree, path).map_or(0, size);
        match read {
            Read::Exists { .. } | Read::GetAllChildrenNumber { .. } => 0,
            Read::GetData { path, .. } => size(path, Znode::data_len),
            Read::GetAcl { path } => size(path, |znode| znode.acl.len()) * ITEM_BYTES,
            Read::GetChildren { path, .. } | Read::GetChildren2 { path, .. } => {
                size(path, Znode::children_count) * ITEM_BYTES
            }
            Read::GetEphemerals { .. } => self.tree.ephemerals_count_of(session) * LISTED_CHILD_BYTES,
            Read::List(list) => {
                let listed = size(&list.path, Znode::children_count) * LISTED_CHILD_BYTES;
                // Add the data of the children only if it is wanted and the list is short.
                if listed > INTERLEAVED_REPLY_BYTES_MAX || !list.details.is_some_and(|details| details.data) {
                    return listed;
                }
                let children = lookup(&self.tree, &list.path).into_iter().flat_map(Znode::children);
                listed + children.filter_map(|child| self.tree.get(child)).map(Znode::data_len).sum::<usize>()
            }
            Read::MultiRead(reads) | Read::KeeperMultiRead(reads) => {
                let add = |sum, read| match sum {
                    ..=MULTI_READ_BYTES_MAX => sum + LISTED_CHILD_BYTES + self.estimate_reply(read, session),
                    _ => sum,
                };
                reads.iter().fold(0, add)
            }
        }
    }
}
