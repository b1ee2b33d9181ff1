//! Checks the invariants of the tree.

use std::collections::BTreeMap;

use proto::path;

use super::{RESERVED, Tree, data_size};
use crate::quota::{self, StatsTrack};

impl Tree {
    /// Panics if an invariant does not hold.
    pub(crate) fn assert_invariants(&self) {
        self.assert_extents();

        let mut children = 0;
        let mut bytes = 0;
        for (path, znode) in self.iter() {
            if let Some(parent) = path.parent() {
                let is_listed = self.get(parent).is_some_and(|parent| parent.has_child(path));
                assert!(is_listed, "{path} is not listed by its parent");
            }
            let is_valid = znode.kind().owner().is_none() || znode.is_leaf();
            assert!(is_valid, "{path} is ephemeral and has children");
            children += znode.children_count();
            bytes += data_size(znode);
        }

        // Every znode is listed by its parent. If the counts are equal too, no parent lists a
        // missing child.
        assert_eq!(children + 1, self.znodes.len(), "count of listed children");

        self.indexes.assert_invariants(self.iter().map(|(path, znode)| (path, znode.kind())));
        assert_eq!(bytes, self.data_bytes, "bytes of data");
        self.assert_memory_bytes();
        self.assert_descendants();

        for path in RESERVED {
            assert!(self.get(path).is_some(), "the reserved znode {path} is missing");
        }
        self.assert_usage();
    }

    /// Panics if the usage of a quota is wrong. Skips quotas that contain another one, because only
    /// the innermost quota counts a change, and quotas whose usage a client has written.
    fn assert_usage(&self) {
        for quota_path in self.quota_paths() {
            let has_inner =
                self.quota_paths().any(|other| path::ancestors(other).any(|above| above == quota_path));
            let usage_znode =
                self.get(&quota::stats_path(quota_path)).filter(|usage_znode| usage_znode.version == 0);
            if !has_inner && let Some(usage_znode) = usage_znode {
                let (count, bytes) = self.count_subtree(quota_path, &BTreeMap::new());
                let usage = StatsTrack::parse_usage(usage_znode.data.as_deref());
                assert_eq!(
                    usage,
                    Some(StatsTrack::usage(count, bytes)),
                    "usage of the quota at {quota_path}"
                );
            }
        }
    }
}
