//! Provides a client for the loads that `corral bench` cannot generate.
//!
//! A [`Client`] writes requests in batches and decodes little, because it shares the cores with the
//! members. It sends no pings, so the members must allow [`SESSION_TIMEOUT_MS`].

mod group;

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use bytes::BytesMut;
use harness::connection::{ConnectRequest, Reply, decode_connect_response, encode_connect_request};
use harness::{Connection, Op, Packet, wait};

pub(crate) use group::ClientGroup;

/// Longer than any load.
pub(crate) const SESSION_TIMEOUT_MS: i32 = 600_000;

/// Operations in a multi of [`Client::run_in_multis`], and multis in flight.
const MULTI_OPERATIONS: usize = 500;
const MULTIS_IN_FLIGHT: usize = 4;

/// A session at one member. A reply with an error code fails the call that receives it.
#[derive(Debug)]
pub(crate) struct Client {
    connection: Connection,
    last_xid: i32,
    in_flight: usize,
    /// Events that have arrived, and that no call of [`Self::wait_for_events`] has counted yet.
    events: usize,
    /// An error code that counts as success.
    expected_error: i32,
}

impl Client {
    /// Opens a session.
    pub(crate) fn open(server: SocketAddr) -> Result<Self> {
        let mut client = Self::request_session(server)?;
        client.wait_for_session()?;
        Ok(client)
    }

    /// Lets replies with this error code count as success.
    pub(crate) fn expect_error(&mut self, code: i32) {
        self.expected_error = code;
    }

    /// Sends requests without waiting for their replies.
    pub(crate) fn send(&mut self, requests: impl IntoIterator<Item = Op>) -> Result<()> {
        let mut frames = BytesMut::new();
        for request in requests {
            self.last_xid += 1;
            self.in_flight += 1;
            request.put(&mut frames, self.last_xid);
        }
        self.connection.write(&frames).context("send requests")
    }

    /// Waits for all replies, and returns the last one.
    pub(crate) fn wait_for_replies(&mut self) -> Result<Reply> {
        let mut last = None;
        while self.in_flight > 0 {
            last = self.receive()?;
        }
        last.context("no request was in flight")
    }

    /// Sends a request and returns its reply.
    pub(crate) fn call(&mut self, request: Op) -> Result<Reply> {
        self.send([request])?;
        self.wait_for_replies()
    }

    /// Keeps `depth` requests in flight until all are answered. Returns their number.
    pub(crate) fn run(&mut self, requests: impl IntoIterator<Item = Op>, depth: usize) -> Result<usize> {
        let mut requests = requests.into_iter().fuse();
        let first_xid = self.last_xid;
        loop {
            self.send(requests.by_ref().take(depth.saturating_sub(self.in_flight)))?;
            if self.in_flight == 0 {
                return Ok((self.last_xid - first_xid) as usize);
            }

            self.receive()?;
            while self.connection.has_whole_frame() {
                self.receive()?;
            }
        }
    }

    /// Applies many writes, as fast as possible.
    pub(crate) fn run_in_multis(&mut self, writes: impl IntoIterator<Item = Op>) -> Result<()> {
        let mut writes = writes.into_iter().fuse();
        let multis = std::iter::from_fn(|| {
            let operations: Vec<Op> = writes.by_ref().take(MULTI_OPERATIONS).collect();
            (!operations.is_empty()).then(|| Op::multi(&operations))
        });
        self.run(multis, MULTIS_IN_FLIGHT).map(drop)
    }

    /// Waits until this many further watch events have arrived.
    pub(crate) fn wait_for_events(&mut self, count: usize) -> Result<()> {
        while self.events < count {
            self.receive().with_context(|| format!("{} of {count} events have arrived", self.events))?;
        }
        self.events -= count;
        Ok(())
    }

    /// Closes the session.
    pub(crate) fn close(mut self) -> Result<()> {
        self.call(Op::close_session()).map(drop).context("close a session")
    }

    fn request_session(server: SocketAddr) -> Result<Self> {
        let mut connection = Connection::dial(server).with_context(|| format!("dial {server}"))?;
        connection.write(&encode_connect_request(&ConnectRequest::new(SESSION_TIMEOUT_MS)))?;
        Ok(Self { connection, last_xid: 0, in_flight: 0, events: 0, expected_error: 0 })
    }

    fn wait_for_session(&mut self) -> Result<()> {
        let response = self.connection.read_frame(wait::TIMEOUT).context("open a session")?;
        let timeout_ms = decode_connect_response(response)?.timeout_ms;
        ensure!(timeout_ms == SESSION_TIMEOUT_MS, "the member granted a session timeout of {timeout_ms} ms");
        Ok(())
    }

    /// Reads the next message. Returns `None` for an event.
    fn receive(&mut self) -> Result<Option<Reply>> {
        let Packet::Reply(reply) = self.connection.receive().context("wait for the member")? else {
            self.events += 1;
            return Ok(None);
        };

        ensure!([0, self.expected_error].contains(&reply.err), "a request failed with code {}", reply.err);
        // A failed multi has no error code in its header, but a first result of the type -1.
        ensure!(!reply.body.starts_with(&[0xff, 0xff, 0xff, 0xff, 0]), "a multi failed");

        self.in_flight = self.in_flight.checked_sub(1).context("a reply arrived without a request")?;
        Ok(Some(reply))
    }
}
