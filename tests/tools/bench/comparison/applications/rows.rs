//! Defines the application loads, each of which is one row of the table.
//!
//! A load is a function that prepares its znodes on the shared ensemble, the [`Testbed`], and then
//! has it measure a closure that returns its number of operations. A *turn* is one such run. Some
//! loads have *probe clients*, which measure how long other requests wait meanwhile.

use std::collections::VecDeque;
use std::iter::{repeat, repeat_with};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use harness::Op;
use harness::codes::NO_NODE;
use harness::op::flags::SEQUENTIAL;
use proto::jute::write::Writer as _;
use proto::request::OpCode;

use super::Cost::{Cpu, LongestRead, LongestWrite, Time, Written};
use super::testbed::{Surroundings, Testbed, TreeShape, VALUE};
use super::{Cost, Costs};
use crate::client::{Client, ClientGroup};

/// A load, and its lines in the table.
#[derive(Debug)]
pub(crate) struct Row {
    /// Name on the command line and in the results.
    pub(crate) id: &'static str,
    /// Describes one operation. The costs are reported per operation.
    pub(super) description: &'static str,
    /// The costs that the table shows.
    pub(super) costs: &'static [Cost],
    pub(super) load: fn(&mut Testbed) -> Result<Costs>,
}

/// All rows, in the order of their runs. Later rows leave more data behind.
pub(crate) const ROWS: [Row; 9] = [
    Row {
        id: "shared-50",
        description: "a request of one session that alternates between set and get, 100 in flight",
        costs: &[Time, Cpu],
        load: share_session,
    },
    Row {
        id: "watch-paced",
        description: "a read that sets a new watch, after a pause of 2 ms",
        costs: &[Cpu],
        load: set_paced_watches,
    },
    Row {
        id: "children-100k",
        description: "a list of 100,000 children",
        costs: &[Time, Cpu],
        load: |testbed| list_children(testbed, false),
    },
    Row {
        id: "beside-children",
        description: "lists of 100,000 children, one after the other",
        costs: &[LongestRead],
        load: |testbed| list_children(testbed, true),
    },
    Row {
        id: "queue-100k",
        description: "a sequential create, a delete and a list, in a queue of 100,000 children",
        costs: &[Time, Cpu],
        load: advance_queue,
    },
    Row {
        id: "leave-5000",
        description: "5,000 sessions that watch the same 200 znodes close together",
        costs: &[Time, Cpu, LongestWrite],
        load: leave_together,
    },
    Row {
        id: "count-1M",
        description: "`getAllChildrenNumber` above 1,000,000 znodes, at the leader",
        costs: &[Time, LongestRead],
        load: count_descendants,
    },
    Row {
        id: "set-100kB",
        description: "a set of 100 kB, 4 in flight",
        costs: &[Time, Cpu, Written],
        load: |testbed| set_large_values(testbed, 100_000),
    },
    Row {
        id: "set-1MB",
        description: "a set of 1 MB, 4 in flight",
        costs: &[Time, Cpu, Written],
        load: |testbed| set_large_values(testbed, 1_000_000),
    },
];

/// Requests in flight of a session that the threads of an application share.
const SHARED_DEPTH: usize = 100;

const LONG_LIST_CHILDREN: usize = 100_000;

/// Bytes that the znodes with large values can hold, and bytes that one turn writes to them.
const LARGE_TREE_BYTES: usize = 200_000_000;
const LARGE_TURN_BYTES: usize = 150_000_000;

/// Reads, watches and writes, so that the JVMs compile the code that all rows share.
pub(super) fn warm_up(testbed: &mut Testbed) -> Result<()> {
    let paths = small_tree(testbed)?;
    let requests = paths.iter().cycle().flat_map(|path| {
        [
            Op::get_data(path, true),
            Op::exists(path, true),
            Op::get_children2(path, false),
            Op::set_data(path, VALUE, -1),
        ]
    });

    // Each member gets a client, because some rows use all of them.
    let servers = testbed.servers();
    for server in &servers {
        let mut client = Client::open(*server)?;
        client.run(during(testbed.scale.warmup / servers.len() as u32, requests.clone()), SHARED_DEPTH)?;
        client.close()?;
    }
    Ok(())
}

fn share_session(testbed: &mut Testbed) -> Result<Costs> {
    let paths = small_tree(testbed)?;
    let pair = |paths: &[String]| [Op::set_data(&paths[0], VALUE, -1), Op::get_data(&paths[1], false)];
    let requests = paths.chunks_exact(2).cycle().flat_map(pair);

    measure_at_follower(testbed, false, |client| {
        client.run(during(testbed.scale.seconds, requests), SHARED_DEPTH)
    })
}

fn set_paced_watches(testbed: &mut Testbed) -> Result<Costs> {
    let requests = (0_u64..).map(|number| {
        std::thread::sleep(Duration::from_millis(2));
        Op::exists(&format!("/absent{number}"), true)
    });
    measure_at_follower(testbed, false, |client| {
        client.expect_error(NO_NODE);
        client.run(during(testbed.scale.seconds, requests), 1)
    })
}

