//! Speaks the client protocol over one connection, frame by frame.
//!
//! [`ClientProtocol`] has the state of a connection, and does no I/O. [`Connection`] drives it over
//! a blocking socket, which suits most tests, and [`AsyncConnection`] over any asynchronous stream.

mod asynchronous;
mod messages;
mod pending_connect;
mod protocol;

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

pub use asynchronous::{AsyncConnection, ConnectionLost};
use bytes::Bytes;
pub use messages::{
    ConnectRequest, ConnectResponse, PING_XID, Packet, Reply, SessionLost, create_with_acl_entries,
    decode_connect_response, decode_packet, encode_connect_request, encode_request, read_stat,
};
pub use pending_connect::PendingConnect;
pub use protocol::ClientProtocol;

use crate::Op;
use crate::op::flags::PERSISTENT;
use crate::options::{SLOW_TICK_MS, has_slow_timers};

/// Timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one member, before or after the connect request. Reading panics if the member
/// breaks a [rule of the wire](crate::wire).
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    protocol: ClientProtocol,
}

impl Connection {
    fn new(stream: TcpStream) -> Self {
        Self { stream, protocol: ClientProtocol::default() }
    }

    /// Opens a TCP connection without sending anything.
    ///
    /// # Errors
    /// If the connection cannot be opened.
    pub fn dial(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        stream.set_write_timeout(Some(crate::wait::TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Self::new(stream))
    }

    /// Like [`Self::dial`], from another address of the loopback interface.
    ///
    /// # Errors
    /// If the connection cannot be opened.
    pub fn dial_from(source: std::net::Ipv4Addr, address: SocketAddr) -> io::Result<Self> {
        use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};

        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        bind(&socket, &SocketAddr::from((source, 0)))?;
        connect(&socket, &address)?;

        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        Ok(Self::new(stream))
    }

    /// Opens a connection and a new session.
    ///
    /// # Panics
    /// If either fails.
    #[track_caller]
    pub fn open(address: SocketAddr, timeout_ms: i32) -> (Self, ConnectResponse) {
        Self::connect(address, &ConnectRequest::new(timeout_ms))
    }

    /// Opens a connection and sends a connect request.
    ///
    /// # Panics
    /// If there is no answer.
    #[track_caller]
    pub fn connect(address: SocketAddr, request: &ConnectRequest) -> (Self, ConnectResponse) {
        Self::connect_despite_stall(address, request)
            .unwrap_or_else(|error| panic!("send a connect request to {address}: {error}"))
    }

    /// Retries if a stall of the machine explains the failure. A member without a leader
    /// holds a new connection for only a second.
    pub(crate) fn connect_despite_stall(
        address: SocketAddr,
        request: &ConnectRequest,
    ) -> io::Result<(Self, ConnectResponse)> {
        crate::wait::until("the machine ran without a stall", || {
            let result = Self::try_connect(address, request, crate::wait::TIMEOUT);
            (result.is_ok() || !crate::stalls::is_recent()).then_some(result)
        })
    }

