//! Estimates the memory of the znodes.
//!
//! The estimate depends only on the znodes, not on how they came into the tree, so it is the same
//! after a restore. It uses constants instead of `size_of`: the estimate decides which writes are
//! rejected at the memory limit, and members of all releases must decide identically.

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use proto::Acl;

use super::Tree;
use crate::acl;
use crate::znode::ZnodeKind;

/// Memory of a znode besides its path and data: the znode, its slots in the hash table and among
/// its parent's children, and the allocator's overhead for path and data.
pub const ZNODE_BYTES: u64 = 192;

/// Additional memory of an ephemeral, container or TTL znode: its boxed uncommon fields, and its
/// slot in the secondary index.
pub const INDEXED_BYTES: u64 = 192;

/// Additional memory of a znode with children: its boxed uncommon fields, and the first leaf of its
/// set of children.
pub const PARENT_BYTES: u64 = 160;

impl Tree {
    /// Estimated memory of all znodes and their ACLs, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.data_bytes
            + self.znodes.len() as u64 * ZNODE_BYTES
            + self.indexes.indexed_count() as u64 * INDEXED_BYTES
            + self.parents as u64 * PARENT_BYTES
            + self.acls.bytes()
    }

    /// Panics if the running sum differs from a full count.
    pub(super) fn assert_memory_bytes(&self) {
        let mut lists: HashSet<&[Acl], RandomState> = HashSet::default();
        let mut bytes = 0;
        let mut parents = 0;

        for (path, znode) in self.iter() {
            bytes += ZNODE_BYTES + (path.len() + znode.data_len()) as u64;
            if znode.kind() != ZnodeKind::Persistent {
                bytes += INDEXED_BYTES;
            }
            if !znode.is_leaf() {
                bytes += PARENT_BYTES;
                parents += 1;
            }
            if lists.insert(&znode.acl) {
                bytes += acl::memory_bytes(&znode.acl);
            }
        }

        assert_eq!(parents, self.parents, "znodes with children");
        assert_eq!(bytes, self.memory_bytes(), "memory of znodes");
    }
}
