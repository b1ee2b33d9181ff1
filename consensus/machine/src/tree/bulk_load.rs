//! Builds a tree from many znodes that come in any order, as in a restore or a migration.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use proto::ZnodePath;
use smallvec::SmallVec;

use super::descendants::Uncounted;
use super::extents::Extents;
use super::indexes::Indexes;
use super::listings::Listings;
use super::{Tree, data_size};
use crate::acl::AclCache;
use crate::changed_keys::ChangedKeys;
use crate::incremental_map::IncrementalMap;
use crate::incremental_table::IncrementalTable;
use crate::znode::Znode;

/// The number of znodes for which a call of [`Tree::prefetch`] pays off.
pub(crate) const PREFETCH_BATCH: usize = 32;

impl Tree {
    /// A tree without any znode, for restoring one from records.
    pub(crate) fn empty() -> Self {
        Self {
            znodes: IncrementalTable::default(),
            hasher: RandomState::default(),
            indexes: Indexes::default(),
            extents: Extents::default(),
            data_bytes: 0,
            parents: 0,
            acls: AclCache::default(),
            changed: ChangedKeys::default(),
            listings: Listings::default(),
            uncounted: Uncounted::default(),
            deleted: IncrementalMap::default(),
        }
    }

    /// Inserts a znode without linking it to its parent, which may not exist yet:
    /// [`Self::add_children`] does that when all znodes are there. Returns `false` if the path is
    /// in use.
    #[must_use]
    pub(crate) fn insert_unlinked(&mut self, znode: Box<Znode>) -> bool {
        let hash = self.hasher.hash_one(znode.path.as_str());
        if self.znodes.find(hash, |other| other.path == znode.path).is_some() {
            return false;
        }

        self.data_bytes += data_size(&znode);
        self.indexes.add(&znode.path, znode.kind());
        self.acls.add_znode(&znode.acl);
        self.extents.add(&znode);
        let Self { znodes, hasher, .. } = self;
        znodes.insert_unique(hash, znode, |other| hasher.hash_one(other.path.as_str()));
        true
    }

    /// Inserts a znode, or replaces the one at its path and keeps the children. The parent must
    /// exist, and its fields do not change.
    pub(crate) fn overwrite(&mut self, mut znode: Znode) {
        let path = znode.path.clone();
        let Self { znodes, hasher, indexes, data_bytes, acls, extents, .. } = self;
        let Some(old) = znodes.find_mut(hasher.hash_one(path.as_str()), |old| old.path == path) else {
            self.insert(Box::new(znode));
            self.link(&path);
            return;
        };

        *data_bytes = *data_bytes - data_size(old) + data_size(&znode);
        indexes.remove(&path, old.kind());
        indexes.add(&path, znode.kind());
        acls.add_znode(&znode.acl);
        acls.remove_znode(&old.acl);
        extents.remove(old);
        extents.add(&znode);

        znode.adopt_children(old);
        **old = znode;
    }

    /// Removes a znode, if it exists, and its descendants. The fields of the parent do not change.
    pub(crate) fn remove_subtree(&mut self, root: ZnodePath) {
        let mut paths = vec![root];
        while let Some(path) = paths.last().cloned() {
            match self.get(&path).map(|znode| znode.children().next().cloned()) {
                // Descend to a leaf.
                Some(Some(child)) => paths.push(child),
                // A leaf: remove it.
                Some(None) => {
                    self.remove(&path);
                    self.unlink(&path);
                }
                // It is gone: return to its parent.
                None => drop(paths.pop()),
            }
        }
    }

    /// Adds many children to an existing znode at once. When all its ancestors are there too, the
    /// caller passes their number to [`Self::count_in_ancestors`].
    pub(crate) fn add_children(&mut self, parent: &str, children: Vec<ZnodePath>) {
        let parent = super::expect(&mut self.znodes, &self.hasher, parent);
        self.extents.children_added(parent, &children);
        let was_leaf = parent.is_leaf();
        parent.add_children(children);
        let is_leaf = parent.is_leaf();
        self.parents += usize::from(was_leaf && !is_leaf);
    }

    /// Reserves memory for additional znodes.
    pub(crate) fn reserve(&mut self, znodes: usize) {
        let hasher = &self.hasher;
        self.znodes.reserve(znodes, |znode| hasher.hash_one(znode.path.as_str()));
    }

    /// Releases memory that was reserved but not used.
    pub(crate) fn shrink_to_fit(&mut self) {
        let hasher = &self.hasher;
        self.znodes.shrink_to_fit(|znode| hasher.hash_one(znode.path.as_str()));
    }

    /// Prefetches the hash table slots of znodes that are about to be looked up or inserted. Hardly
    /// any slot of a large tree is in the CPU caches. Lookups between other work wait for memory
    /// one after the other; a loop that does nothing but read them overlaps the cache misses.
    pub(crate) fn prefetch<'a>(&self, paths: impl Iterator<Item = &'a ZnodePath>) {
        let hashes: SmallVec<[u64; PREFETCH_BATCH]> =
            paths.map(|path| self.hasher.hash_one(path.as_str())).collect();
        let found = hashes.iter().filter_map(|&hash| self.znodes.peek(hash));
        std::hint::black_box(found.map(|znode| usize::from(znode.path.as_bytes()[0])).sum::<usize>());
    }
}
