//! Indexes the few znodes with a large value, a long list of children or a high sequence counter.
//!
//! These three quantities are the *extents* of a znode. With the index, warnings about a znode that
//! nears a limit need no walk through the tree. The index affects no outcome, and members may
//! differ in which of the smaller znodes it contains.

use std::collections::BTreeSet;

use proto::ZnodePath;
use proto::limits::{EXTENT_BYTES_MIN, NEAR_LIMIT_PERCENT};

use super::Tree;
use crate::incremental_map::IncrementalMap;
use crate::znode::Znode;

/// What can grow in a znode until its clients fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// The bytes of its data.
    Value,
    /// The bytes of the names of its children, as encoded in a reply.
    List,
    /// The number of its next sequential child.
    Sequence,
}

/// A znode that has nearly reached a limit, or is beyond it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NearLimit {
    /// The percentage of the limit that it uses.
    pub percent: u64,
    /// Its path.
    pub path: ZnodePath,
    /// What has grown.
    pub extent: Extent,
}

/// The index. It may have paths whose znodes are below all limits.
#[derive(Debug, Default)]
pub(super) struct Extents {
    /// The znodes with large values, by size class: the binary logarithm of the size, which few
    /// writes change.
    values: BTreeSet<(u32, ZnodePath)>,
    /// The encoded size of each long list of children.
    list_bytes: IncrementalMap<ZnodePath, usize>,
    /// The znodes whose sequence counter is near its end.
    sequences: BTreeSet<ZnodePath>,
}

impl Extents {
    /// Notes a znode that enters the tree, without its children.
    pub(super) fn add(&mut self, znode: &Znode) {
        self.value_changed(&znode.path, 0, znode.data_len());
        self.sequence_changed(&znode.path, znode.children_created());
    }

    /// Notes a znode that leaves the tree.
    pub(super) fn remove(&mut self, znode: &Znode) {
        self.value_changed(&znode.path, znode.data_len(), 0);
        self.sequences.remove(&znode.path);
    }

    pub(super) fn value_changed(&mut self, path: &ZnodePath, before: usize, after: usize) {
        let class = |bytes: usize| (bytes >= EXTENT_BYTES_MIN).then(|| bytes.ilog2());
        let old_class = class(before);
        let new_class = class(after);
        if old_class == new_class {
            return;
        }

        if let Some(class) = old_class {
            self.values.remove(&(class, path.clone()));
        }
        if let Some(class) = new_class {
            self.values.insert((class, path.clone()));
        }
    }

    pub(super) fn sequence_changed(&mut self, path: &ZnodePath, sequence: i32) {
        if sequence_percent(sequence) >= NEAR_LIMIT_PERCENT {
            self.sequences.insert(path.clone());
        }
    }

    /// Notes a new child. An unindexed list is measured only if it would be long with all names as
    /// long as the new one.
    pub(super) fn child_added(&mut self, parent: &Znode, child: &ZnodePath) {
        match self.list_bytes.get_mut(&parent.path) {
            Some(bytes) => *bytes += listed_bytes(child),
            None if parent.children_count() * listed_bytes(child) >= EXTENT_BYTES_MIN => {
                self.children_added(parent, &[]);
            }
            None => {}
        }
    }

    pub(super) fn child_removed(&mut self, parent: &Znode, child: &ZnodePath) {
        let Some(bytes) = self.list_bytes.get_mut(&parent.path) else { return };
        *bytes -= listed_bytes(child);
        if *bytes < EXTENT_BYTES_MIN / 2 {
            self.list_bytes.remove(&parent.path);
        }
    }

    /// Notes children that a parent is about to get all at once.
    pub(super) fn children_added(&mut self, parent: &Znode, children: &[ZnodePath]) {
        let known = self.list_bytes.get(&parent.path).copied();
        let bytes = known.unwrap_or_else(|| parent.children().map(listed_bytes).sum())
            + children.iter().map(listed_bytes).sum::<usize>();
        if bytes >= EXTENT_BYTES_MIN / 2 {
            self.list_bytes.insert(parent.path.clone(), bytes);
        }
    }
}

impl Tree {
    /// The znodes near a limit, in no order. `bytes_max` is the limit for values and child lists.
    pub(crate) fn near_limits(&self, bytes_max: usize) -> impl Iterator<Item = NearLimit> {
        let Extents { values, list_bytes, sequences } = &self.extents;
        let percent = move |bytes: usize| bytes as u64 * 100 / bytes_max.max(1) as u64;

        // Largest class first. A value of a class is smaller than `2 << class` bytes.
        let values =
            values.iter().rev().take_while(move |(class, _)| percent(2 << class) >= NEAR_LIMIT_PERCENT);
        let values = values
            .map(move |(_, path)| (percent(self.get(path).map_or(0, Znode::data_len)), path, Extent::Value));
        let lists = list_bytes.iter().map(move |(path, bytes)| (percent(*bytes), path, Extent::List));
        let sequences = sequences.iter().map(|path| {
            (sequence_percent(self.get(path).map_or(0, Znode::children_created)), path, Extent::Sequence)
        });

        let near =
            sequences.chain(lists).chain(values).filter(|(percent, ..)| *percent >= NEAR_LIMIT_PERCENT);
        near.map(|(percent, path, extent)| NearLimit { percent, path: path.clone(), extent })
    }

    /// Panics if the index differs from the tree.
    pub(super) fn assert_extents(&self) {
        let large = self.iter().filter(|(_, znode)| znode.data_len() >= EXTENT_BYTES_MIN);
        assert_eq!(
            self.extents.values,
            large.map(|(path, znode)| (znode.data_len().ilog2(), path.clone())).collect()
        );

        for (path, bytes) in self.extents.list_bytes.iter() {
            assert_eq!(
                self.get(path).map(|znode| znode.children().map(listed_bytes).sum()),
                Some(*bytes),
                "{path}"
            );
        }
    }
}

/// The bytes of a child's name in a reply, with its length prefix.
fn listed_bytes(child: &ZnodePath) -> usize {
    size_of::<i32>() + child.name().len()
}

/// How much of its 31 bits a sequence counter has used. One that has overflowed is above 100.
fn sequence_percent(sequence: i32) -> u64 {
    (u64::from(sequence.cast_unsigned()) * 100) >> 31
}
