//! Indexes the znodes that are found by kind rather than by path.
//!
//! A znode is in these indexes exactly as long as it is in the tree.

use std::collections::BTreeSet;
use std::ops::Bound;

use proto::{SessionId, ZnodePath};

use crate::incremental_map::IncrementalMap;
use crate::quota;
use crate::znode::ZnodeKind;

/// The ephemeral znodes by session, the container and TTL znodes, and the quotas.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    /// The ephemeral znodes of each session.
    ephemerals: IncrementalMap<SessionId, BTreeSet<ZnodePath>>,
    ephemerals_count: usize,
    /// Container and TTL znodes. Ordered, so that a caller can read them in batches.
    expirable: BTreeSet<ZnodePath>,
    ttl_count: usize,
    /// The paths that have a quota, which means that a znode with its limits exists.
    quotas: IncrementalMap<Box<str>, ()>,
    /// Length in bytes of the longest path that ever had a quota.
    longest_quota: usize,
}

impl Indexes {
    /// Adds a znode.
    pub(super) fn add(&mut self, path: &ZnodePath, kind: ZnodeKind) {
        match kind {
            ZnodeKind::Persistent => {}
            ZnodeKind::Ephemeral(owner) => {
                self.ephemerals.get_or_default(&owner).insert(path.clone());
                self.ephemerals_count += 1;
            }
            ZnodeKind::Container | ZnodeKind::Ttl(_) => drop(self.expirable.insert(path.clone())),
        }

        self.ttl_count += usize::from(matches!(kind, ZnodeKind::Ttl(_)));
        if let Some(quota_path) = quota::limits_subject(path) {
            self.quotas.insert(quota_path.into(), ());
            self.longest_quota = self.longest_quota.max(quota_path.len());
        }
    }

    /// Removes a znode.
    pub(super) fn remove(&mut self, path: &ZnodePath, kind: ZnodeKind) {
        match kind {
            ZnodeKind::Persistent => {}
            ZnodeKind::Ephemeral(owner) => {
                let owned = self.ephemerals.get_mut(&owner).expect("ephemeral znodes are listed by owner");
                owned.remove(path);
                if owned.is_empty() {
                    self.ephemerals.remove(&owner);
                }
                self.ephemerals_count -= 1;
            }
            ZnodeKind::Container | ZnodeKind::Ttl(_) => drop(self.expirable.remove(path)),
        }

        self.ttl_count -= usize::from(matches!(kind, ZnodeKind::Ttl(_)));
        if let Some(quota_path) = quota::limits_subject(path) {
            self.quotas.remove(quota_path);
        }
    }

    /// The number of ephemeral znodes.
    pub(super) fn ephemerals_count(&self) -> usize {
        self.ephemerals_count
    }

    /// The number of a session's ephemeral znodes.
    pub(super) fn ephemerals_count_of(&self, owner: SessionId) -> usize {
        self.ephemerals.get(&owner).map_or(0, BTreeSet::len)
    }

    /// The number of ephemeral, container and TTL znodes.
    pub(super) fn indexed_count(&self) -> usize {
        self.ephemerals_count + self.expirable.len()
    }

    /// A session's ephemeral znodes, ordered by path.
    pub(super) fn ephemerals(&self, owner: SessionId) -> impl Iterator<Item = &ZnodePath> {
        self.ephemerals.get(&owner).into_iter().flatten()
    }

    /// A session's ephemeral znodes whose path is at least `first`.
    pub(super) fn ephemerals_from(&self, owner: SessionId, first: &str) -> impl Iterator<Item = &ZnodePath> {
        let range = (Bound::Included(first), Bound::Unbounded);
        self.ephemerals.get(&owner).map(|owned| owned.range::<str, _>(range)).into_iter().flatten()
    }

    /// The sessions that own ephemeral znodes.
    pub(super) fn ephemeral_owners(&self) -> impl Iterator<Item = SessionId> {
        self.ephemerals.keys().copied()
    }

    /// The container and TTL znodes that follow the path `after`, ordered by path.
    pub(super) fn expirable_znodes(&self, after: Option<&ZnodePath>) -> impl Iterator<Item = &ZnodePath> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.expirable.range::<ZnodePath, _>((from, Bound::Unbounded))
    }

    /// Whether any znode has a TTL.
    pub(super) fn has_ttl_znodes(&self) -> bool {
        self.ttl_count > 0
    }

    /// The paths that have a quota, in no particular order.
    pub(super) fn quota_paths(&self) -> impl Iterator<Item = &str> {
        self.quotas.keys().map(|path| &**path)
    }

    /// The quota that counts a path: the nearest one on the path itself or on an ancestor.
    pub(super) fn quota_of<'a>(&self, path: &'a str) -> Option<&'a str> {
        // Fast path for trees without quotas, which are the most common.
        if self.quotas.is_empty() || quota::is_uncounted(path) {
            return None;
        }
        // A path may have very many ancestors. Look up only those that are short enough to have a
        // quota.
        let upwards = std::iter::once(path).chain(proto::path::ancestors(path));
        upwards.filter(|path| path.len() <= self.longest_quota).find(|path| self.quotas.contains_key(*path))
    }

    /// Panics if the indexes differ from the znodes in the tree.
    pub(super) fn assert_invariants<'a>(&self, znodes: impl Iterator<Item = (&'a ZnodePath, ZnodeKind)>) {
        let mut ephemerals = 0;
        let mut expirable = 0;
        let mut quotas = 0;

        for (path, kind) in znodes {
            match kind {
                ZnodeKind::Persistent => {}
                ZnodeKind::Ephemeral(owner) => {
                    let listed = self.ephemerals.get(&owner).is_some_and(|listed| listed.contains(path));
                    assert!(listed, "{path} is not listed by its owner {owner}");
                    ephemerals += 1;
                }
                ZnodeKind::Container | ZnodeKind::Ttl(_) => {
                    assert!(
                        self.expirable.contains(path),
                        "{path} is not listed as a container or TTL znode"
                    );
                    expirable += 1;
                }
            }
            if let Some(quota_path) = quota::limits_subject(path) {
                assert!(self.quotas.contains_key(quota_path), "the quota at {quota_path} is not listed");
                quotas += 1;
            }
        }

        assert_eq!(ephemerals, self.ephemerals_count, "count of ephemeral znodes");
        let listed: usize = self.ephemerals.values().map(BTreeSet::len).sum();
        assert_eq!(ephemerals, listed, "count of listed ephemeral znodes");
        assert!(
            self.ephemerals.values().all(|listed| !listed.is_empty()),
            "a session is listed without ephemeral znodes"
        );
        assert_eq!(expirable, self.expirable.len(), "count of container and TTL znodes");
        assert_eq!(quotas, self.quotas.len(), "count of quotas");
    }
}
