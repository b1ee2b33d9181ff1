//! Keeps the number of descendants in each znode, so that no read has to count them.
//!
//! A create or delete affects the counts of all ancestors, and a path can have a thousand of them.
//! But most changes are close to the previous one. So the update is deferred: the ancestors of the
//! last changed parent share one pending delta, and a change visits only the znodes between its own
//! parent and that one.
//!
//! For example, 100 creates below `/a/b/c` only raise the pending delta to 100, which a read of
//! `/a` or `/a/b` adds to the stored count. If the next create is below `/a/x/y`, the delta is
//! written into `/a/b`, which leaves the shared ancestors, and subtracted from `/a/x`, which joins
//! them.

use proto::path::ancestors;

use super::Tree;
use crate::znode::Znode;

/// The pending delta of the ancestors of `below`. Counts wrap, because only their sum is
/// meaningful.
#[derive(Debug, Default)]
pub(super) struct Uncounted {
    /// The parent that changed last.
    below: String,
    /// What each ancestor of `below` must add to its stored count.
    descendants: u32,
}

impl Tree {
    /// The number of znodes below a path.
    pub(crate) fn descendants(&self, path: &str) -> usize {
        if path == "/" {
            return self.len() - 1;
        }

        let Uncounted { below, descendants } = &self.uncounted;
        let uncounted = if is_ancestor(path, below) { *descendants } else { 0 };
        let count = |znode: &Znode| {
            znode.children_count() + znode.deeper_descendants().wrapping_add(uncounted) as usize
        };
        self.get(path).map_or(0, count)
    }

    /// Tells the ancestors of `parent` that it has gained or lost children.
    pub(crate) fn count_in_ancestors(&mut self, parent: &str, children: i32) {
        let Uncounted { mut below, descendants } = std::mem::take(&mut self.uncounted);
        if below != parent {
            self.add_to_unshared_ancestors(&below, parent, descendants);
            self.add_to_unshared_ancestors(parent, &below, descendants.wrapping_neg());
            parent.clone_into(&mut below);
        }
        self.uncounted = Uncounted { below, descendants: descendants.wrapping_add_signed(children) };
    }

    /// Adds to the count of those ancestors of `path` that are not ancestors of `other`.
    fn add_to_unshared_ancestors(&mut self, path: &str, other: &str, descendants: u32) {
        let is_unshared = |ancestor: &&str| *ancestor != "/" && !is_ancestor(ancestor, other);
        for ancestor in ancestors(path).take_while(is_unshared) {
            // Only damaged records lack an ancestor, and their restore fails.
            if let Some(ancestor) = self.get_mut(ancestor) {
                ancestor.add_deeper_descendants(descendants);
            }
        }
    }

    /// Panics if the number of a znode differs from the sum over its children.
    pub(super) fn assert_descendants(&self) {
        for (path, znode) in self.iter() {
            let counted: usize = znode.children().map(|child| 1 + self.descendants(child)).sum();
            assert_eq!(self.descendants(path), counted, "descendants of {path}");
        }
    }
}

/// Whether `path` is an ancestor of `other`, and not the root.
fn is_ancestor(path: &str, other: &str) -> bool {
    other.strip_prefix(path).is_some_and(|rest| rest.starts_with('/'))
}
