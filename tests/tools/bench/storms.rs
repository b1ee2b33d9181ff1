//! Measures what the load of one client costs another client of the same follower.
//!
//! `storms [NAME]…` prints a row for each storm, with Corral and with ZooKeeper. A storm is one
//! client that sends requests as fast as the member accepts them, and discards the replies. A probe
//! client reads and writes twenty times a second. The exit code is 1 if the probe client is worse
//! off with Corral, or if Corral closes a connection.
//!
//! The servers take turns. Each keeps its members for as long as they serve, so that ZooKeeper's
//! JVMs are warm.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::connection::encode_request;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet, ServerKind};
use proto::OpCode;
use proto::jute::write::Writer as _;
use rustix::net::sockopt::set_socket_send_buffer_size;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::task::JoinSet;

const TURNS: usize = 3;

/// ZooKeeper's rate levels off after this time under load.
const JVM_WARM_UP: Duration = Duration::from_secs(80);

/// How long a storm runs before the probe client starts.
const HEAD_START: Duration = Duration::from_secs(2);
const MEASUREMENT: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(50);

/// A Java client with a timeout of 10 s gives up its connection after this time.
const READ_TIMEOUT: Duration = Duration::from_millis(6_667);

/// The time in which a server must work off what a storm has left in its queues.
const BACKLOG_TIME: Duration = Duration::from_secs(30);

const SESSION_TIMEOUT_MS: i32 = 40_000;

struct Storm {
    name: &'static str,
    connections: usize,
    /// Each connection repeats these.
    requests: Vec<Op>,
}

/// One of the compared servers, with its members if they are running.
struct Side {
    server: ServerKind,
    ensemble: Option<Ensemble>,
}

/// What a storm did to one server in all turns.
#[derive(Default)]
struct Outcome {
    /// The probe client's median read and write, for each turn in which it kept its connection.
    medians: Vec<[Duration; 2]>,
    /// The connections of the storm that the server has closed.
    closed: usize,
}

fn main() -> ExitCode {
    let names = Vec::from_iter(std::env::args().skip(1));
    let all = storms();
    let known = all.each_ref().map(|storm| storm.name);
    assert!(names.iter().all(|name| known.contains(&name.as_str())), "choose from {known:?}");
    let is_selected = |storm: &&Storm| names.is_empty() || names.iter().any(|name| name == storm.name);

    harness::idle_sessions::take_all_file_descriptors();
    let mut sides = [ServerKind::Corral, ServerKind::Apache39].map(|server| Side { server, ensemble: None });

    let mut is_worse = false;
    println!("| storm | Corral: read / write in ms | ZooKeeper |\n|---|---:|---:|");
    for storm in all.iter().filter(is_selected) {
        let [mut own, mut peer] = [Outcome::default(), Outcome::default()];
        for _ in 0..TURNS {
            sides[0].take_turn(storm, &mut own);
            sides[1].take_turn(storm, &mut peer);
        }

        println!("| {} | {} | {} |", storm.name, own.cell(), peer.cell());
        is_worse |= own.closed > 0 || own.disconnects() > 0 || own.is_slower_than(&peer);
    }
    u8::from(is_worse).into()
}

fn storms() -> [Storm; 12] {
    let list = Op::get_children2("/queue", false);
    let write = Op::set_data("/small", b"x", -1);
    let count = Op::raw(OpCode::GetAllChildrenNumber.to_wire(), |body| body.text("/queue"));
    [
        ("nothing", 0, vec![Op::ping()]),
        ("reads", 16, vec![Op::get_data("/small", false)]),
        ("large-reads", 16, vec![Op::get_data("/large", false)]),
        ("lists", 16, vec![list.clone()]),
        ("changing-lists", 16, vec![create("/queue/x"), list.clone(), Op::delete("/queue/x"), list]),
        ("counts", 16, vec![count]),
        ("syncs", 16, vec![Op::sync("/")]),
        ("writes", 16, vec![Op::set_data("/small", &[7; 100], -1)]),
        ("watched-writes", 16, [vec![Op::add_watch("/small", 1)], vec![write.clone(); 500]].concat()),
        ("multis", 16, vec![Op::multi(&vec![write; 10_000])]),
        ("large-writes", 16, vec![large_write()]),
        ("many-connections", 1_000, vec![large_write()]),
    ]
    .map(|(name, connections, requests)| Storm { name, connections, requests })
}

fn create(path: &str) -> Op {
    Op::create(path, b"", PERSISTENT)
}

fn large_write() -> Op {
    Op::set_data("/large", &Vec::from_iter((0..1_000_000).map(|_| fastrand::u8(..))), -1)
}

impl Side {
    fn take_turn(&mut self, storm: &Storm, outcome: &mut Outcome) {
        let ensemble = self.ensemble.take().unwrap_or_else(|| start(self.server));
        let address = ensemble.address(ensemble.follower());
        let (mut probe_client, _) = Connection::open(address, SESSION_TIMEOUT_MS);

        let load = storm.begin(address, HEAD_START + MEASUREMENT);
        thread::sleep(HEAD_START);
        let medians = probe(&mut probe_client);
        outcome.medians.extend(medians);
        outcome.closed += load.join().expect("the storm does not panic");

        // Members that are still busy would take CPU time from the other side's turn.
        let has_recovered =
            medians.is_some() && timed(&mut probe_client, &own_write(), BACKLOG_TIME).is_some();
        self.ensemble = has_recovered.then_some(ensemble);
    }
}

