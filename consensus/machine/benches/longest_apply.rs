//! Measures the worst-case time to apply one command to a large state.
//!
//! Each case prints two columns. The first is its longest apply, during which a member answers no
//! client. The second leaves out the commands that `Machine::is_bulk` predicts to be slow, because
//! those run on another thread. It is how long heartbeats wait, and must stay far below the
//! election timeout. Both columns show CPU time, so other processes on the machine do not count.

mod client;

use std::io::{self, Write as _};
use std::time::Duration;

use machine::{Action, Applied, Command, Machine};
use proto::op::flags::EPHEMERAL;
use proto::request::{Create, Write};
use proto::{Acl, Attachment, Id, Permissions, Version, limits};
use rustix::time::{ClockId, clock_gettime};

use client::{Client, apply, command, create, open};

/// Children of each parent.
const SIBLINGS: usize = 1_000;

type Case = (&'static str, usize, fn(&mut Applies, usize));

/// The name of each case, its size, and the function that applies the commands.
const CASES: [Case; 10] = [
    ("create znodes", 10_000_000, create_znodes),
    ("delete znodes", 1_500_000, delete_znodes),
    ("open sessions", 2_000_000, open_sessions),
    ("set watches, 1,024 at once", 4_000_000, set_watches),
    ("create znodes with different ACLs", 2_000_000, create_acls),
    ("create znodes in one multi", 10_000, create_in_multi),
    ("end a session with ephemeral znodes", 100_000, end_owner),
    ("end a session with watches", limits::WATCHES_PER_SESSION_MAX, end_watcher),
    ("fire watches of as many sessions", 100_000, fire_watches),
    ("set a quota above znodes", 1_000_000, set_quota),
];

/// Runs the cases whose names contain the first argument. They are a thousand times smaller when
/// benchmarks run as tests.
fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let scale = if arguments.iter().any(|argument| argument == "--bench") { 1 } else { 1_000 };
    let filter = arguments.iter().find(|argument| !argument.starts_with('-')).map_or("", String::as_str);

    writeln!(io::stdout(), "    clients   heartbeats wait for")?;
    for (name, size, case) in CASES.into_iter().filter(|(name, ..)| name.contains(filter)) {
        let mut applies = Applies::default();
        case(&mut applies, size / scale);
        let [longest, unpredicted] =
            [applies.longest, applies.longest_unpredicted].map(|time| time.as_secs_f64() * 1_000.0);

        // glibc merges millions of freed blocks at the next large allocation, which takes seconds.
        // Trigger that before the next case starts.
        drop(applies);
        std::hint::black_box(vec![0_u8; 64 << 10]);
        writeln!(io::stdout(), "{longest:8.1} ms  {unpredicted:8.1} ms  {name} ({})", size / scale)?;
    }

    Ok(())
}

/// A state, and the longest apply so far.
#[derive(Default)]
struct Applies {
    machine: Machine,
    /// Commands applied since the last `take_changes`.
    commands_since_take: usize,
    longest: Duration,
    /// The longest time spent on Raft's thread.
    longest_unpredicted: Duration,
}

impl Applies {
    fn apply(&mut self, command: &Command) -> Applied {
        let start = processor_time();
        let is_bulk = self.machine.is_bulk(std::slice::from_ref(command));
        let prediction = processor_time() - start;
        let applied = apply(&mut self.machine, command);
        let total = processor_time() - start;

        self.longest = self.longest.max(total);
        self.longest_unpredicted = self.longest_unpredicted.max(if is_bulk { prediction } else { total });

        self.commands_since_take += 1;
        if self.commands_since_take == limits::APPLY_TRANSACTIONS_PER_LOCK_MAX {
            self.machine.take_changes();
            self.commands_since_take = 0;
        }

        applied
    }

    /// Forgets the applies that only prepared the state.
    fn reset_longest(&mut self) {
        self.longest = Duration::ZERO;
        self.longest_unpredicted = Duration::ZERO;
    }
}

fn create_znodes(applies: &mut Applies, count: usize) {
    let mut client = Client::open(&mut applies.machine, 1);
    applies.apply(&client.write(Write::Create(create("/hosts"))));

    for number in 0..count {
        if number.is_multiple_of(SIBLINGS) {
            applies.apply(&client.write(Write::Create(create(&parent(number)))));
        }
        applies.apply(&client.write(Write::Create(create(&path(number)))));
    }
}

