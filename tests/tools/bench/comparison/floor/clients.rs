//! Answers the clients of one member of the [floor](super), with replies that are all zeros.
//!
//! The floor is a mock ensemble that does only the I/O of a replicated store. A read is answered as
//! soon as the requests before it are. Any other request waits until it is committed.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::TcpStream;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use proto::jute::{connect, frame, reply};
use proto::{EventKind, OpCode, SessionId};

use super::member::Socket;

/// Bytes of a stat, and of the reply to a read: a length, 100 bytes of data, and a stat.
const STAT_BYTES: usize = 68;
const READ_REPLY_BYTES: usize = 4 + 100 + STAT_BYTES;

/// A request that waits for its reply.
enum Request {
    Connect,
    Write { xid: i32 },
    Read { xid: i32 },
}

struct Client {
    socket: Socket,
    has_session: bool,
    /// The unanswered requests. The first one is waiting for its commit.
    waiting: VecDeque<Request>,
}

/// The connections of a member, by their numbers.
#[derive(Default)]
pub(super) struct Clients {
    clients: HashMap<u64, Client>,
    /// The next write fires all watches, because the loads watch a single znode.
    watchers: Vec<u64>,
    /// The connections that may have output to send.
    unsent: BTreeSet<u64>,
}

impl Clients {
    pub(super) fn add(&mut self, number: u64, stream: TcpStream) -> io::Result<()> {
        let client = Client { socket: Socket::new(stream)?, has_session: false, waiting: VecDeque::new() };
        self.clients.insert(number, client);
        Ok(())
    }

    /// Reads from a connection. Passes the requests that need the log to `propose`.
    pub(super) fn receive(&mut self, number: u64, chunk: &mut [u8], mut propose: impl FnMut(&Bytes)) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        if client.socket.receive(chunk).is_err() {
            self.clients.remove(&number);
            return;
        }

        while let Some(request) = client.socket.next_frame() {
            if !client.has_session {
                client.has_session = true;
                client.waiting.push_back(Request::Connect);
                propose(&request);
                continue;
            }

            let mut header = &request[..];
            let xid = header.get_i32();
            let op = OpCode::from_wire(header.get_i32());
            if matches!(op, Some(OpCode::GetData | OpCode::Ping)) {
                client.waiting.push_back(Request::Read { xid });
                // The last byte of a read is its watch flag.
                if op == Some(OpCode::GetData) && request.ends_with(&[1]) {
                    self.watchers.push(number);
                }
            } else {
                client.waiting.push_back(Request::Write { xid });
                propose(&request);
            }
        }

        client.answer_reads();
        self.unsent.insert(number);
    }

    /// Sends an event to each watcher.
    pub(super) fn fire_watches(&mut self) {
        for number in self.watchers.drain(..) {
            let Some(client) = self.clients.get_mut(&number) else { continue };
            let path = "/corral-bench-00000000/d00000/n00000000";
            reply::write_event(&mut client.socket.out, None, EventKind::DataChanged, path);
            self.unsent.insert(number);
        }
    }

    /// Answers the oldest request of a connection, which is committed.
    pub(super) fn committed(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        let out = &mut client.socket.out;
        match client.waiting.pop_front() {
            Some(Request::Write { xid }) => put_reply(out, xid, STAT_BYTES),
            _ => connect::write_connect_response(out, SessionId::from_wire(1), &[0; 16], 30_000, Some(false)),
        }

        client.answer_reads();
        self.unsent.insert(number);
    }

    /// Sends all replies, with one call for each connection.
    pub(super) fn send(&mut self) {
        for number in std::mem::take(&mut self.unsent) {
            if self.clients.get_mut(&number).is_some_and(|client| client.socket.send().is_err()) {
                self.clients.remove(&number);
            }
        }
    }
}

impl Client {
    fn answer_reads(&mut self) {
        while let Some(&Request::Read { xid }) = self.waiting.front() {
            self.waiting.pop_front();
            put_reply(&mut self.socket.out, xid, READ_REPLY_BYTES);
        }
    }
}

fn put_reply(out: &mut BytesMut, xid: i32, body_bytes: usize) {
    frame::put(out, |out| {
        out.put_i32(xid);
        // The zxid, the error code and the body.
        out.put_bytes(0, 8 + 4 + body_bytes);
    });
}