/// Starts three members with the znodes that the storms use.
fn start(server: ServerKind) -> Ensemble {
    let options = EnsembleOptions { server, tick_ms: 2_000, ..EnsembleOptions::members(3).on_disk() };
    let options = options.with_config_line("maxClientCnxns=0\ninitLimit=10\nsyncLimit=5");
    let ensemble = Ensemble::start(&options.with_jvm_flag("-Xmx2g"));

    let address = ensemble.address(ensemble.follower());
    let (mut client, _) = Connection::open(address, SESSION_TIMEOUT_MS);
    let items = Vec::from_iter((0..40_000).map(|number| create(&format!("/queue/item-{number:010}"))));
    let znodes = ["/own", "/small", "/large", "/queue"].map(create).into_iter().chain([large_write()]);
    for request in znodes.chain(items.chunks(1_000).map(Op::multi)) {
        assert_eq!(client.call(&request).err, 0);
    }

    if server != ServerKind::Corral {
        let requests = vec![Op::get_data("/small", false), Op::set_data("/small", b"x", -1), Op::sync("/")];
        let warm_up = Storm { name: "warm-up", connections: 16, requests };
        warm_up.begin(address, JVM_WARM_UP).join().expect("the storm does not panic");
    }
    ensemble
}

impl Storm {
    /// Connects, and floods the member from another thread, which returns the result of [`flood`].
    fn begin(&self, address: SocketAddr, duration: Duration) -> JoinHandle<usize> {
        let round = Vec::from_iter(self.requests.iter().flat_map(|request| encode_request(1, request)));
        let frames = Bytes::from(round.repeat((16_usize << 10).div_ceil(round.len())));

        let connect = |_| Connection::open(address, SESSION_TIMEOUT_MS).0.into_stream();
        let streams = Vec::from_iter((0..self.connections).map(connect));
        thread::spawn(move || flood(streams, &frames, duration))
    }
}

/// Sends on all connections from one thread. Returns how many of them have ended.
fn flood(streams: Vec<TcpStream>, frames: &Bytes, duration: Duration) -> usize {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();

    runtime.expect("a runtime starts").block_on(async {
        let mut readers = JoinSet::new();
        for stream in streams {
            // With the default of 4 MiB, 1,000 connections would use up the TCP memory of the
            // members' host.
            set_socket_send_buffer_size(&stream, 128 << 10).expect("the socket is open");
            stream.set_nonblocking(true).expect("the socket is open");
            let stream = tokio::net::TcpStream::from_std(stream).expect("the runtime takes a socket");
            let (reader, mut writer) = stream.into_split();

            let frames = frames.clone();
            tokio::spawn(async move { while writer.write_all(&frames).await.is_ok() {} });
            let mut reader = BufReader::with_capacity(256 << 10, reader);
            readers.spawn(async move { tokio::io::copy_buf(&mut reader, &mut tokio::io::sink()).await });
        }

        tokio::time::sleep(duration).await;
        std::iter::from_fn(|| readers.try_join_next()).count()
    })
}

/// Returns the median read and write, or `None` if the client has lost its connection.
fn probe(client: &mut Connection) -> Option<[Duration; 2]> {
    let end = Instant::now() + MEASUREMENT;
    let mut rounds = Vec::new();

    while Instant::now() < end {
        let read = timed(client, &Op::get_data("/own", false), READ_TIMEOUT)?;
        let write = timed(client, &own_write(), READ_TIMEOUT)?;
        rounds.push([read, write]);
        thread::sleep(PAUSE);
    }
    medians(&rounds)
}

fn own_write() -> Op {
    Op::set_data("/own", b"x", -1)
}

/// The time until a request has succeeded, if it does so within `limit`.
fn timed(client: &mut Connection, request: &Op, limit: Duration) -> Option<Duration> {
    let began = Instant::now();
    client.send(request).ok()?;

    let packet = client.receive_within(limit).ok()?;
    matches!(packet, Packet::Reply(reply) if reply.err == 0).then(|| began.elapsed())
}

/// The medians of the reads and of the writes.
fn medians(pairs: &[[Duration; 2]]) -> Option<[Duration; 2]> {
    let median = |column: usize| {
        let mut times = Vec::from_iter(pairs.iter().map(|pair| pair[column]));
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    };
    Some([median(0)?, median(1)?])
}

impl Outcome {
    fn disconnects(&self) -> usize {
        TURNS - self.medians.len()
    }

    fn is_slower_than(&self, other: &Self) -> bool {
        let both = medians(&self.medians).zip(medians(&other.medians));
        both.is_some_and(|(own, other)| own[0] > other[0] || own[1] > other[1])
    }

    fn cell(&self) -> String {
        let mut parts = Vec::new();
        if let Some(both) = medians(&self.medians) {
            parts.push(both.map(|time| format!("{:.2}", time.as_secs_f64() * 1e3)).join(" / "));
        }
        if self.disconnects() > 0 {
            parts.push(format!("disconnected in {} of {TURNS} turns", self.disconnects()));
        }
        if self.closed > 0 {
            parts.push(format!("{} others closed", self.closed));
        }
        parts.join(", ")
    }
}
