//! Links each path to its newest changes in the history, whether it has a znode or not.
//!
//! The history is the sequence of recent changes, and a *link* is the position of a change in it.
//! The links are in the znode, which a write has just looked up. A separate index of the history
//! would cost as much as the write itself. When a znode is deleted, its links move to the table
//! `deleted`, until the deletion leaves the history.

use proto::ZnodePath;

use super::Tree;
use crate::incremental_map::IncrementalMap;
use crate::znode::{LastChanges, Znode};

impl Tree {
    /// Links to the newest changes of a path in the history, whether it has a znode or not.
    pub(crate) fn last_changes(&self, path: &str) -> LastChanges {
        let newest = self.get(path).map(Znode::last_changes);
        newest.or_else(|| self.deleted.get(path).copied()).unwrap_or_default()
    }

    /// Updates the links of a path into the history with `update`, and returns its result.
    pub(crate) fn update_last_changes(
        &mut self,
        path: &str,
        update: impl FnOnce(&mut LastChanges) -> u32,
    ) -> u32 {
        if let Some(znode) = self.get_mut(path) {
            let mut links = znode.last_changes();
            let old = update(&mut links);
            znode.set_last_changes(links);
            return old;
        }
        if let Some(newest) = self.deleted.get_mut(path) {
            return update(newest);
        }

        // Reached only while a history is restored: the path has no znode, and this is the first
        // change of its children there.
        let mut newest = LastChanges::default();
        let old = update(&mut newest);
        if let Ok(path) = ZnodePath::parse(path) {
            self.deleted.insert(path, newest);
        }
        old
    }

    /// Returns the tree's own copy of a path in a restored history. A path without a znode counts
    /// as deleted from now on.
    pub(crate) fn share_path(&mut self, path: &ZnodePath) -> ZnodePath {
        if let Some(znode) = self.get(path) {
            return znode.path.clone();
        }
        if let Some((deleted, _)) = self.deleted.get_key_value(path) {
            return deleted.clone();
        }

        self.deleted.insert(path.clone(), LastChanges::default());
        path.clone()
    }

    /// Takes the links of all deleted paths.
    pub(crate) fn take_deleted(&mut self) -> IncrementalMap<ZnodePath, LastChanges> {
        std::mem::take(&mut self.deleted)
    }

    /// Drops the links of a deleted path once its deletion at `position` leaves the history.
    pub(crate) fn forget_deleted(&mut self, path: &str, position: u32) {
        if self.deleted.get(path).is_some_and(|newest| newest.own == position) {
            self.deleted.remove(path);
        }
    }

    /// The deleted paths whose deletion is in the history.
    pub(crate) fn deleted(&self) -> impl Iterator<Item = &ZnodePath> {
        self.deleted.keys()
    }
}
