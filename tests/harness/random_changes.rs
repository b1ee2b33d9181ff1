//! Changes a subtree at random, and checks that a watcher of it has received every change.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::op::flags::PERSISTENT;
use crate::write_tracker::ChangeKind::{self, Created, DataChanged, Deleted};
use crate::write_tracker::WriteTracker;
use crate::{Op, Session, wait};

/// Root of the subtree.
pub const ROOT: &str = "/changes";

/// Zxid, type and path of a watch event.
pub type Event = (i64, i32, String);

/// The only writer below [`ROOT`]. All its methods panic if a write fails.
#[derive(Debug)]
pub struct RandomChanges {
    session: Session,
    rng: fastrand::Rng,
    tracker: WriteTracker,
}

impl RandomChanges {
    /// Creates the root and a writer, which connects to another of `members` when one fails.
    pub fn prepare(members: &[SocketAddr]) -> Self {
        let seed = fastrand::u64(..);
        eprintln!("seed of the changes: {seed:#x}");

        let mut session = Session::open(members, 40_000).expect("the ensemble serves the writer");
        let created = session.call_until_answered(&Op::create(ROOT, b"", PERSISTENT));
        assert_eq!(created.map(|reply| reply.err), Ok(0));
        Self { session, rng: fastrand::Rng::with_seed(seed), tracker: WriteTracker::new(&[]) }
    }

    /// Makes at least `count` changes.
    pub fn run(&mut self, count: usize) {
        let end = self.tracker.changes.len() + count;
        while self.tracker.changes.len() < end {
            self.step();
        }
    }

    /// Makes `count` changes at full speed while `action` begins, and more until it has ended.
    pub fn run_during<T>(&mut self, count: usize, action: impl FnOnce() -> T) -> T {
        let has_ended = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                self.run(count);
                while !has_ended.load(Ordering::SeqCst) {
                    self.step();
                    std::thread::sleep(Duration::from_millis(crate::size(10, 0)));
                }
            });
            let _stop = wait::StopOnDrop(&has_ended);
            action()
        })
    }

    /// Waits until a persistent recursive watch on [`ROOT`] has delivered all changes so far, and
    /// fails unless it has delivered exactly these. `events` returns everything that it has
    /// received.
    ///
    /// An event that was delivered just before the connection broke may come again.
    #[track_caller]
    pub fn check_events(&self, mut events: impl FnMut() -> Vec<Event>) {
        let changes = self.tracker.changes.iter();
        let expected: Vec<Event> =
            changes.map(|(zxid, kind, path)| (*zxid, *kind as i32, path.clone())).collect();

        let mut received = Vec::new();
        wait::within(wait::TIMEOUT, || {
            let mut seen = BTreeSet::new();
            received = events();
            received.retain(|event| seen.insert(event.clone()));
            (received.len() >= expected.len() || !expected.starts_with(&received)).then_some(())
        });

        let matching = received.iter().zip(&expected).take_while(|(event, change)| event == change).count();
        let [received, expected] =
            [received, expected].map(|all| Vec::from_iter(all.into_iter().skip(matching).take(3)));
        assert_eq!(received, expected, "after {matching} correct events");
    }

    /// Makes one, two or three changes of one znode.
    fn step(&mut self) {
        let parent = format!("{ROOT}/{}", self.rng.usize(..6));
        let path = format!("{parent}/{}", self.rng.usize(..6));
        let exists = |path| self.tracker.version(path).is_some();

        let (path, transactions): (_, &[&[ChangeKind]]) = match (exists(&path), self.rng.usize(..5)) {
            _ if !exists(&parent) => (&parent, &[&[Created]]),
            (false, 0) => (&path, &[&[Created], &[Deleted]]),
            (false, 1) => (&path, &[&[Created], &[DataChanged], &[Deleted]]),
            (false, _) => (&path, &[&[Created]]),
            (true, 0) => (&path, &[&[Deleted]]),
            (true, 1) => (&path, &[&[Deleted], &[Created]]),
            (true, 2) => (&path, &[&[Deleted, Created]]),
            (true, _) => (&path, &[&[DataChanged]]),
        };
        for kinds in transactions {
            let transaction = kinds.iter().map(|kind| (path.clone(), *kind)).collect();
            self.tracker.execute(&mut self.session, &transaction).expect("the write succeeds");
        }
    }
}
