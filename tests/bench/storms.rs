//! Measures what the load of one client costs another client of the same follower.
//!
//! `storms [NAME]…` prints a row for each storm, with Corral and with ZooKeeper. A storm sends its
//! requests as fast as the member takes them, and discards the replies. The bystander reads and
//! writes twenty times a second. The exit code is 1 if it is worse off with Corral, or if Corral
//! closes a connection.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

use std::net::TcpStream;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::connection::encode_request;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet, ServerKind};
use proto::OpCode;
use proto::jute::write::Writer as _;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::task::JoinSet;

const WARM_UP: Duration = Duration::from_secs(2);
const MEASUREMENT: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(50);

/// A Java client with a timeout of 10 s gives up its connection after this time.
const PATIENCE: Duration = Duration::from_millis(6_667);

/// Its name, its connections, and the requests that each repeats.
type Storm = (&'static str, usize, Vec<Op>);

struct Outcome {
    /// The bystander's median read and write; `None` if it has lost its connection.
    medians: Option<[Duration; 2]>,
    /// The connections of the storm that the server has closed.
    closed: usize,
}

fn main() -> ExitCode {
    let (names, mut is_worse) = (Vec::from_iter(std::env::args().skip(1)), false);
    let all = storms();
    assert!(
        names.iter().all(|name| all.iter().any(|it| it.0 == name)),
        "choose from {:?}",
        all.each_ref().map(|it| it.0)
    );
    harness::idle_sessions::take_all_file_descriptors();
    println!("| storm | Corral: read / write in ms | ZooKeeper |\n|---|---:|---:|");
    for storm in all.iter().filter(|it| names.is_empty() || names.iter().any(|name| name == it.0)) {
        let [own, peer] = [ServerKind::Corral, ServerKind::Apache39].map(|server| measure(server, storm));
        println!("| {} | {} | {} |", storm.0, own.cell(), peer.cell());
        let is_slower =
            |own: [Duration; 2]| peer.medians.is_some_and(|peer| own[0] > peer[0] || own[1] > peer[1]);
        is_worse |= own.closed > 0 || own.medians.is_none_or(is_slower);
    }
    u8::from(is_worse).into()
}

fn storms() -> [Storm; 12] {
    let (list, write) = (Op::get_children2("/queue", false), Op::set_data("/small", b"x", -1));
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
        ("crowd", 1_000, vec![large_write()]),
    ]
}

fn create(path: &str) -> Op {
    Op::create(path, b"", PERSISTENT)
}

fn large_write() -> Op {
    Op::set_data("/large", &Vec::from_iter((0..1_000_000).map(|_| fastrand::u8(..))), -1)
}

fn measure(server: ServerKind, (_, connections, requests): &Storm) -> Outcome {
    let options = EnsembleOptions { server, tick_ms: 2_000, ..EnsembleOptions::members(3).on_disk() };
    let ensemble = Ensemble::start(
        &options.with_config_line("maxClientCnxns=0\ninitLimit=10\nsyncLimit=5").with_jvm_flag("-Xmx2g"),
    );
    let address = ensemble.address(ensemble.follower());
    let (mut client, _) = Connection::open(address, 40_000);
    let items = Vec::from_iter((0..40_000).map(|it| create(&format!("/queue/item-{it:010}"))));
    let znodes = ["/own", "/small", "/large", "/queue"].map(create).into_iter().chain([large_write()]);
    znodes.chain(items.chunks(1_000).map(Op::multi)).for_each(|it| assert_eq!(client.call(&it).err, 0));

    let round = Vec::from_iter(requests.iter().flat_map(|it| encode_request(1, it)));
    let frames = Bytes::from(round.repeat((16_usize << 10).div_ceil(round.len())));
    let streams =
        Vec::from_iter((0..*connections).map(|_| Connection::open(address, 40_000).0.into_stream()));
    let load = std::thread::spawn(move || flood(streams, &frames));
    std::thread::sleep(WARM_UP);
    Outcome { medians: stand_by(&mut client), closed: load.join().expect("the storm does not panic") }
}

/// Sends on all connections from one thread. Returns how many of them have ended.
fn flood(streams: Vec<TcpStream>, frames: &Bytes) -> usize {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts").block_on(
        async {
            let mut tasks = JoinSet::new();
            for stream in streams {
                // With the default of 4 MiB, a crowd would use up the TCP memory of the members'
                // host.
                rustix::net::sockopt::set_socket_send_buffer_size(&stream, 128 << 10)
                    .expect("the socket is open");
                stream.set_nonblocking(true).expect("the socket is open");
                let ((reader, mut writer), frames) = (
                    tokio::net::TcpStream::from_std(stream).expect("the runtime takes a socket").into_split(),
                    frames.clone(),
                );
                tokio::spawn(async move { while writer.write_all(&frames).await.is_ok() {} });
                tasks.spawn(async {
                    tokio::io::copy_buf(
                        &mut BufReader::with_capacity(256 << 10, reader),
                        &mut tokio::io::sink(),
                    )
                    .await
                });
            }
            tokio::time::sleep(WARM_UP + MEASUREMENT).await;
            std::iter::from_fn(|| tasks.try_join_next()).count()
        },
    )
}

fn stand_by(client: &mut Connection) -> Option<[Duration; 2]> {
    let (mut times, end) = ([Vec::new(), Vec::new()], Instant::now() + MEASUREMENT);
    while Instant::now() < end {
        for (times, request) in
            times.iter_mut().zip([Op::get_data("/own", false), Op::set_data("/own", b"x", -1)])
        {
            let began = Instant::now();
            client.send(&request).ok()?;
            client
                .receive_within(PATIENCE)
                .ok()
                .filter(|it| matches!(it, Packet::Reply(reply) if reply.err == 0))?;
            times.push(began.elapsed());
        }
        std::thread::sleep(PAUSE);
    }
    Some(times.map(|mut times| {
        times.sort_unstable();
        times[times.len() / 2]
    }))
}

impl Outcome {
    fn cell(&self) -> String {
        let shown = |both: [Duration; 2]| both.map(|it| format!("{:.2}", it.as_secs_f64() * 1e3)).join(" / ");
        let closed = if self.closed > 0 { format!(", {} others closed", self.closed) } else { String::new() };
        self.medians.map_or_else(|| "disconnected".to_owned(), shown) + &closed
    }
}
