//! Rolls back transactions.
//!
//! The tree is changed in place, and each step records how to undo it. So the tree is never copied,
//! and transactions that need no rollback record nothing.

use proto::{ArcSlice, ZnodePath};

use crate::tree::{SavedAcl, SavedData, SavedParent, Tree};
use crate::znode::Znode;

/// The record that undoes one step.
pub(super) enum Undo {
    Create { path: ZnodePath, parent: SavedParent },
    Delete { znode: Box<Znode>, parent: SavedParent },
    SetData { path: ZnodePath, before: SavedData },
    SetAcl { path: ZnodePath, before: SavedAcl },
    // The usage znode of a quota was written.
    Usage { path: ZnodePath, before: Option<ArcSlice<u8>> },
}

/// Undoes the steps, last one first.
pub(super) fn roll_back(tree: &mut Tree, log: Vec<Undo>) {
    for undo in log.into_iter().rev() {
        match undo {
            Undo::Create { path, parent } => tree.undo_create(&path, parent),
            Undo::Delete { znode, parent } => tree.undo_delete(znode, parent),
            Undo::SetData { path, before } => tree.undo_set_data(&path, before),
            Undo::SetAcl { path, before } => tree.undo_set_acl(&path, before),
            Undo::Usage { path, before } => drop(tree.put_usage(&path, before)),
        }
    }
}
