//! Undoes the changes of a transaction that is rolled back.

use proto::{Acl, ArcSlice, ZnodePath, Zxid};

use super::Tree;
use crate::command::Millis;
use crate::znode::Znode;

/// Old values of the parent's fields that change when a child is created or deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SavedParent {
    pub(super) pzxid: Zxid,
    pub(super) children_created: i32,
    /// Whether the created child has taken over the history links of a deleted znode at its path.
    /// The links themselves cannot tell, because 0 is a valid position too.
    pub(super) child_had_links: bool,
}

/// Old values of the fields that change with the ACL.
#[derive(Debug)]
pub(crate) struct SavedAcl {
    pub(super) acl: ArcSlice<Acl>,
    pub(super) aversion: i32,
}

/// Old values of the fields that change with the data.
#[derive(Debug)]
pub(crate) struct SavedData {
    pub(super) data: Option<ArcSlice<u8>>,
    pub(super) mzxid: Zxid,
    pub(super) mtime: Millis,
    pub(super) version: i32,
}

impl Tree {
    /// Undoes [`Self::create`].
    pub(crate) fn undo_create(&mut self, path: &ZnodePath, saved: SavedParent) {
        let newest = self.remove(path).last_changes();
        if saved.child_had_links {
            self.deleted.insert(path.clone(), newest);
        }
        self.unlink(path).restore_parent(saved);
    }

    /// Undoes [`Self::delete`].
    pub(crate) fn undo_delete(&mut self, znode: Box<Znode>, saved: SavedParent) {
        let path = znode.path.clone();
        self.deleted.remove(&path);
        self.insert(znode);
        self.link(&path).restore_parent(saved);
    }

    /// Undoes [`Self::set_acl`].
    pub(crate) fn undo_set_acl(&mut self, path: &ZnodePath, saved: SavedAcl) {
        self.put_acl(path, saved);
    }

    /// Undoes [`Self::set_data`].
    pub(crate) fn undo_set_data(&mut self, path: &ZnodePath, saved: SavedData) {
        self.put_data(path, |_| saved);
    }
}

impl Znode {
    pub(super) fn save_parent(&self) -> SavedParent {
        SavedParent { pzxid: self.pzxid(), children_created: self.children_created(), child_had_links: false }
    }

    pub(super) fn restore_parent(&mut self, saved: SavedParent) {
        self.set_child_changes(saved.pzxid, saved.children_created);
    }
}
