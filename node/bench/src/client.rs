//! Implements a client session with many requests in flight.
//!
//! The socket is non-blocking, and the caller runs the event loop. [`Client::queue`] encodes a
//! request, [`Client::send`] writes the encoded requests, and [`Client::receive`] matches each
//! reply with the oldest request in flight and records its latency.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use proto::op::flags::PERSISTENT;
use proto::{Op, Version};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::connection::{Connection, ServerMessage};
use crate::measurements::Measurements;
use crate::mix::{Mix, SampleKind};
use crate::znodes::Znodes;

/// Time without a request after which a client sends a ping.
const PING_INTERVAL: Duration = Duration::from_secs(8);

/// Number of operations in one multi.
const MULTI_OPERATIONS: usize = 5;

/// Bytes to read with one system call.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Creates the read buffer that all clients of a thread share. Zeroing a new buffer for each read
/// would take longer than the read itself.
pub(crate) fn read_buffer() -> Box<[u8]> {
    vec![0; READ_BUFFER_BYTES].into()
}

/// The settings that all clients of a load share.
#[derive(Debug)]
pub(crate) struct ClientSettings {
    pub(crate) znodes: Znodes,
    /// The request types to send, with their weights.
    pub(crate) mix: Mix,
    /// The value that every write stores.
    pub(crate) data: Vec<u8>,
    pub(crate) seed: u64,
}

/// A request in flight.
#[derive(Debug)]
struct RequestInFlight {
    kind: SampleKind,
    xid: i32,
    /// When the request was sent or, at a fixed rate, when it was due.
    since: Instant,
}

/// A client session on a non-blocking socket.
#[derive(Debug)]
pub(crate) struct Client {
    number: u32,
    connection: Connection,
    in_flight: VecDeque<RequestInFlight>,
    rng: SmallRng,
    /// Numbers of the znodes that the client has created and not deleted, oldest first.
    created: VecDeque<u64>,
    /// The number of the next znode that the client creates.
    next_created: u64,
    last_sent: Instant,
}

impl Client {
    /// Creates the client of a connection whose session is open.
    pub(crate) fn new(number: u32, connection: Connection, seed: u64) -> io::Result<Self> {
        connection.socket().set_nonblocking(true)?;
        // Give each client its own random sequence.
        let seed = seed ^ u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);

