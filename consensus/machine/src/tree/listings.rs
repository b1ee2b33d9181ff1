//! Keeps long lists of children encoded, so that a read need not visit each child.
//!
//! The names of children are scattered across memory, and visiting 100,000 takes many milliseconds.
//! Caching whole replies would not help a queue znode, which changes between any two reads. So a
//! list is kept in *runs* of adjacent names. A change invalidates one run, and the next read
//! encodes only that run again.
//!
//! This is not part of the replicated state: each member keeps the lists that its clients read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use parking_lot::Mutex;
use proto::limits::{CHILDREN_PER_LOCK_MAX, LISTINGS_BYTES_MAX};
use proto::{Names, ZnodePath};

use super::Tree;
use crate::znode::Znode;

/// Names in a new run. Shorter lists are not kept.
const RUN_NAMES: usize = 256;

/// Estimated memory of a run, besides its names and its first path.
const RUN_BYTES: usize = 160;

impl Tree {
    /// The names of a znode's children, in order.
    pub(crate) fn names(&self, parent: &Znode) -> Names {
        if parent.children_count() < RUN_NAMES {
            return encode(parent, parent.children());
        }
        self.listings.with(parent, |listing| {
            listing.encode_stale_runs(parent, usize::MAX);
            Names::concat(listing.runs.values())
        })
    }

    /// Does a bounded part of the work of [`Self::names`] in advance. Returns whether work remains.
    pub(crate) fn prepare_names(&self, parent: &Znode) -> bool {
        parent.children_count() > CHILDREN_PER_LOCK_MAX
            && self.listings.with(parent, |listing| {
                listing.encode_stale_runs(parent, CHILDREN_PER_LOCK_MAX);
                !listing.stale.is_empty()
            })
    }
}

/// The long lists that were read recently. Behind a lock, because readers share the tree.
#[derive(Debug, Default)]
pub(super) struct Listings(Mutex<Cache>);

/// The encoded lists, with least-recently-used eviction.
#[derive(Debug, Default)]
struct Cache {
    by_parent: HashMap<ZnodePath, Listing, RandomState>,
    /// The parents by their [`Listing::last_use`].
    by_use: BTreeMap<u64, ZnodePath>,
    /// Estimated memory of all lists.
    bytes: usize,
}

impl Listings {
    /// Records that `parent` has gained or lost this child.
    pub(super) fn child_changed(&mut self, parent: &Znode, child: &ZnodePath) {
        // A list is evicted when it becomes short, so none outlives its znode.
        if parent.children_count() + 1 < RUN_NAMES {
            return;
        }
        let cache = self.0.get_mut();
        if parent.children_count() < RUN_NAMES {
            cache.remove(&parent.path);
        } else if let Some(listing) = cache.by_parent.get_mut(&parent.path) {
            cache.bytes -= listing.bytes;
            listing.mark_stale(child);
            cache.bytes += listing.bytes;
        }
    }

    /// Runs `access` on the list of `parent`, and evicts the least recently used lists to make
    /// room.
    fn with<T>(&self, parent: &Znode, access: impl FnOnce(&mut Listing) -> T) -> T {
        let cache = &mut *self.0.lock();
        let last_use = cache.by_use.last_key_value().map_or(0, |(newest, _)| newest + 1);
        let mut listing = cache.remove(&parent.path).unwrap_or_else(Listing::new);
        let result = access(&mut listing);

        while cache.bytes + listing.bytes > LISTINGS_BYTES_MAX
            && let Some((_, unused)) = cache.by_use.pop_first()
        {
            cache.remove(&unused);
        }

        cache.bytes += listing.bytes;
        cache.by_use.insert(last_use, parent.path.clone());
        cache.by_parent.insert(parent.path.clone(), Listing { last_use, ..listing });
        result
    }
}

impl Cache {
    fn remove(&mut self, parent: &ZnodePath) -> Option<Listing> {
        let listing = self.by_parent.remove(parent)?;
        self.by_use.remove(&listing.last_use);
        self.bytes -= listing.bytes;
        Some(listing)
    }
}

/// The children of one znode.
///
/// Invariants:
/// * a run reaches from its key to the next key, and the first key is `/`;
/// * a run has the names of exactly these children, unless it is in `stale`. Then it has none.
#[derive(Debug)]
struct Listing {
    /// The encoded names of each run, by the lowest path that belongs to it.
    runs: BTreeMap<ZnodePath, Names>,
    /// The keys of the runs that must be encoded again.
    stale: BTreeSet<ZnodePath>,
    /// Estimated memory of the runs that are not stale.
    bytes: usize,
    /// Increases with each access to any list.
    last_use: u64,
}

impl Listing {
    fn new() -> Self {
        let runs = BTreeMap::from([(ZnodePath::root(), Names::default())]);
        Self { runs, stale: BTreeSet::from([ZnodePath::root()]), bytes: 0, last_use: 0 }
    }

    fn mark_stale(&mut self, child: &ZnodePath) {
        let (first, run) =
            self.runs.range_mut::<ZnodePath, _>(..=child).next_back().expect("`/` comes first");
        if self.stale.insert(first.clone()) {
            self.bytes -= memory_bytes(first, &std::mem::take(run));
        }
    }

    /// Encodes stale runs, until about `names_max` names are encoded.
    fn encode_stale_runs(&mut self, parent: &Znode, names_max: usize) {
        let mut encoded = 0;
        while encoded < names_max
            && let Some(first) = self.stale.pop_first()
        {
            let children: Vec<_> = parent.children_from(&first).take(2 * RUN_NAMES + 1).collect();
            let count = self.resize_run(&first, &children);
            let run = encode(parent, children[..count].iter().copied());
            encoded += count;
            self.bytes += memory_bytes(&first, &run);
            self.runs.insert(first, run);
        }
    }

