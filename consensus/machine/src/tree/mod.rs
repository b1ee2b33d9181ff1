//! Stores the znodes by path and keeps parents and children consistent.
//!
//! The tree is one hash table from paths to znodes, and each znode lists the paths of its children.
//! The methods here check no permissions and no versions: `txn` does that first. The submodules
//! maintain derived data, so that no request has to walk the tree:
//!
//! | module | keeps |
//! |---|---|
//! | `indexes` | the ephemeral, container and TTL znodes, and the quotas |
//! | `descendants` | the number of znodes below each path |
//! | `extents` | the znodes that near a size limit |
//! | `listings` | long lists of children, encoded for replies |
//! | `history_links` | where the newest changes of each path are in the history |
//! | `memory_size` | the estimated memory |

mod bulk_load;
mod descendants;
pub(crate) mod extents;
mod history_links;
mod indexes;
mod invariants;
mod listings;
pub(crate) mod memory_size;
mod rollback;

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use proto::request::ZnodeCounters;
use proto::{Acl, ArcSlice, Id, Permissions, SessionId, Stat, ZnodePath, Zxid};

use crate::acl::AclCache;
use crate::changed_keys::ChangedKeys;
use crate::command::Millis;
use crate::incremental_map::IncrementalMap;
use crate::incremental_table::IncrementalTable;
use crate::znode::{LastChanges, Znode, ZnodeKind, next_version};
use descendants::Uncounted;
use extents::Extents;
use indexes::Indexes;
use listings::Listings;

pub(crate) use bulk_load::PREFETCH_BATCH;
pub(crate) use rollback::{SavedAcl, SavedData, SavedParent};

/// Znodes that cannot be deleted.
pub(crate) const RESERVED: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", CONFIG];

/// The path at which clients read the member list.
pub const CONFIG: &str = "/zookeeper/config";

/// All znodes.
///
/// Invariants:
/// * every znode but the root has its parent in the tree;
/// * a parent lists exactly those children that are in the tree;
/// * [`Tree::descendants`] equals the number of znodes below a path;
/// * no ephemeral znode has children;
/// * the secondary indexes list exactly the ephemeral, container and TTL znodes and the quotas in
///   the tree;
/// * the usage of a quota equals the real one, unless a client has written it or another quota lies
///   below;
/// * `deleted` contains no path that has a znode;
/// * the reserved znodes exist.
#[derive(Debug)]
pub(crate) struct Tree {
    // Keyed by path. Boxed, because a hash table doubles as it grows and is up to half empty: an
    // empty slot should cost a pointer, not a znode.
    znodes: IncrementalTable<Box<Znode>>,
    /// Hashes the paths for `znodes`.
    hasher: RandomState,
    indexes: Indexes,
    extents: Extents,
    /// Bytes of all paths and data.
    data_bytes: u64,
    /// The number of znodes that have children.
    parents: usize,
    /// Each distinct ACL, stored once.
    acls: AclCache,
    /// The paths whose records must be written again.
    changed: ChangedKeys<ZnodePath>,
    listings: Listings,
    /// The deferred update of the descendant counts.
    uncounted: Uncounted,
    /// Links into the history for paths without a znode, as long as their deletion is in the
    /// history.
    deleted: IncrementalMap<ZnodePath, LastChanges>,
}

impl Tree {
    /// The initial tree. Its znodes have zxid 0 and time 0.
    pub(crate) fn new() -> Self {
        let mut tree = Self::empty();
        let open = tree.intern_acl(&[Acl::open()]);
        let readable = tree.intern_acl(&[Acl { permissions: Permissions::READ, id: Id::anyone() }]);

        for path in RESERVED {
            let path = ZnodePath::parse(path).expect("reserved paths are legal");
            let is_config = path.as_str() == CONFIG;
            let empty = Some([].into());
            let acl = if is_config { &readable } else { &open };
            let mut znode =
                Znode::new(path.clone(), empty, acl.clone(), ZnodeKind::Persistent, Zxid::ZERO, 0);
            znode.set_aversion(if is_config { -1 } else { 0 });
            tree.changed.insert(path.clone());
            tree.insert(Box::new(znode));
            tree.link(&path);
        }
        tree
    }