        Ok(Self {
            number,
            connection,
            in_flight: VecDeque::new(),
            rng: SmallRng::seed_from_u64(seed),
            created: VecDeque::new(),
            next_created: 0,
            last_sent: Instant::now(),
        })
    }

    /// Drops the requests in flight after a connection failure. Returns their number.
    pub(crate) fn abandon_requests(&mut self) -> usize {
        // The outcome of the deletes in flight is unknown, so list their znodes as existing again.
        // They were the oldest ones.
        let deleting =
            self.in_flight.iter().filter(|request| request.kind == SampleKind::Delete).count() as u64;
        let oldest = self.created.front().copied().unwrap_or(self.next_created);
        for number in (oldest.saturating_sub(deleting)..oldest).rev() {
            self.created.push_front(number);
        }

        let count = self.in_flight.len();
        self.in_flight.clear();
        count
    }

    /// Continues on another connection, with its new session.
    pub(crate) fn reconnect(&mut self, connection: Connection) -> io::Result<()> {
        self.connection = connection;
        self.socket().set_nonblocking(true)
    }

    /// Returns the socket, for registration with epoll.
    pub(crate) const fn socket(&self) -> &TcpStream {
        self.connection.socket()
    }

    /// Returns this client's number, which is unique across threads.
    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    /// Returns the number of requests in flight.
    pub(crate) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether encoded requests are still waiting to be written to the socket.
    pub(crate) fn has_unsent_bytes(&self) -> bool {
        self.connection.has_unsent_bytes()
    }

    /// Returns the paths that the client has created and not deleted.
    pub(crate) fn created_paths(&self, znodes: &Znodes) -> Vec<String> {
        self.created.iter().map(|number| created_path(znodes, self.number, *number)).collect()
    }

    /// Encodes the next request of the mix.
    pub(crate) fn queue_next(&mut self, settings: &ClientSettings, since: Instant) {
        let mut kind = settings.mix.draw(&mut self.rng);
        if kind == SampleKind::Delete && self.created.is_empty() {
            kind = SampleKind::Create;
        }
        let request = self.request(kind, settings);
        self.queue(kind, &request, since);
    }

    /// Encodes this request.
    pub(crate) fn queue(&mut self, kind: SampleKind, request: &Op, since: Instant) {
        let xid = self.connection.queue(request);
        self.in_flight.push_back(RequestInFlight { kind, xid, since });
    }

    fn request(&mut self, kind: SampleKind, settings: &ClientSettings) -> Op {
        let ClientSettings { znodes, data, .. } = settings;
        let number = self.rng.random();
        match kind {
            SampleKind::Get => Op::get_data(&znodes.znode(number), false),
            SampleKind::Set => Op::set_data(&znodes.znode(number), data, Version::ANY.get()),
            SampleKind::Watch => Op::get_data(&znodes.znode(number), true),
            SampleKind::Exists => Op::exists(&znodes.znode(number), false),
            SampleKind::Children => Op::get_children(&znodes.parent(number), false),
            SampleKind::Sync => Op::sync(&znodes.znode(number)),
            SampleKind::Multi => {
                let set = |_| Op::set_data(&znodes.znode(self.rng.random()), data, Version::ANY.get());
                Op::multi(&(0..MULTI_OPERATIONS).map(set).collect::<Vec<_>>())
            }
            SampleKind::Delete => match self.created.pop_front() {
                Some(oldest) => Op::delete(&created_path(znodes, self.number, oldest)),
                None => Op::delete(&znodes.client_parent(self.number)),
            },
            // Of these, only `Create` can be part of a mix.
            SampleKind::Create
            | SampleKind::Open
            | SampleKind::Close
            | SampleKind::WatchEvent
            | SampleKind::LastWatchEvent => {
                let number = self.next_created;
                self.next_created += 1;
                self.created.push_back(number);
                Op::create(&created_path(znodes, self.number, number), data, PERSISTENT)
            }
        }
    }

    /// Writes as many of the encoded requests as the socket accepts. An idle client sends a ping
    /// instead.
    pub(crate) fn send(&mut self, now: Instant) -> io::Result<()> {
        if !self.has_unsent_bytes() {
            if now.saturating_duration_since(self.last_sent) < PING_INTERVAL {
                return Ok(());
            }
            self.connection.queue_ping();
        }

        self.last_sent = now;
        match self.connection.send() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            result => result,
        }
    }

    /// Reads and records all available replies and watch events. `buffer` is a [`read_buffer`].
    /// Returns the number of replies and the number of events.
    pub(crate) fn receive(
        &mut self,
        buffer: &mut [u8],
        measurements: &mut Measurements,
    ) -> io::Result<(u64, u64)> {
        let mut replies = 0;
        let mut events = 0;
        loop {
            let count = match self.connection.receive(buffer) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok((replies, events)),
                Err(error) => return Err(error),
            };

            let now = Instant::now();
            while let Some(message) = self.connection.next_message()? {
                match message {
                    ServerMessage::Reply { xid, code, .. } => {
                        let request = self.in_flight.pop_front().filter(|request| request.xid == xid);
                        let request = request
                            .ok_or_else(|| io::Error::other("the server sent replies in the wrong order"))?;
                        measurements.record_reply(request.kind, request.since, now, code);
                        replies += 1;
                    }
                    ServerMessage::Event => events += 1,
                    ServerMessage::Pong => {}
                }
            }

            if count < buffer.len() {
                return Ok((replies, events));
            }
        }
    }

    /// Asks the server to close the session, without waiting for the requests in flight.
    pub(crate) fn request_close(self) -> Connection {
        self.connection.request_close()
    }
}

fn created_path(znodes: &Znodes, client: u32, number: u64) -> String {
    format!("{}/m{number:09}", znodes.client_parent(client))
}