    /// Keeps the run at `first` near [`RUN_NAMES`], and returns how many of the `children` from
    /// there on belong to it.
    fn resize_run(&mut self, first: &ZnodePath, children: &[&ZnodePath]) -> usize {
        loop {
            let after = (Bound::Excluded(first), Bound::Unbounded);
            let next = self.runs.range::<ZnodePath, _>(after).next().map(|(next, _)| next.clone());
            let count = children.partition_point(|child| next.as_ref().is_none_or(|next| *child < next));
            match next {
                // Split a long run. The rest becomes a new stale run.
                _ if count > 2 * RUN_NAMES => {
                    self.runs.insert(children[RUN_NAMES].clone(), Names::default());
                    self.stale.insert(children[RUN_NAMES].clone());
                    return RUN_NAMES;
                }
                // Merge a short run with the next one, or a queue would leave empty runs behind.
                Some(next) if count < RUN_NAMES / 2 => {
                    self.mark_stale(&next);
                    self.stale.remove(&next);
                    self.runs.remove(&next);
                }
                _ => return count,
            }
        }
    }
}

fn encode<'a>(parent: &Znode, children: impl Iterator<Item = &'a ZnodePath>) -> Names {
    let name_start = parent.path.trim_end_matches('/').len() + 1;
    children.map(|child| &child[name_start..]).collect()
}

fn memory_bytes(first: &ZnodePath, run: &Names) -> usize {
    RUN_BYTES + first.len() + run.encoded_bytes()
}

#[cfg(test)]
mod tests {
    use proto::{Acl, Zxid};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::znode::ZnodeKind;

    fn create(tree: &mut Tree, path: &str) {
        let path = ZnodePath::parse(path).unwrap();
        let acl = tree.intern_acl(&[Acl::open()]);
        tree.create(Znode::new(path, None, acl, ZnodeKind::Persistent, Zxid::ZERO, 0));
    }

    fn delete(tree: &mut Tree, path: &str) {
        tree.delete(&ZnodePath::parse(path).unwrap(), Zxid::ZERO);
    }

    /// Checks the list of a znode, and returns the number of runs that all lists have.
    #[track_caller]
    fn check(tree: &Tree, path: &str) -> usize {
        let parent = tree.get(path).unwrap();
        let names = tree.names(parent);
        assert!(names.iter().eq(parent.children().map(ZnodePath::name)));
        assert_eq!(names.count(), parent.children_count());

        let cache = tree.listings.0.lock();
        let runs = cache.by_parent.values().flat_map(|listing| &listing.runs);
        assert_eq!(cache.bytes, runs.clone().map(|(first, run)| memory_bytes(first, run)).sum());
        runs.count()
    }

    #[test]
    fn list_is_right_while_it_grows_and_shrinks_at_random() {
        let mut tree = Tree::new();
        let mut rng = SmallRng::seed_from_u64(1);
        for share_of_creates in [0.9, 0.5, 0.0, 0.1, 0.7] {
            for _ in 0..60 {
                for _ in 0..rng.random_range(1..500) {
                    let path = format!("/{}", rng.random_range(0..3_000));
                    match (rng.random_bool(share_of_creates), tree.get(&path).is_some()) {
                        (true, false) => create(&mut tree, &path),
                        (false, true) => delete(&mut tree, &path),
                        _ => {}
                    }
                }
                check(&tree, "/");
            }
        }
    }

    #[test]
    fn queue_keeps_few_runs_and_none_when_it_is_short() {
        let mut tree = Tree::new();
        let item = |number: usize| format!("/queue/{number:06}");
        create(&mut tree, "/queue");
        (0..1_000).for_each(|number| create(&mut tree, &item(number)));

        for number in 0..10_000 {
            create(&mut tree, &item(number + 1_000));
            delete(&mut tree, &item(number));
            assert!(number % 50 != 0 || check(&tree, "/queue") <= 2 * 1_000 / RUN_NAMES + 1);
        }

        (10_000..10_900).for_each(|number| delete(&mut tree, &item(number)));
        assert_eq!(check(&tree, "/queue"), 0);
    }

    #[test]
    fn long_list_is_encoded_in_batches_and_a_change_needs_only_one() {
        let mut tree = Tree::new();
        (0..3 * CHILDREN_PER_LOCK_MAX).for_each(|number| create(&mut tree, &format!("/{number}")));
        let batches = |tree: &Tree| (1..).find(|_| !tree.prepare_names(tree.get("/").unwrap()));

        assert!(batches(&tree) >= Some(3));
        delete(&mut tree, "/777");
        assert_eq!(batches(&tree), Some(1));
        check(&tree, "/");
    }

    #[test]
    fn lists_that_were_not_read_for_longest_make_room() {
        let mut tree = Tree::new();
        let name = "n".repeat(LISTINGS_BYTES_MAX / RUN_NAMES * 2 / 5);
        for parent in ["/a", "/b", "/c"] {
            create(&mut tree, parent);
            (0..RUN_NAMES).for_each(|number| create(&mut tree, &format!("{parent}/{number}{name}")));
        }

        for parent in ["/a", "/b", "/a", "/c"] {
            check(&tree, parent);
        }
        assert!(tree.listings.0.lock().by_use.values().map(ZnodePath::as_str).eq(["/a", "/c"]));
    }
}
