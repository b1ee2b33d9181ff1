//! Finds sessions that wait for each other's locks.
//!
//! A session may have several threads, one holding a lock while another waits. A cycle therefore
//! only hints at a deadlock, and does not change the verdict.
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::{SessionId, ZnodePath};

use super::queue::{Lock, Recipe};

/// The wait-for graph.
pub(super) struct Waits<'a> {
    /// The locks that each session waits for.
    awaited: BTreeMap<SessionId, Vec<&'a Lock>>,
}

impl<'a> Waits<'a> {
    pub(super) fn new(locks: &'a [Lock]) -> Self {
        let mut awaited: BTreeMap<_, Vec<_>> = BTreeMap::new();
        // The watchers of a single znode are not necessarily waiting for it. For example, all
        // brokers watch the controller.
        for lock in locks.iter().filter(|lock| lock.recipe == Recipe::Queue) {
            lock.waiters().for_each(|waiter| awaited.entry(waiter.session).or_default().push(lock));
        }
        Self { awaited }
    }

    /// The shortest cycle through `lock`, found by breadth-first search.
    ///
    /// Each step is a session and the lock that it waits for. The first session holds `lock`, each
    /// later one holds the lock of the previous step, and the last one waits for `lock`.
    pub(super) fn cycle(&self, lock: &'a Lock) -> Option<Vec<(SessionId, &'a ZnodePath)>> {
        let mut seen = BTreeSet::new();
        let mut queue = VecDeque::from([(lock, None)]);
        // Each wait that the search has followed, with the index of the wait that led to it.
        let mut steps: Vec<(SessionId, &ZnodePath, Option<usize>)> = Vec::new();

        while let Some((held, before)) = queue.pop_front() {
            for holder in held.holders() {
                for next in
                    self.awaited.get(&holder).into_iter().flatten().filter(|next| seen.insert(&next.path))
                {
                    steps.push((holder, &next.path, before));
                    if next.path == lock.path {
                        let indices = std::iter::successors(Some(steps.len() - 1), |index| steps[*index].2);
                        let mut cycle: Vec<_> =
                            indices.map(|index| (steps[index].0, steps[index].1)).collect();
                        cycle.reverse();
                        return Some(cycle);
                    }
                    queue.push_back((next, Some(steps.len() - 1)));
                }
            }
        }
        None
    }
}
