//! Measures how the time to apply a write depends on the persistent watchers of its path.
//!
//! The member always has 10,001 watchers, which read their events before each measured write. So
//! each write finds all its watchers idle, and the CPU caches are equally cold.

#[allow(dead_code, reason = "the benchmarks of the state machine need more of it")]
#[path = "../../../consensus/machine/benches/client/mod.rs"]
mod client;

use std::cell::RefCell;

use client::{Client, apply, create};
use divan::Bencher;
use machine::{Command, Machine, WatchKind};
use node_core::simulated::SimulatedWatchers;
use proto::Version;
use proto::request::Write;

const WATCHERS: u64 = 10_001;

fn main() {
    divan::main();
}

/// The state machine of a member, and the watches of its connections.
struct Member {
    machine: Machine,
    watchers: SimulatedWatchers,
    writer: Client,
}

/// Creates and deletes a child of a path that has this many recursive watchers.
#[divan::bench(args = [1, 10_000], sample_count = 1_000, sample_size = 1)]
fn watched_write(bencher: Bencher, watchers: u64) {
    let member = RefCell::new(Member::new(watchers));
    let mut child_exists = false;

    let prepare = || {
        let member = &mut *member.borrow_mut();
        let set =
            member.writer.write(Write::SetData { path: "/other".into(), data: None, version: Version::ANY });
        member.apply(&set);
        assert!(member.watchers.read_events() as u64 >= WATCHERS - watchers);

        child_exists = !child_exists;
        let path = "/watched/child";
        let delete = Write::Delete { path: path.into(), version: Version::ANY };
        member.writer.write(if child_exists { Write::Create(create(path)) } else { delete })
    };
    bencher.with_inputs(prepare).bench_local_refs(|command| member.borrow_mut().apply(command));
}

impl Member {
    fn new(watchers: u64) -> Self {
        let mut machine = Machine::new();
        let writer = Client::open(&mut machine, 0);
        let mut member = Self { machine, watchers: SimulatedWatchers::default(), writer };
        for path in ["/watched", "/other"] {
            let command = member.writer.write(Write::Create(create(path)));
            member.apply(&command);
        }

        for number in 1..=WATCHERS {
            let path = if number <= watchers { "/watched" } else { "/other" };
            let mut client = Client::open(&mut member.machine, number);
            let seen = member.machine.last_zxid();
            member.apply(&client.watch_as(WatchKind::Recursive, [path.to_owned()].into_iter(), seen));
            member.watchers.add(path, WatchKind::Recursive);
        }
        member
    }

    /// Does the work on watches that a member does under the write lock.
    fn apply(&mut self, command: &Command) {
        assert!(!self.machine.is_bulk(std::slice::from_ref(command)));
        let applied = apply(&mut self.machine, command);
        self.watchers.trigger(&applied);
        self.machine.take_changes();
    }
}
