//! Measures the cost of decoding client requests and encoding replies.

use bytes::BytesMut;
use divan::counter::BytesCount;
use divan::{Bencher, black_box_drop};
use proto::jute::{frame, reply, request};
use proto::{Code, EventKind, Op, OpCode, Reply, Request, Stat, Xid, ZnodePath, Zxid};

/// Data of each znode.
const DATA: [u8; 100] = [b'x'; 100];

/// ZooKeeper's default for `jute.maxbuffer`.
const FRAME_MAX: usize = 1_048_575;

const PATH: &str = "/services/web/hosts/0000012345";

fn main() {
    divan::main();
}

/// Decodes a request as a connection does, from a reused buffer. The bodies of writes stay encoded.
#[divan::bench(sample_size = 200, args = [
    OpCode::Ping, OpCode::Exists, OpCode::GetData, OpCode::Create, OpCode::SetData, OpCode::Multi,
])]
fn read_request(bencher: Bencher, op: OpCode) {
    let sent = encoded_request(op);
    let mut received = BytesMut::with_capacity(8_192);

    bencher.counter(BytesCount::of_slice(&sent)).bench_local(|| {
        received.extend_from_slice(&sent);
        let frame = frame::take(&mut received, FRAME_MAX)
            .expect("a frame within the limit")
            .expect("a complete frame");
        let (_, op, body) = request::read_header(frame).expect("a header");
        black_box_drop(request::read_body(op, body).expect("a request"));
    });
}

/// Decodes the body of a write, as every member does when it applies a log entry.
#[divan::bench(sample_size = 200, args = [OpCode::Create, OpCode::SetData, OpCode::Multi])]
fn read_write(bencher: Bencher, op: OpCode) {
    let body = example_request(op).body;
    bencher
        .counter(BytesCount::of_slice(&body))
        .with_inputs(|| body.clone())
        .bench_values(|body| request::read_write(op, body).expect("a write"));
}

/// Encodes the reply to each kind of request.
#[divan::bench(sample_size = 200, args = [
    OpCode::Ping, OpCode::Exists, OpCode::GetData, OpCode::Create, OpCode::Multi, OpCode::GetChildren,
])]
fn write_reply(bencher: Bencher, op: OpCode) {
    let answer = Ok(example_reply(op));
    measure_writing(bencher, |out| reply::write_reply(out, Xid::new(7), Zxid::new(1 << 32), &answer));
}

#[divan::bench(sample_size = 200)]
fn write_refusal(bencher: Bencher) {
    let error = Err(Code::NoNode);
    measure_writing(bencher, |out| reply::write_reply(out, Xid::new(7), Zxid::new(1 << 32), &error));
}

#[divan::bench(sample_size = 200)]
fn write_event(bencher: Bencher) {
    measure_writing(bencher, |out| {
        reply::write_event(out, Some(Zxid::new(1 << 32)), EventKind::DataChanged, PATH);
    });
}

/// Measures `write` with a reused buffer.
fn measure_writing(bencher: Bencher, write: impl Fn(&mut BytesMut)) {
    let mut out = BytesMut::new();
    write(&mut out);
    bencher.counter(BytesCount::of_slice(&out)).bench_local(|| {
        out.clear();
        write(&mut out);
    });
}

/// Encodes a request, and checks that it decodes to a supported one.
fn encoded_request(op: OpCode) -> BytesMut {
    let mut out = BytesMut::new();
    example_request(op).put(&mut out, 7);

    let (_, number, body) = request::read_header(out.clone().freeze().slice(4..)).expect("a header");
    let request = request::read_body(number, body).expect("a request");
    assert!(
        number == op.to_wire() && !matches!(request, Request::Unsupported(_)),
        "{op:?} was decoded as {request:?}"
    );
    out
}

fn example_request(op: OpCode) -> Op {
    match op {
        OpCode::Ping => Op::ping(),
        OpCode::Exists => Op::exists(PATH, true),
        OpCode::GetData => Op::get_data(PATH, true),
        OpCode::Create => Op::create(PATH, &DATA, 0),
        OpCode::SetData => Op::set_data(PATH, &DATA, -1),
        OpCode::Multi => Op::multi(&vec![example_request(OpCode::SetData); 10]),
        _ => panic!("no benchmark for {op:?}"),
    }
}

fn example_reply(op: OpCode) -> Reply {
    match op {
        OpCode::Ping => Reply::Empty,
        OpCode::Exists => Reply::Stat(Stat::default()),
        OpCode::GetData => Reply::Data(Some(DATA[..].into()), Stat::default()),
        OpCode::Create => Reply::Path(path(PATH)),
        OpCode::Multi => Reply::Multi(vec![(OpCode::SetData, Ok(example_reply(OpCode::Exists))); 10]),
        OpCode::GetChildren => {
            let names: Vec<_> = (0..1_000).map(|child| format!("{child:010}")).collect();
            Reply::Children(names.iter().map(String::as_str).collect())
        }
        _ => panic!("no benchmark for {op:?}"),
    }
}

fn path(path: &str) -> ZnodePath {
    ZnodePath::parse(path).expect("a valid path")
}
