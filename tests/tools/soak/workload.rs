//! Generates the writes of the soak test.
//!
//! Each write depends on an earlier one, so a lost write causes an error.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use harness::codes::{BAD_VERSION, NO_NODE, NODE_EXISTS};
use harness::op::flags::{EPHEMERAL_SEQUENTIAL, PERSISTENT};
use harness::{Op, Packet, Session, wait};

/// Znodes that exist at any time. They come and go, like the parts of ClickHouse's tables.
const PARTS: u64 = 50_000;
const TABLES: u64 = 100;

/// Requests that a client sends before it reads their replies.
const BURST: usize = 300;

/// What the ensemble has been told to store.
#[derive(Default)]
pub(crate) struct Workload {
    next_part: u64,
    counter_version: i32,
}

impl Workload {
    /// Creates all znodes.
    pub(crate) fn create(&mut self) -> Vec<Op> {
        let parents =
            ["/counter", "/large", "/visitors"].map(str::to_owned).into_iter().chain((0..TABLES).map(table));
        self.next_part = PARTS;
        parents.chain((0..PARTS).map(part)).map(|path| Op::create(&path, &[7; 100], PERSISTENT)).collect()
    }

    /// Increments the counter.
    pub(crate) fn count(&mut self) -> Op {
        self.counter_version += 1;
        Op::set_data("/counter", b"", self.counter_version - 1)
    }

    /// Replaces the oldest parts, with this many writes.
    pub(crate) fn churn(&mut self, writes: usize) -> Vec<Op> {
        let mut ops = Vec::new();
        while ops.len() < writes {
            ops.push(Op::create(&part(self.next_part), &[7; 100], PERSISTENT));
            ops.push(Op::delete(&part(self.next_part - PARTS)));
            ops.push(self.count());
            self.next_part += 1;
        }
        ops
    }

    /// Checks that a member has exactly these znodes.
    pub(crate) fn check(&self, member: SocketAddr) {
        let mut client = Client::open(&[member]);
        let mut call = |op| client.0.call_until_answered(&op).expect("the session lives");
        call(Op::sync("/"));
        assert_eq!(call(Op::exists("/counter", false)).stat().version, self.counter_version);

        let mut found = BTreeSet::new();
        for table in (0..TABLES).map(table) {
            found.extend(
                call(Op::get_children(&table, false)).children().iter().map(|name| format!("{table}/{name}")),
            );
        }
        assert!(
            found == (self.next_part - PARTS..self.next_part).map(part).collect(),
            "{member} has different parts"
        );
    }
}

fn table(number: u64) -> String {
    format!("/clickhouse-tables-shard-01-analytics-events-{number:03}-replicas-replica-1-parts")
}

fn part(number: u64) -> String {
    format!("{}/all_{number:010}_{number:010}_0", table(number % TABLES))
}

/// A session that is closed on drop.
pub(crate) struct Client(Session);

impl Client {
    /// Opens a session at the first member that accepts it, with the longest timeout.
    pub(crate) fn open(members: &[SocketAddr]) -> Self {
        Self(Session::open(members, i32::MAX).expect("a member accepts a session"))
    }

    /// Sends the requests, and fails unless all succeed.
    pub(crate) fn run(&mut self, ops: &[Op]) {
        for mut unanswered in ops.chunks(BURST) {
            let mut tolerated: &[i32] = &[];
            while self.try_burst(&mut unanswered, tolerated).is_err() {
                self.0.disconnect();
                self.0.connect().expect("the session lives");
                // A write without a reply may have been applied.
                tolerated = &[NODE_EXISTS, NO_NODE, BAD_VERSION];
            }
        }
    }

    /// Does what a short job does: it registers, sets watches, reconnects and leaves.
    pub(crate) fn visit(mut self) {
        let mut ops: Vec<_> = (0..10).map(|number| Op::get_data(&table(number), true)).collect();
        ops.push(Op::create("/visitors/job-", b"", EPHEMERAL_SEQUENTIAL));
        self.run(&ops);
        self.0.disconnect();
    }

    fn try_burst(&mut self, unanswered: &mut &[Op], tolerated: &[i32]) -> std::io::Result<()> {
        for op in *unanswered {
            self.0.send(op)?;
        }

        while !unanswered.is_empty() {
            let packet = self.0.receive_until(Instant::now() + wait::TIMEOUT)?.expect("the member answers");
            if let Packet::Reply(reply) = packet {
                assert!(
                    reply.err == 0 || tolerated.contains(&reply.err),
                    "{:?} has failed: {reply:?}",
                    unanswered[0]
                );
                *unanswered = &unanswered[1..];
            }
        }
        Ok(())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.0.call(&Op::close_session()).expect("the session lives");
        }
    }
}
