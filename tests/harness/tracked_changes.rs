//! Changes a subtree with a single writer that knows the outcome of every change.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use crate::codes::{CREATED, DATA_CHANGED, DELETED};
use crate::op::flags::PERSISTENT;
use crate::{CallOutcome, Op, Session};

/// Root of the subtree.
pub const ROOT: &str = "/changes";

/// Kind and path of an event that a persistent recursive watch on [`ROOT`] must deliver.
pub type Event = (i32, String);

/// The writer, which makes changes on request.
pub struct TrackedChanges {
    requests: Sender<usize>,
    done: Receiver<()>,
    thread: JoinHandle<Vec<Event>>,
}

impl TrackedChanges {
    /// Creates the root and a writer, which connects to another of `members` when one fails.
    pub fn prepare(members: &[SocketAddr]) -> Self {
        let seed = fastrand::u64(..);
        eprintln!("seed of the changes: {seed:#x}");

        let mut session = Session::open(members, 40_000).expect("the ensemble serves the writer");
        assert_eq!(
            session
                .call_until_answered(&Op::create(ROOT, b"", PERSISTENT))
                .expect("the ensemble serves the writer")
                .err,
            0
        );

        let (requests, counts) = channel();
        let (done_sender, done) = channel();
        let thread = std::thread::spawn(move || {
            let rng = fastrand::Rng::with_seed(seed);
            let mut writer = Writer { session, rng, znodes: BTreeMap::new(), changes: Vec::new() };
            for count in counts {
                let end = writer.changes.len() + count;
                while writer.changes.len() < end {
                    writer.step();
                }
                let _sent = done_sender.send(());
            }
            writer.changes
        });

        Self { requests, done, thread }
    }

    /// Starts at least `count` changes without waiting for them.
    pub fn start(&self, count: usize) {
        self.requests.send(count).expect("the writer is running");
    }

    /// Waits until the started changes are made.
    pub fn wait(&self) {
        self.done.recv().expect("the writer is running");
    }

    /// Makes at least `count` changes.
    pub fn run(&self, count: usize) {
        self.start(count);
        self.wait();
    }

    /// Returns all changes, in order.
    pub fn finish(self) -> Vec<Event> {
        drop(self.requests);
        self.thread.join().expect("the writer did not fail")
    }
}

/// Fails unless a client received exactly the events of these changes, and shows where they differ.
#[track_caller]
pub fn check_events(received: &[Event], expected: &[Event]) {
    let matching = received.iter().zip(expected).take_while(|(event, change)| event == change).count();
    assert!(
        received == expected,
        "received {} events for {} changes; after the first {matching} received {:?} instead of {:?}",
        received.len(),
        expected.len(),
        received.iter().skip(matching).take(3).collect::<Vec<_>>(),
        expected.iter().skip(matching).take(3).collect::<Vec<_>>(),
    );
}

/// Creation zxid and data version of a znode.
type Version = (i64, i32);

struct Writer {
    session: Session,
    rng: fastrand::Rng,
    znodes: BTreeMap<String, Version>,
    changes: Vec<Event>,
}

impl Writer {
    /// Makes one, two or three changes of one znode.
    fn step(&mut self) {
        let parent = format!("{ROOT}/{}", self.rng.usize(..6));
        let path = format!("{parent}/{}", self.rng.usize(..6));
        if !self.znodes.contains_key(&parent) {
            return self.create(&parent);
        }

        match (self.znodes.contains_key(&path), self.rng.usize(..5)) {
            (false, 0) => {
                self.create(&path);
                self.delete(&path);
            }
            (false, 1) => {
                self.create(&path);
                self.set(&path);
                self.delete(&path);
            }
            (false, _) => self.create(&path),
            (true, 0) => self.delete(&path),
            (true, 1) => {
                self.delete(&path);
                self.create(&path);
            }
            (true, 2) => self.replace(&path),
            (true, _) => self.set(&path),
        }
    }

    fn create(&mut self, path: &str) {
        let value = self.value();
        self.change(path, &Op::create(path, &value, PERSISTENT), &[CREATED]);
    }

    fn set(&mut self, path: &str) {
        let value = self.value();
        self.change(path, &Op::set_data(path, &value, -1), &[DATA_CHANGED]);
    }

    fn delete(&mut self, path: &str) {
        self.change(path, &Op::delete(path), &[DELETED]);
    }

    /// Deletes and recreates a znode in one transaction.
    fn replace(&mut self, path: &str) {
        let value = self.value();
        let delete_and_create = Op::multi(&[Op::delete(path), Op::create(path, &value, PERSISTENT)]);
        self.change(path, &delete_and_create, &[DELETED, CREATED]);
    }

    fn value(&self) -> Vec<u8> {
        format!("change-{}", self.changes.len()).into_bytes()
    }

    /// Makes a change exactly once. After a lost reply it reads the znode to find out whether the
    /// change was made.
    fn change(&mut self, path: &str, op: &Op, events: &[i32]) {
        let before = self.znodes.get(path).copied();
        loop {
            let outcome = self.session.call(op).expect("the session of the writer did not expire");
            if let CallOutcome::Reply(reply) = &outcome {
                assert_eq!(reply.err, 0, "no other client writes to {path}");
            }

            let after = self.read_version(path);
            if after != before {
                match after {
                    Some(version) => self.znodes.insert(path.to_owned(), version),
                    None => self.znodes.remove(path),
                };
                self.changes.extend(events.iter().map(|kind| (*kind, path.to_owned())));
                return;
            }
            assert!(
                matches!(outcome, CallOutcome::NoReply),
                "the acknowledged change of {path} is not visible"
            );
        }
    }

    fn read_version(&mut self, path: &str) -> Option<Version> {
        let reply = self
            .session
            .call_until_answered(&Op::exists(path, false))
            .expect("the session of the writer did not expire");
        (reply.err == 0).then(|| (reply.stat().czxid, reply.stat().version))
    }
}