    /// Returns the znode at a path.
    pub(crate) fn get(&self, path: &str) -> Option<&Znode> {
        let found = self.znodes.find(self.hasher.hash_one(path), |znode| *znode.path == *path);
        found.map(|znode| &**znode)
    }

    /// Returns the znode at a path, and the path as stored in the tree. Cloning the stored path
    /// shares its text.
    pub(crate) fn find(&self, path: &str) -> Option<(&ZnodePath, &Znode)> {
        self.get(path).map(|znode| (&znode.path, znode))
    }

    /// All znodes, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ZnodePath, &Znode)> {
        crate::walks::begin();
        self.znodes.iter().map(|znode| (&znode.path, &**znode))
    }

    /// The number of znodes.
    pub(crate) fn len(&self) -> usize {
        self.znodes.len()
    }

    /// The number of ephemeral znodes.
    pub(crate) fn ephemerals_count(&self) -> usize {
        self.indexes.ephemerals_count()
    }

    /// The number of a session's ephemeral znodes.
    pub(crate) fn ephemerals_count_of(&self, owner: SessionId) -> usize {
        self.indexes.ephemerals_count_of(owner)
    }

    /// Bytes of paths and data.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// A session's ephemeral znodes, ordered by path.
    pub(crate) fn ephemerals(&self, owner: SessionId) -> impl Iterator<Item = &ZnodePath> {
        self.indexes.ephemerals(owner)
    }

    /// A session's ephemeral znodes from the path `first` on.
    pub(crate) fn ephemerals_from(&self, owner: SessionId, first: &str) -> impl Iterator<Item = &ZnodePath> {
        self.indexes.ephemerals_from(owner, first)
    }

    /// The sessions that own ephemeral znodes.
    pub(crate) fn ephemeral_owners(&self) -> impl Iterator<Item = SessionId> {
        crate::walks::begin();
        self.indexes.ephemeral_owners()
    }

    /// The container and TTL znodes that follow the path `after`, or from the first one on, ordered
    /// by path.
    pub(crate) fn expirable_znodes(&self, after: Option<&ZnodePath>) -> impl Iterator<Item = &ZnodePath> {
        crate::walks::begin();
        self.indexes.expirable_znodes(after)
    }

    /// Whether any znode has a TTL.
    pub(crate) fn has_ttl_znodes(&self) -> bool {
        self.indexes.has_ttl_znodes()
    }

    /// The paths that have a quota, in no particular order.
    pub(crate) fn quota_paths(&self) -> impl Iterator<Item = &str> {
        crate::walks::begin();
        self.indexes.quota_paths()
    }

    /// The quota that counts a path: the nearest one on the path itself or on an ancestor.
    pub(crate) fn quota_of<'a>(&self, path: &'a str) -> Option<&'a str> {
        self.indexes.quota_of(path)
    }

    /// Counts the znodes of a subtree and the bytes of their data. Reads all of them, except for
    /// subtrees whose result is in `known_subtrees`.
    pub(crate) fn count_subtree(
        &self,
        path: &str,
        known_subtrees: &BTreeMap<String, (i64, i64)>,
    ) -> (i64, i64) {
        let mut count = 0;
        let mut bytes = 0;
        let mut to_visit: Vec<&Znode> = self.get(path).into_iter().collect();

        while let Some(znode) = to_visit.pop() {
            if let Some((subtree_count, subtree_bytes)) = known_subtrees.get(&*znode.path) {
                count += subtree_count;
                bytes += subtree_bytes;
                continue;
            }
            count += 1;
            bytes += znode.data_len() as i64;
            to_visit.extend(znode.children().filter_map(|child| self.get(child)));
        }
        (count, bytes)
    }

    /// Returns the shared copy of an ACL.
    pub(crate) fn intern_acl(&mut self, list: &[Acl]) -> ArcSlice<Acl> {
        self.acls.intern(list)
    }

    /// The paths whose znodes were created, deleted or changed since the last call; not sorted.
    pub(crate) fn take_changed(&mut self) -> Vec<ZnodePath> {
        self.changed.take()
    }

    /// Inserts a znode. Its parent must exist, and its path must be free.
    pub(crate) fn create(&mut self, mut znode: Znode) -> SavedParent {
        let path = znode.path.clone();
        let zxid = znode.czxid;

        // A znode that is created again continues the history of its path.
        let links = if self.deleted.is_empty() { None } else { self.deleted.remove(&path) };
        if let Some(newest) = links {
            znode.set_last_changes(newest);
        }
        self.insert(Box::new(znode));
        self.changed.insert(path.clone());

        let parent = self.link(&path);
        let mut saved = parent.save_parent();
        saved.child_had_links = links.is_some();
        parent.set_child_changes(zxid, saved.children_created.wrapping_add(1));
        self.mark_parent_changed(&path);
        saved
    }

    /// Deletes a znode. It must exist, have no children and not be the root.
    pub(crate) fn delete(&mut self, path: &ZnodePath, zxid: Zxid) -> (Box<Znode>, SavedParent) {
        let znode = self.remove(path);
        self.deleted.insert(path.clone(), znode.last_changes());

        let parent = self.unlink(path);
        let saved = parent.save_parent();
        parent.set_child_changes(zxid, saved.children_created);
        self.mark_parent_changed(path);
        (znode, saved)
    }

    /// Writes the data of an existing znode. `data` must not share the buffer of a client's
    /// request.
    pub(crate) fn set_data(
        &mut self,
        path: &ZnodePath,
        data: Option<ArcSlice<u8>>,
        zxid: Zxid,
        time: Millis,
    ) -> (SavedData, Stat) {
        self.put_data(path, |old| {
            let version = next_version(old.version);
            SavedData { data, mzxid: zxid, mtime: time, version }
        })
    }

    /// Writes the member list, which changes no version.
    pub(crate) fn set_config(&mut self, data: ArcSlice<u8>, zxid: Zxid, time: Millis) {
        let path = ZnodePath::parse(CONFIG).expect("reserved paths are legal");
        self.put_data(&path, |_| SavedData { data: Some(data), mzxid: zxid, mtime: time, version: -1 });
    }

    /// Writes the usage of a quota into an existing znode, and returns the old data. Changes
    /// neither version nor times, and causes no event.
    pub(crate) fn put_usage(
        &mut self,
        path: &ZnodePath,
        usage: Option<ArcSlice<u8>>,
    ) -> Option<ArcSlice<u8>> {
        let usage = |old: &Znode| {
            let Znode { mzxid, mtime, version, .. } = *old;
            SavedData { data: usage, mzxid, mtime, version }
        };
        let (before, _) = self.put_data(path, usage);
        before.data
    }

    /// Replaces the ACL of an existing znode.
    pub(crate) fn set_acl(&mut self, path: &ZnodePath, acl: ArcSlice<Acl>) -> (SavedAcl, Stat) {
        let aversion = next_version(self.expect(path).aversion());
        self.put_acl(path, SavedAcl { acl, aversion })
    }

    /// Raises the counters of a znode to at least the given values. Ignores a missing znode.
    pub(crate) fn raise_counters(&mut self, least: &ZnodeCounters) {
        let Some(znode) = self.get_mut(&least.path) else { return };
        // A counter that has overflowed is negative, and is left unchanged.
        let raised = |now: i32, least: i32| if now < 0 { now } else { now.max(least) };
        znode.version = raised(znode.version, least.version);
        znode.set_aversion(raised(znode.aversion(), least.aversion));
        znode.set_child_changes(znode.pzxid(), raised(znode.children_created(), least.sequence));
        let path = znode.path.clone();
        self.extents.sequence_changed(&path, least.sequence);
        self.changed.insert(path);
    }

    fn insert(&mut self, znode: Box<Znode>) {
        assert!(self.insert_unlinked(znode), "a znode would be overwritten");
    }

    fn remove(&mut self, path: &ZnodePath) -> Box<Znode> {
        let hash = self.hasher.hash_one(path.as_str());
        let znode = self.znodes.remove(hash, |znode| znode.path == *path);
        let znode = znode.expect("callers remove only existing znodes");
        assert!(znode.is_leaf(), "a removed znode has children");
        self.znodes.shrink(|znode| self.hasher.hash_one(znode.path.as_str()));

        self.data_bytes -= data_size(&znode);
        self.indexes.remove(path, znode.kind());
        self.extents.remove(&znode);
        self.acls.remove_znode(&znode.acl);
        self.changed.insert(path.clone());
        znode
    }

    /// Adds a path to the children of its parent, and returns the parent. The root has none, so it
    /// returns itself.
    fn link(&mut self, path: &ZnodePath) -> &mut Znode {
        let Some(parent) = path.parent() else { return self.expect(path) };
        self.count_in_ancestors(parent, 1);

        let Self { znodes, hasher, parents, listings, extents, .. } = self;
        let parent = expect(znodes, hasher, parent);
        *parents += usize::from(parent.is_leaf());
        parent.add_child(path.clone());
        extents.child_added(parent, path);
        extents.sequence_changed(&parent.path, parent.children_created().saturating_add(1));
        listings.child_changed(parent, path);
        parent
    }

    fn unlink(&mut self, path: &ZnodePath) -> &mut Znode {
        let parent = path.parent().expect("the root cannot be removed");
        self.count_in_ancestors(parent, -1);

        let Self { znodes, hasher, parents, listings, extents, .. } = self;
        let parent = expect(znodes, hasher, parent);
        parent.remove_child(path);
        extents.child_removed(parent, path);
        listings.child_changed(parent, path);
        *parents -= usize::from(parent.is_leaf());
        parent
    }

    fn put_acl(&mut self, path: &ZnodePath, new: SavedAcl) -> (SavedAcl, Stat) {
        self.changed.insert(path.clone());
        let Self { znodes, hasher, acls, .. } = self;
        let znode = expect(znodes, hasher, path);

        // Add the new ACL first: if both are the same, its count must not drop to zero.
        acls.add_znode(&new.acl);
        acls.remove_znode(&znode.acl);
        let old = SavedAcl { acl: std::mem::replace(&mut znode.acl, new.acl), aversion: znode.aversion() };
        znode.set_aversion(new.aversion);
        (old, znode.stat())
    }

    fn put_data(&mut self, path: &ZnodePath, update: impl FnOnce(&Znode) -> SavedData) -> (SavedData, Stat) {
        self.changed.insert(path.clone());
        let znode = self.expect(path);
        let new = update(znode);
        let added = new.data.as_ref().map_or(0, |data| data.len()) as u64;
        let removed = znode.data_len() as u64;

        let old = SavedData {
            data: std::mem::replace(&mut znode.data, new.data),
            mzxid: std::mem::replace(&mut znode.mzxid, new.mzxid),
            mtime: std::mem::replace(&mut znode.mtime, new.mtime),
            version: std::mem::replace(&mut znode.version, new.version),
        };
        let stat = znode.stat();

        self.data_bytes = self.data_bytes - removed + added;
        self.extents.value_changed(path, removed as usize, added as usize);
        (old, stat)
    }

    fn mark_parent_changed(&mut self, path: &ZnodePath) {
        if let Some(parent) = path.parent()
            && !self.changed.contains(parent)
            && let Some(parent) = self.get(parent).map(|parent| parent.path.clone())
        {
            self.changed.insert(parent);
        }
    }

    fn get_mut(&mut self, path: &str) -> Option<&mut Znode> {
        let found = self.znodes.find_mut(self.hasher.hash_one(path), |znode| *znode.path == *path);
        found.map(|znode| &mut **znode)
    }

    fn expect(&mut self, path: &str) -> &mut Znode {
        expect(&mut self.znodes, &self.hasher, path)
    }
}

/// Returns an existing znode. Borrows only the hash table, so that the rest of the tree can be
/// changed meanwhile.
fn expect<'a>(
    znodes: &'a mut IncrementalTable<Box<Znode>>,
    hasher: &RandomState,
    path: &str,
) -> &'a mut Znode {
    let found = znodes.find_mut(hasher.hash_one(path), |znode| *znode.path == *path);
    found.expect("callers change only existing znodes")
}

fn data_size(znode: &Znode) -> u64 {
    (znode.path.len() + znode.data_len()) as u64
}