    /// Like [`Self::connect`], without a panic.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub fn try_connect(
        address: SocketAddr,
        request: &ConnectRequest,
        timeout: Duration,
    ) -> io::Result<(Self, ConnectResponse)> {
        let mut connection = Self::dial(address)?;
        let response = connection.handshake_within(request, timeout)?;
        Ok((connection, response))
    }

    /// Sends a connect request and reads the answer.
    ///
    /// # Errors
    /// If the member closes the connection instead.
    pub fn handshake(&mut self, request: &ConnectRequest) -> io::Result<ConnectResponse> {
        self.handshake_within(request, crate::wait::TIMEOUT)
    }

    /// Like [`Self::handshake`], with a timeout.
    ///
    /// # Errors
    /// As [`Self::handshake`], and if there is no answer in time.
    pub fn handshake_within(
        &mut self,
        request: &ConnectRequest,
        timeout: Duration,
    ) -> io::Result<ConnectResponse> {
        self.write(&encode_connect_request(request))?;
        let response = decode_connect_response(self.read_frame(timeout)?)?;

        // With slow timers, a member raises a short timeout to two ticks. A test could then pass
        // only because its session has not had the time to expire.
        let is_lengthened =
            response.timeout_ms > request.timeout_ms && response.timeout_ms as u64 == 2 * SLOW_TICK_MS;
        assert!(!(is_lengthened && has_slow_timers()), "this session needs `with_quick_timers`");
        Ok(response)
    }

    /// Sends a frame that may be an invalid connect request, and reads the answer.
    ///
    /// # Errors
    /// As [`Self::handshake`].
    pub fn handshake_with_frame(&mut self, frame: &[u8]) -> io::Result<ConnectResponse> {
        self.write(frame)?;
        decode_connect_response(self.read_frame(crate::wait::TIMEOUT)?)
    }

    /// The TCP stream, for a client that reads frames itself. No answer may be in flight.
    pub fn into_stream(self) -> TcpStream {
        debug_assert!(self.protocol.received.is_empty());
        self.stream
    }

    /// Sends raw bytes.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.protocol.checker.sent(bytes);
        self.stream.write_all(bytes)
    }

    /// Sends a request and returns its xid.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn send(&mut self, op: &Op) -> io::Result<i32> {
        let (xid, request) = self.protocol.request(op);
        self.stream.write_all(&request).map(|()| xid)
    }

    /// Sends the requests in one write, so that the member reads them together. Returns their xids.
    ///
    /// # Panics
    /// If the connection is broken.
    #[track_caller]
    pub fn send_at_once(&mut self, ops: impl IntoIterator<Item = Op>) -> std::vec::IntoIter<i32> {
        let (xids, requests): (Vec<_>, Vec<_>) = ops.into_iter().map(|op| self.protocol.request(&op)).unzip();
        self.stream.write_all(&requests.concat()).expect("send the requests");
        xids.into_iter()
    }

    /// Sends a request with the given xid.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn send_as(&mut self, xid: i32, op: &Op) -> io::Result<()> {
        self.write(&encode_request(xid, op))
    }

    /// Reads the next reply or event.
    ///
    /// # Errors
    /// [`ErrorKind::UnexpectedEof`] or another error if the connection ended,
    /// [`ErrorKind::TimedOut`] if nothing came.
    pub fn receive(&mut self) -> io::Result<Packet> {
        self.receive_within(crate::wait::TIMEOUT)
    }

    /// Like [`Self::receive`], with a timeout.
    ///
    /// # Errors
    /// As [`Self::receive`].
    pub fn receive_within(&mut self, timeout: Duration) -> io::Result<Packet> {
        decode_packet(self.read_frame(timeout)?)
    }

    /// Sends a request and reads its reply, which must be the next message.
    ///
    /// # Panics
    /// If the connection breaks, or another message comes first.
    #[track_caller]
    pub fn call(&mut self, op: &Op) -> Reply {
        let xid = self.send(op).unwrap_or_else(|error| panic!("send operation {}: {error}", op.opcode));
        let reply = self.expect_reply();
        assert_eq!(reply.xid, xid, "replies must be in the order of the requests");
        reply
    }

    /// Like [`Self::call`], but returns `None` if the connection ends first.
    ///
    /// # Panics
    /// If an event comes, or nothing.
    #[track_caller]
    pub fn try_call(&mut self, op: &Op) -> Option<Reply> {
        self.send(op).ok()?;
        self.reply_or_disconnect()
    }

    /// Sends a request that must succeed, and returns its reply.
    ///
    /// # Panics
    /// As [`Self::call`], and if the request fails.
    #[track_caller]
    pub fn succeed(&mut self, op: &Op) -> Reply {
        let reply = self.call(op);
        assert!(!reply.is_failure(op), "{:.300} failed: {:.300}", format!("{op:?}"), format!("{reply:?}"));
        reply
    }

    /// Sends one request after the other. Each must [succeed](Self::succeed).
    #[track_caller]
    pub fn succeed_all(&mut self, ops: impl IntoIterator<Item = Op>) {
        for op in ops {
            self.succeed(&op);
        }
    }

    /// Creates an empty, persistent znode, which must [succeed](Self::succeed).
    #[track_caller]
    pub fn create(&mut self, path: &str) -> Reply {
        self.succeed(&Op::create(path, b"", PERSISTENT))
    }

    /// Sends a request. Returns the type and path of each event before its reply, and the reply.
    ///
    /// # Panics
    /// If the connection breaks.
    #[track_caller]
    pub fn call_with_events(&mut self, op: &Op) -> (Vec<(i32, String)>, Reply) {
        self.send(op).expect("send a request");
        let mut events = Vec::new();
        loop {
            match self.receive().expect("receive a reply") {
                Packet::Event { kind, path, .. } => events.push((kind, path)),
                Packet::Reply(reply) => return (events, reply),
            }
        }
    }

    /// Reads the next message, which must be a reply.
    ///
    /// # Panics
    /// If the connection breaks, or an event comes.
    #[track_caller]
    pub fn expect_reply(&mut self) -> Reply {
        match self.receive() {
            Ok(Packet::Reply(reply)) => reply,
            other => panic!("expected a reply, received {other:?}"),
        }
    }

    /// Reads the next reply. Returns `None` if the connection ends first.
    ///
    /// # Panics
    /// If an event comes, or nothing.
    #[track_caller]
    pub fn reply_or_disconnect(&mut self) -> Option<Reply> {
        match self.receive() {
            Ok(Packet::Reply(reply)) => Some(reply),
            Err(error) if error.kind() != ErrorKind::TimedOut => None,
            other => panic!("expected a reply or a disconnect, received {other:?}"),
        }
    }

    /// Reads the next message, which must be an event, and returns its type and path.
    ///
    /// # Panics
    /// If the connection breaks, or a reply comes.
    #[track_caller]
    pub fn expect_event(&mut self) -> (i32, String) {
        match self.receive() {
            Ok(Packet::Event { kind, path, .. }) => (kind, path),
            Ok(reply) => panic!("expected an event, received {reply:?}"),
            Err(error) => panic!("expected an event, the connection failed: {error}"),
        }
    }

    /// Waits until the member closes the connection.
    ///
    /// # Panics
    /// If the member sends a message first, or does not close the connection.
    #[track_caller]
    pub fn expect_disconnect(&mut self) {
        assert_eq!(self.reply_or_disconnect(), None, "expected the member to close the connection");
    }

    /// Closes the sending side and waits until the member closes the connection.
    ///
    /// # Panics
    /// If the member sends another message.
    #[track_caller]
    pub fn disconnect(mut self) {
        // An error means that the member closed the connection first.
        if self.close_write().is_ok() {
            self.expect_disconnect();
        }
    }

    /// Closes the sending side.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn close_write(&self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)
    }

    /// Reads the next frame. The errors are those of [`Self::receive`].
    pub fn read_frame(&mut self, timeout: Duration) -> io::Result<Bytes> {
        let end = Instant::now() + timeout;
        loop {
            if let Some(frame) = self.protocol.next_frame()? {
                return Ok(frame);
            }

            let remaining = end.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }

            self.stream.set_read_timeout(Some(remaining))?;
            let mut chunk = [0; 64 << 10];
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.protocol.received.extend_from_slice(&chunk[..count]),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
    }
}
