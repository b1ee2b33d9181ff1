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
        let mut visited = BTreeSet::new();
        // The locks whose holders are still to be followed, each with the step that led to it.
        let mut queue = VecDeque::from([(lock, None)]);
        let mut steps = Vec::new();

        while let Some((held, previous)) = queue.pop_front() {
            for holder in held.holders() {
                for next in self.awaited.get(&holder).into_iter().flatten() {
                    let is_new = visited.insert(&next.path);
                    if !is_new {
                        continue;
                    }

                    steps.push(Step { session: holder, awaited: &next.path, previous });
                    if next.path == lock.path {
                        return Some(trace_back(&steps));
                    }
                    queue.push_back((next, Some(steps.len() - 1)));
                }
            }
        }
        None
    }
}

/// A wait that the search has followed.
struct Step<'a> {
    session: SessionId,
    awaited: &'a ZnodePath,
    /// The index of the step that led to this one.
    previous: Option<usize>,
}

/// The steps that led to the last one, and that step itself, in order.
fn trace_back<'a>(steps: &[Step<'a>]) -> Vec<(SessionId, &'a ZnodePath)> {
    let backwards = std::iter::successors(steps.last(), |step| step.previous.map(|index| &steps[index]));
    let mut cycle: Vec<_> = backwards.map(|step| (step.session, step.awaited)).collect();
    cycle.reverse();
    cycle
}