fn delete_znodes(applies: &mut Applies, count: usize) {
    create_znodes(applies, count);
    applies.reset_longest();

    let mut client = Client::open(&mut applies.machine, 2);
    for number in 0..count {
        let path = path(number).into();
        let version = Version::ANY;
        applies.apply(&client.write(Write::Delete { path, version }));
    }
}

fn open_sessions(applies: &mut Applies, count: usize) {
    for number in 0..count {
        applies.apply(&open(number as u64));
    }
}

/// A session may have at most 131,072 watches, so this opens several sessions.
fn set_watches(applies: &mut Applies, count: usize) {
    let mut client = Client::open(&mut applies.machine, 0);

    for first in (0..count).step_by(limits::WATCH_CHANGES_PER_UPDATE_MAX) {
        if first.is_multiple_of(limits::WATCHES_PER_SESSION_MAX) {
            client = Client::open(&mut applies.machine, 1 + first as u64);
        }
        let paths = (first..first + limits::WATCH_CHANGES_PER_UPDATE_MAX).map(path);
        let seen = applies.machine.last_zxid();
        applies.apply(&client.watch(paths, seen));
    }
}

fn create_acls(applies: &mut Applies, count: usize) {
    let mut client = Client::open(&mut applies.machine, 1);
    for number in 0..count {
        let id = Id::new("ip", format!("10.{}.{}.{}", number >> 16, number >> 8 & 255, number & 255));
        let acl = Some(vec![Acl { permissions: Permissions::ALL, id }]);
        applies.apply(&client.write(Write::Create(Create { acl, ..create(&format!("/host-{number}")) })));
    }
}

fn create_in_multi(applies: &mut Applies, count: usize) {
    let mut client = Client::open(&mut applies.machine, 1);
    let creates = (0..count).map(|number| Write::Create(create(&format!("/host-{number}"))));
    applies.apply(&client.write(Write::Multi(creates.collect())));
}

fn end_owner(applies: &mut Applies, count: usize) {
    let mut client = Client::open(&mut applies.machine, 1);

    for number in 0..count {
        let ephemeral = Create { flags: EPHEMERAL, ..create(&format!("/host-{number}")) };
        applies.apply(&client.write(Write::Create(ephemeral)));
    }

    end(applies, &client);
}

fn end_watcher(applies: &mut Applies, count: usize) {
    let mut client = Client::open(&mut applies.machine, 1);

    for first in (0..count).step_by(limits::WATCH_CHANGES_PER_UPDATE_MAX) {
        let paths = (first..first + limits::WATCH_CHANGES_PER_UPDATE_MAX).map(path);
        let seen = applies.machine.last_zxid();
        applies.apply(&client.watch(paths, seen));
    }

    end(applies, &client);
}

fn end(applies: &mut Applies, client: &Client) {
    applies.machine.take_changes();
    applies.reset_longest();
    applies
        .apply(&command(Action::ExpireSession { session: client.session, attachment: Attachment::new(1) }));
}

fn fire_watches(applies: &mut Applies, count: usize) {
    let mut client = Client::open(&mut applies.machine, 0);
    applies.apply(&client.write(Write::Create(create("/hosts"))));

    for number in 0..count {
        let mut watcher = Client::open(&mut applies.machine, 1 + number as u64);
        let seen = applies.machine.last_zxid();
        applies.apply(&watcher.watch(["/hosts".to_owned()].into_iter(), seen));
    }

    applies.machine.take_changes();
    applies.reset_longest();
    applies.apply(&client.write(Write::Delete { path: "/hosts".into(), version: Version::ANY }));
}

fn set_quota(applies: &mut Applies, count: usize) {
    create_znodes(applies, count);
    applies.reset_longest();

    let mut client = Client::open(&mut applies.machine, 2);
    for path in ["", "/zookeeper_limits", "/zookeeper_stats"] {
        applies.apply(&client.write(Write::Create(create(&format!("/zookeeper/quota/hosts{path}")))));
    }
}

fn path(number: usize) -> String {
    format!("{}/host-{:010}", parent(number), number % SIBLINGS)
}

fn parent(number: usize) -> String {
    format!("/hosts/group-{:06}", number / SIBLINGS)
}

fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}
