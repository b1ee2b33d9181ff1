//! Checks that a cache which is built from watch events alone always ends up equal to the tree.
//!
//! The members have a tiny history, tiny event queues and tiny deletion logs, and suffer random
//! faults. One client changes a subtree in bursts. The [`cache`] clients watch parts of it, and
//! pause, disconnect and stay away. In the end, each cache must equal the tree, or its session must
//! have expired for a deletion that it really lacked.

mod cache;
mod session;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use checkers::watch_checker::paths::{PathId, Paths};
use consensus::simulation::{
    Bug, CACHE_BUGS, MemberHandle, SimContext, SimResult, Workload, has_tiny_stores, run_seed, run_seeds,
    run_with_workload, selected_bug,
};
use consensus::{ApplyListener, Consensus};
use futures_util::future::{BoxFuture, join_all};
use harness::Op;
use harness::op::flags::PERSISTENT;
use proto::MemberId;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::applied::{AppliedChanges, Recorder};
use crate::cpu::CpuCosts;
use crate::members::{Members, Stores};
use session::{Interruption, Session};

/// Number of seeds in each test run.
const SEEDS: u64 = 4;

const CACHES: usize = 4;

/// The directories of the subtree. Each has more children than the history has changes.
const DIRECTORIES: [&str; 3] = ["/c", "/c/a", "/c/b"];
const CHILDREN: usize = 30;

/// What the simulation counts, to show that it reaches each rule.
const EQUAL: &str = "caches equal to the tree";
const INFERRED_DELETIONS: &str = "deletions from beyond the history";
const EXPIRED: &str = "caches expired";

#[test]
fn every_cache_ends_up_equal_to_the_tree_or_expires() {
    let bug = selected_bug(&CACHE_BUGS);
    let target = "simulate-sessions SIMULATION=every_cache";
    run_seeds(SEEDS, &|seed| run_seed(seed, target, |verbose| run(seed, bug, verbose)));
}

/// A simulation in which all caches expire, or none falls behind, would pass too.
#[test]
fn caches_fall_behind_the_history_and_only_some_expire() {
    let mut missing = vec![EQUAL, INFERRED_DELETIONS, EXPIRED];
    for seed in 0..40 {
        let counts = run(seed, None, false).counts;
        missing.retain(|name| counts.get(name).is_none_or(|count| *count == 0));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed has {missing:?}");
}

#[test]
fn dropped_deletion_and_needless_expiry_are_found() {
    for (bug, violation) in
        [(Bug::OldDeletionsDropped, "was deleted"), (Bug::UnconfirmedCountsAsMissed, "without a loss")]
    {
        let is_found =
            |seed| run(seed, Some(bug), false).violation.is_some_and(|text| text.contains(violation));
        assert!((0..100).any(is_found), "{bug:?}");
    }
}

fn run(seed: u64, bug: Option<Bug>, verbose: bool) -> SimResult {
    let seed = (seed * 3..).find(|seed| has_tiny_stores(*seed)).unwrap();
    // Without a known size of the buffers, no event is confirmed within a simulation.
    let stores =
        if seed.is_multiple_of(2) { Stores::Tiny } else { Stores::TinyWithBuffersOf(session::BUFFER_BYTES) };
    run_with_workload(seed, bug, verbose, Arc::new(CacheWorkload::new(stores, bug)))
}

/// What all clients of one simulation share.
struct Testbed {
    sim: SimContext,
    members: Arc<Members>,
    applied: Arc<AppliedChanges>,
    /// The znodes that are written, parents first.
    znodes: Vec<PathId>,
    /// The zxid that all caches must reach; zero until the writer has stopped.
    end: watch::Receiver<i64>,
}

struct CacheWorkload {
    members: Arc<Members>,
    applied: Arc<AppliedChanges>,
    znodes: Vec<PathId>,
    /// Whether the ensemble will reach the feature level that has deletion logs.
    reaches_newest_level: bool,
    /// Stops the writer.
    is_over: watch::Sender<bool>,
    clients: Mutex<Vec<JoinHandle<()>>>,
}

impl CacheWorkload {
    fn new(stores: Stores, bug: Option<Bug>) -> Self {
        let children =
            DIRECTORIES.iter().flat_map(|parent| (0..CHILDREN).map(move |n| format!("{parent}/{n}")));
        let mut paths = Paths::default();
        let names = DIRECTORIES.map(String::from).into_iter().chain(children);
        let znodes: Vec<_> = names.map(|name| paths.add(&name)).collect();

        Self {
            members: Arc::new(Members::new(stores, CpuCosts::default())),
            applied: Arc::new(AppliedChanges::new(paths, znodes.clone())),
            znodes,
            reaches_newest_level: bug != Some(Bug::OldDeletionsDropped),
            is_over: watch::Sender::new(false),
            clients: Mutex::default(),
        }
    }
}

impl Workload for CacheWorkload {
    fn member_starts(&self, member: MemberId, boot: u64) -> Arc<dyn ApplyListener> {
        Recorder::around(self.members.prepare(member, boot), &self.applied)
    }

    fn member_joined(&self, handle: MemberHandle, consensus: Consensus) {
        self.members.join(handle, consensus);
    }

    fn member_leaves(&self, member: MemberId) -> BoxFuture<'static, ()> {
        Box::pin(self.members.clone().stop(member))
    }

    fn member_stopped(&self, member: MemberId) {
        self.members.remove(member);
    }

    fn has_previous_build(&self) -> bool {
        false
    }

    fn start(&self, sim: SimContext) {
        let (end, receiver) = watch::channel(0);
        let testbed = Arc::new(Testbed {
            sim,
            members: self.members.clone(),
            applied: self.applied.clone(),
            znodes: self.znodes.clone(),
            end: receiver,
        });

        let mut clients = self.clients.lock().unwrap();
        clients.extend((0..CACHES).map(|_| tokio::spawn(cache::run(testbed.clone()))));

        let is_over = self.is_over.subscribe();
        let waits_for_level = self.reaches_newest_level;
        clients.push(tokio::spawn(async move {
            while waits_for_level && testbed.applied.newest_level_from.get().is_none() && !*is_over.borrow() {
                sleep(Duration::from_millis(20)).await;
            }
            end.send_replace(write(testbed, &is_over).await);
        }));
    }

    fn finish(&self) -> BoxFuture<'static, ()> {
        self.is_over.send_replace(true);
        let clients = std::mem::take(&mut *self.clients.lock().unwrap());
        Box::pin(async { join_all(clients).await.into_iter().for_each(Result::unwrap) })
    }
}

