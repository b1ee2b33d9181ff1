//! Starts a member as the target of attacks, with an unrelated session that must not be affected.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use harness::codes::DATA_CHANGED;
use harness::connection::{ConnectRequest, Reply};
pub(crate) use harness::connection::{encode_connect_request, encode_request as framed};
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet, is_apache, wait};
use proto::jute::frame;

/// Growth in bytes that a member may show after an attack. Allocators keep freed memory, and the
/// state machine keeps a history. Attacks on memory send several times this amount.
pub(crate) const GROWTH_MAX: u64 = 192 << 20;

const TIMEOUT_MS: i32 = 60_000;

/// A member under attack, and the witness: a session that watches its own znode and writes to it.
pub(crate) struct Target {
    pub(crate) ensemble: Ensemble,
    pid: u32,
    initial_memory: u64,
    witness: Connection,
    witness_writes: u32,
}

impl Target {
    /// Starts a standalone server.
    #[track_caller]
    pub(crate) fn standalone() -> Self {
        Self::start(&EnsembleOptions::members(1))
    }

    /// Starts a standalone Corral, whichever server is under test.
    #[track_caller]
    pub(crate) fn corral() -> Self {
        Self::start(&EnsembleOptions::corral(1))
    }

    /// Starts an ensemble. Its first member is the target.
    #[track_caller]
    pub(crate) fn start(options: &EnsembleOptions) -> Self {
        let ensemble = Ensemble::start(options);
        let pid = ensemble.pid(1).unwrap();

        let (mut witness, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
        witness.create("/witness");
        assert_eq!(witness.call(&Watch::Recursive.set_request("/witness")).err, 0);

        let mut target = Self { ensemble, pid, initial_memory: 0, witness, witness_writes: 0 };
        target.check("before anything");
        target.initial_memory = target.resident_memory();
        target
    }

    /// Client address of the member.
    pub(crate) fn address(&self) -> SocketAddr {
        self.ensemble.address(1)
    }

    /// Opens a session for an attacker.
    #[track_caller]
    pub(crate) fn open_session(&self) -> Connection {
        Connection::open(self.address(), TIMEOUT_MS).0
    }

    /// Opens a connection for an attacker, without a connect request.
    #[track_caller]
    pub(crate) fn dial(&self) -> TcpStream {
        let stream = TcpStream::connect_timeout(&self.address(), Duration::from_secs(5)).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        stream
    }

    /// Asserts that the member still runs without a panic, and that the witness is served and
    /// receives only its own event.
    #[track_caller]
    pub(crate) fn check(&mut self, after: &str) {
        assert_eq!(self.ensemble.pid(1), Some(self.pid), "after {after}");
        assert!(
            fs::metadata(format!("/proc/{}", self.pid)).is_ok(),
            "the member exited after {after}: {}",
            self.ensemble.log(1)
        );
        let log = self.ensemble.log(1);
        assert!(!log.contains("panicked at"), "the member panicked after {after}: {log}");

        self.witness_writes += 1;
        let written = Op::set_data("/witness", self.witness_writes.to_string().as_bytes(), -1);
        self.witness
            .send(&written)
            .unwrap_or_else(|error| panic!("the witness lost its connection after {after}: {error}"));

        match self.witness.receive() {
            Ok(Packet::Event { kind: DATA_CHANGED, path, .. }) if path == "/witness" => {}
            other => panic!("after {after} the witness expected the event of its write, got {other:?}"),
        }
        assert_eq!(self.witness.expect_reply().err, 0, "after {after}");

        let pong = self.witness.call(&Op::ping());
        assert_eq!((pong.err, pong.body.len()), (0, 0), "after {after}");
    }

    /// Like [`Self::check`], and fails if the member has grown by more than [`GROWTH_MAX`] since
    /// its start.
    #[track_caller]
    pub(crate) fn check_with_memory(&mut self, after: &str) {
        self.check_with_growth(GROWTH_MAX, after);
    }

    /// Like [`Self::check_with_memory`], with another limit.
    #[track_caller]
    pub(crate) fn check_with_growth(&mut self, bytes: u64, after: &str) {
        self.check(after);
        // The memory of a JVM depends on its garbage collector.
        if is_apache() {
            return;
        }

        let size = self.initial_memory;
        let within_limit = wait::within(Duration::from_secs(10), || {
            (self.resident_memory().saturating_sub(size) <= bytes).then_some(())
        });
        assert!(
            within_limit.is_some(),
            "after {after} the member has grown from {size} to {} bytes",
            self.resident_memory()
        );
    }

    /// Returns the resident memory of the member in bytes.
    pub(crate) fn resident_memory(&self) -> u64 {
        harness::process::figure(self.pid, "status", "VmRSS").unwrap_or(0) << 10
    }
}

/// Puts a record into a frame.
pub(crate) fn frame_record(record: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    frame::put(&mut out, |out| out.put_slice(record));
    out
}

/// Returns the record of a connect request, without a frame.
pub(crate) fn connect_request_record(request: &ConnectRequest) -> BytesMut {
    encode_connect_request(request).split_off(size_of::<i32>())
}

/// Reads until the member closes the connection. Returns the received bytes.
#[track_caller]
pub(crate) fn read_to_end(stream: &mut TcpStream, after: &str) -> Vec<u8> {
    use std::io::{ErrorKind, Read};
    let mut all = Vec::new();
    match stream.read_to_end(&mut all) {
        Ok(_) => all,
        Err(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => all,
        Err(error) => panic!("the member did not close the connection after {after}: {error}"),
    }
}

/// Returns the error code of a reply, and checks that an error reply has no body.
#[track_caller]
pub(crate) fn error_code(reply: &Reply) -> i32 {
    // ZooKeeper sends an end marker after the error of a multi, which clients skip.
    let is_bare = reply.body.is_empty() || is_apache();
    assert!(reply.err == 0 || is_bare, "an error reply must have no body: {reply:?}");
    reply.err
}