fn list_children(testbed: &mut Testbed, has_probe_clients: bool) -> Result<Costs> {
    testbed.tree(TreeShape::flat("/wide", testbed.size(LONG_LIST_CHILDREN), b""))?;
    let requests = repeat(Op::get_children2("/wide", false));
    measure_at_follower(testbed, has_probe_clients, |client| {
        client.run(during(testbed.scale.seconds, requests), 1)
    })
}

/// The list changes between all its reads, so a server gains nothing from a cache.
fn advance_queue(testbed: &mut Testbed) -> Result<Costs> {
    testbed.tree(TreeShape::flat("/queue", 0, b""))?;
    let add = || Op::create("/queue/item-", b"", SEQUENTIAL);

    let mut client = Client::open(testbed.follower())?;
    let present = client.call(Op::exists("/queue", false))?.stat().num_children as usize;
    client.run_in_multis((present..testbed.size(LONG_LIST_CHILDREN)).map(|_| add()))?;
    let names = client.call(Op::get_children("/queue", false))?.children();
    client.close()?;

    let mut items: VecDeque<String> = names.iter().map(|name| format!("/queue/{name}")).collect();
    measure_at_follower(testbed, false, |client| {
        let mut steps = 0;
        for add in during(testbed.scale.seconds, repeat_with(add)) {
            items.push_back(client.call(add)?.path());
            client.call(Op::delete(&items.pop_front().context("the queue is empty")?))?;
            client.call(Op::get_children2("/queue", false))?;
            steps += 1;
        }
        Ok(steps)
    })
}

fn leave_together(testbed: &mut Testbed) -> Result<Costs> {
    let paths = testbed.tree(TreeShape::flat("/watched", 200, VALUE))?;
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();

    let mut client = Client::open(testbed.leader())?;
    let zxid = client.call(Op::exists("/watched", false))?.zxid;
    client.close()?;

    let mut group = ClientGroup::open(&testbed.servers(), testbed.work(5_000))?;
    // The request after a list of watches tells the member that the list is complete.
    let requests = [Op::set_watches(zxid, [&paths, &[], &[]]), Op::ping()];
    group.call_each(|_| requests.clone()).context("set the watches")?;

    let surroundings =
        Surroundings { probe_client_at: Some(testbed.follower()), aftermath: Duration::from_millis(500) };
    testbed.measure(surroundings, || group.close().map(|()| 1))
}

fn count_descendants(testbed: &mut Testbed) -> Result<Costs> {
    let leaves = testbed.size(1_000_000);
    testbed.tree(TreeShape { root: "/counted", directories: leaves / 1_000, leaves, data: b"" })?;
    let count = Op::raw(OpCode::GetAllChildrenNumber.to_wire(), |out| out.text("/counted"));

    let leader = testbed.leader();
    let mut client = Client::open(leader)?;
    let surroundings = Surroundings { probe_client_at: Some(leader), aftermath: Duration::from_millis(300) };
    let costs = testbed.measure(surroundings, || client.run([count], 1))?;
    client.close().map(|()| costs)
}

fn set_large_values(testbed: &mut Testbed, bytes: usize) -> Result<Costs> {
    let root = format!("/large{bytes}");
    let mut paths =
        testbed.tree(TreeShape::flat(&root, testbed.size(LARGE_TREE_BYTES / bytes), VALUE))?.to_vec();
    fastrand::shuffle(&mut paths);
    paths.truncate(testbed.work(LARGE_TURN_BYTES / bytes));

    // Random bytes cannot be compressed.
    let data: Vec<u8> = repeat_with(|| fastrand::u8(..)).take(bytes).collect();
    let requests = paths.iter().map(|path| Op::set_data(path, &data, -1));

    let mut client = Client::open(testbed.follower())?;
    let surroundings = Surroundings { probe_client_at: None, aftermath: Duration::from_secs(2) };
    let costs = testbed.measure(surroundings, || client.run(requests, 4))?;
    client.close().map(|()| costs)
}

fn small_tree(testbed: &mut Testbed) -> Result<Rc<[String]>> {
    testbed.tree(TreeShape::flat("/small", 1_000, VALUE))
}

/// Measures the load of one new session at a follower.
fn measure_at_follower(
    testbed: &Testbed,
    has_probe_clients: bool,
    load: impl FnOnce(&mut Client) -> Result<usize>,
) -> Result<Costs> {
    let follower = testbed.follower();
    let mut client = Client::open(follower)?;
    let surroundings =
        Surroundings { probe_client_at: has_probe_clients.then_some(follower), aftermath: Duration::ZERO };
    let costs = testbed.measure(surroundings, || load(&mut client))?;
    client.close().map(|()| costs)
}

/// Ends the requests when this time has passed.
fn during(time: Duration, requests: impl Iterator<Item = Op>) -> impl Iterator<Item = Op> {
    let end = Instant::now() + time;
    requests.take_while(move |_| Instant::now() < end)
}