/// Changes the subtree until the simulation is over. Returns a zxid after which nothing changes.
async fn write(testbed: Arc<Testbed>, is_over: &watch::Receiver<bool>) -> i64 {
    let mut session = Session::new(testbed.clone());
    while !testbed.sim.has_violation() {
        let is_last = *is_over.borrow();
        let result = async {
            session.connect().await?;
            session.call(&if is_last { Op::delete("/never") } else { random_multi(&testbed) }).await
        };

        match result.await {
            // A write over the present connection comes after all writes over earlier ones.
            Ok(reply) if is_last => return reply.zxid,
            Ok(_) | Err(Interruption::Disconnected) => {
                // During a long pause, a cache can reconnect without missing anything.
                let pause_max = if session.rng.chance(30) { 600 } else { 25 };
                sleep(session.rng.millis(0..pause_max)).await;
            }
            Err(Interruption::Expired) => session = Session::new(testbed.clone()),
        }
    }
    i64::MAX
}

/// Up to 20 changes that succeed, unless an earlier multi is still in flight.
fn random_multi(testbed: &Testbed) -> Op {
    let rng = testbed.sim.rng();
    let paths = testbed.applied.paths();
    let mut tree = testbed.applied.tree_at(i64::MAX);

    let mut ops = Vec::new();
    for _ in 0..rng.choose(&[1, 5, 20]) {
        let path = rng.choose(&testbed.znodes);
        let mut lineage = std::iter::successors(Some(path), |path| paths.parent(*path));
        let missing =
            lineage.by_ref().filter(|path| testbed.znodes.contains(path) && !tree.contains_key(path)).last();

        if let Some(missing) = missing {
            ops.push(Op::create(paths.name(missing), b"", PERSISTENT));
            tree.insert(missing, 0);
        } else if rng.chance(300) {
            ops.push(Op::set_data(paths.name(path), b"", -1));
        } else {
            let is_below = |other: &&PathId| proto::path::is_within(paths.name(**other), paths.name(path));
            let subtree = testbed.znodes.iter().rev().filter(is_below);
            ops.extend(
                subtree.filter(|path| tree.remove(path).is_some()).map(|path| Op::delete(paths.name(*path))),
            );
        }
    }
    Op::multi(&ops)
}
