//! Finds sessions that wait for each other's locks.
//!
//! A session may have several threads, of which one holds a lock and another waits. So a cycle is a
//! hint at a deadlock, and changes no verdict.
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::{SessionId, ZnodePath};

use super::queue::{Lock, Recipe};

/// Who waits for whom.
pub(super) struct Waits<'a> {
    /// The locks that each session waits for.
    awaited: BTreeMap<SessionId, Vec<&'a Lock>>,
}

impl<'a> Waits<'a> {
    pub(super) fn new(locks: &'a [Lock]) -> Self {
        let mut awaited: BTreeMap<_, Vec<_>> = BTreeMap::new();
        // The watchers of a single znode need not wait for it: all brokers watch the controller.
        for lock in locks.iter().filter(|lock| lock.recipe == Recipe::Queue) {
            lock.waiters().for_each(|waiter| awaited.entry(waiter.session).or_default().push(lock));
        }
        Self { awaited }
    }

    /// The shortest cycle through a lock: each session with the lock that it waits for. The first
    /// holds this lock, each other one holds the lock before it, and the last waits for this one.
    pub(super) fn cycle(&self, lock: &'a Lock) -> Option<Vec<(SessionId, &'a ZnodePath)>> {
        let mut seen = BTreeSet::new();
        let mut open = VecDeque::from([(lock, None)]);
        // Each wait that the search has followed, with the place of the wait before it.
        let mut steps: Vec<(SessionId, &ZnodePath, Option<usize>)> = Vec::new();
        while let Some((held, before)) = open.pop_front() {
            for holder in held.holders() {
                for next in self.awaited.get(&holder).into_iter().flatten().filter(|it| seen.insert(&it.path))
                {
                    steps.push((holder, &next.path, before));
                    if next.path == lock.path {
                        let places = std::iter::successors(Some(steps.len() - 1), |place| steps[*place].2);
                        let mut cycle: Vec<_> =
                            places.map(|place| (steps[place].0, steps[place].1)).collect();
                        cycle.reverse();
                        return Some(cycle);
                    }
                    open.push_back((next, Some(steps.len() - 1)));
                }
            }
        }
        None
    }
}
