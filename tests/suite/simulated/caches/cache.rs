//! Simulates a client that keeps a cache from its events, and compares the cache with the tree.
//!
//! The cache has the zxid of the last change of each znode, which stands for its data. It begins as
//! a copy of the tree at the reply to the last `addWatch`, and afterwards only events change it.

use std::collections::BTreeMap;
use std::sync::Arc;

use checkers::watch_checker::history::Change;
use checkers::watch_checker::paths::PathId;
use harness::Op;
use harness::codes::event_kind;
use harness::watches::Watch;
use proto::EventKind;
use proto::path::is_within;
use tokio::time::sleep;

use super::session::{Interruption, ReceivedEvent, Session};
use super::{EQUAL, EXPIRED, INFERRED_DELETIONS, Testbed};

const WATCHES: [(Watch, &str); 6] = [
    (Watch::Recursive, "/c"),
    (Watch::Recursive, "/c/a"),
    (Watch::Recursive, "/c/b"),
    (Watch::Recursive, "/c/a/0"),
    (Watch::Persistent, "/c/a"),
    (Watch::Persistent, "/c/b/0"),
];

/// A log keeps at least this many of its newest deletions, so a client that lacks fewer has lost
/// none. Any reconnect misses a few.
const LACKING_MIN: usize = 16;

/// Keeps one cache after another, until one is compared with the tree.
pub(super) async fn run(testbed: Arc<Testbed>) {
    let mut cache = Cache::new(testbed.clone());
    while !testbed.sim.has_violation() {
        match cache.act().await {
            Ok(Progress::Compared) => return,
            Ok(Progress::Running) | Err(Interruption::Disconnected) => {}
            Err(Interruption::Expired) => {
                cache.check_expiry();
                cache = Cache::new(testbed.clone());
            }
        }
    }
}

enum Progress {
    Running,
    Compared,
}

struct Cache {
    testbed: Arc<Testbed>,
    session: Session,
    /// The watches that it must still add.
    wanted: Vec<(Watch, &'static str)>,
    /// The zxid of the reply to the last `addWatch`.
    loaded_at: i64,
    /// Its longest pause or absence, in milliseconds.
    absence_max: u64,
}

impl Cache {
    fn new(testbed: Arc<Testbed>) -> Self {
        let session = Session::new(testbed.clone());
        let wanted = (0..session.rng.in_range(1..4)).map(|_| session.rng.choose(&WATCHES)).collect();
        let absence_max = session.rng.choose(&[20, 500, 4_000]);
        Self { testbed, session, wanted, loaded_at: 0, absence_max }
    }

    async fn act(&mut self) -> Result<Progress, Interruption> {
        let session = &mut self.session;
        session.connect().await?;

        if let Some(&(watch, path)) = self.wanted.last() {
            self.loaded_at = session.call(&watch.set_request(path)).await?.zxid;
            session.watches.extend(self.wanted.pop());
            session.events.clear();
            return Ok(Progress::Running);
        }

        let end = *self.testbed.end.borrow();
        if end != 0 && session.call(&Op::sync("/")).await?.zxid >= end {
            self.compare();
            return Ok(Progress::Compared);
        }

        let absence = session.rng.millis(0..session.rng.choose(&[20, self.absence_max]));
        match session.rng.in_range(0..10) {
            0 => {
                session.disconnect();
                sleep(absence).await;
            }
            1 => sleep(absence).await,
            2 => drop(session.call(&Op::ping()).await?),
            3..6 if !session.only_listens => drop(session.call(&Op::exists("/", false)).await?),
            _ => drop(session.receive(session.rng.millis(1..100)).await?),
        }
        Ok(Progress::Running)
    }

    fn covers(&self, path: PathId) -> bool {
        let path = self.testbed.applied.paths().name(path);
        let covers = |(watch, root): &(Watch, &str)| {
            path == *root || (*watch == Watch::Recursive && is_within(path, root))
        };
        self.session.watches.iter().any(covers)
    }

    /// The cache after all its events.
    fn contents(&self) -> BTreeMap<PathId, i64> {
        let applied = &self.testbed.applied;
        let changes = applied.changes();
        let mut znodes = applied.tree_at(self.loaded_at);

        for ReceivedEvent { zxid, arrived_at, kind, path } in &self.session.events {
            let path = applied.paths().find(path).unwrap();
            let kind = event_kind(*kind).unwrap();
            if kind == EventKind::ChildrenChanged {
                continue;
            }

            // An event without a zxid makes the client read the newest data.
            let until = if *zxid > 0 { *zxid } else { *arrived_at };
            let mut past = changes.iter().rev().filter(|change| change.path == path && change.zxid <= until);
            let Some(last) = past.clone().next().filter(|_| past.any(|change| change.kind.event() == kind))
            else {
                self.testbed
                    .sim
                    .report_violation(&format!("`{kind} {}` is invented", applied.paths().name(path)));
                continue;
            };

            if kind != EventKind::Deleted {
                znodes.insert(path, last.zxid);
            } else if znodes.remove(&path).is_some() && *zxid < 0 {
                self.testbed.sim.record(INFERRED_DELETIONS, &[]);
            }
        }
        znodes
    }

    fn compare(&self) {
        let Testbed { sim, applied, znodes, .. } = &*self.testbed;
        let cached = self.contents();
        let tree = applied.tree_at(i64::MAX);

        for path in znodes.iter().filter(|path| self.covers(**path)) {
            let fault = match (cached.get(path), tree.get(path)) {
                (Some(_), None) => "was deleted".to_owned(),
                (cached, Some(zxid)) if cached != Some(zxid) => format!("has changed at {zxid:#x}"),
                _ => continue,
            };
            let name = applied.paths().name(*path);
            let watches = &self.session.watches;
            return sim
                .report_violation(&format!("{name} {fault}, but the cache of {watches:?} does not know"));
        }
        sim.record(EQUAL, &[]);
    }

    /// Whether the client has received the event of a change, or a later one of the same znode.
    fn has_heard_of(&self, change: Change) -> bool {
        let applied = &self.testbed.applied;
        let mut of_znode =
            self.session.events.iter().filter(|event| event.path == applied.paths().name(change.path));
        of_znode.any(|event| {
            change.zxid <= if event.zxid > 0 { event.zxid } else { applied.pruned_to(event.arrived_at) }
        })
    }

    /// An expiry needs watched deletions that have left the history, and that the client lacks.
    fn check_expiry(&self) {
        let Testbed { sim, applied, .. } = &*self.testbed;
        let deletions = applied.old_deletions_after(self.session.request.last_zxid);

        // A watch counts even if the reply to its `addWatch` was lost.
        let was_adding = !self.wanted.is_empty();
        let is_lacking =
            |deletion: &Change| (was_adding || self.covers(deletion.path)) && !self.has_heard_of(*deletion);
        if deletions.filter(is_lacking).count() < LACKING_MIN {
            sim.report_violation(&format!(
                "the session of {:?} has expired without a loss",
                self.session.watches
            ));
        }
        sim.record(EXPIRED, &[]);
    }
}
