//! Drives the clients of one server, and normalizes its zxids, session ids and times.
//!
//! These values differ between two servers that behave alike, so they are replaced:
//!
//! | value | normalized |
//! |---|---|
//! | zxid | *relative*: `+5` is the fifth transaction of the sequence, and `old` one before it |
//! | session id | `#2`, a number that the runner gives to the session on both servers |
//! | time | `plausible`, if it is within the sequence and the same for one transaction |
//!
//! A *barrier* is a request that follows the others. Its reply shows that all events have arrived.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use harness::Connection;
use harness::connection::{self, ConnectRequest};
use proto::jute::read::Reader;

use super::normalized::{Message, MessageKind};
use super::schema::FieldValue;
use super::step::{ReconnectMode, Request, ZxidRef};
use super::{opcode, schema};

/// The xid of a watch event.
const EVENT_XID: i32 = -1;

/// Upper bound for the duration of a sequence, in milliseconds.
const SEQUENCE_MS_MAX: i64 = 3_600_000;

/// Time without data after which a server counts as silent. It is long, because the machine that
/// runs the tests may be busy.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// State of a client.
#[derive(Debug, Default)]
pub(super) struct ClientState {
    pub(super) connection: Option<Connection>,
    /// Session id, 0 without a session.
    session: i64,
    password: Vec<u8>,
    /// Last zxid in a reply to this client.
    last_zxid: i64,
    /// The value of `last_zxid` at its last connect request.
    zxid_at_connect: i64,
    next_xid: i32,
}

/// A server and its clients.
#[derive(Debug)]
pub(super) struct ServerClients {
    addresses: Vec<SocketAddr>,
    clients: Vec<ClientState>,
    /// Zxid and time at the beginning of the sequence.
    base: (i64, i64),
    /// Zxids that only this server has assigned, in ascending order. Relative zxids do not count
    /// them.
    excluded: Vec<i64>,
    /// Session ids, with their numbers in the sequence.
    sessions: HashMap<i64, usize>,
    /// Times of the transactions seen so far, by zxid.
    times: HashMap<i64, i64>,
}

impl ServerClients {
    pub(super) fn new(addresses: Vec<SocketAddr>) -> Self {
        Self {
            addresses,
            clients: Vec::new(),
            base: (0, 0),
            excluded: Vec::new(),
            sessions: HashMap::new(),
            times: HashMap::new(),
        }
    }

    /// Returns the client address of the first member.
    pub(super) fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// Returns the number of members.
    pub(super) fn members(&self) -> usize {
        self.addresses.len()
    }

    /// Begins a sequence at this zxid and time, with new clients.
    pub(super) fn reset(&mut self, clients: usize, base: (i64, i64)) {
        self.clients = (0..clients).map(|_| ClientState::default()).collect();
        self.base = base;
        self.excluded.clear();
        self.sessions.clear();
        self.times.clear();
    }

    /// Converts a zxid into a relative one.
    pub(super) fn relative_zxid(&self, zxid: i64) -> i64 {
        to_relative(self.base.0, &self.excluded, zxid)
    }

    /// Excludes the `count` zxids up to `last` from relative ones.
    pub(super) fn exclude_zxids(&mut self, count: i64, last: i64) {
        self.excluded.extend(last - count + 1..=last);
        self.excluded.sort_unstable();
    }

    /// Converts a relative zxid back.
    pub(super) fn absolute_zxid(&self, relative: i64) -> i64 {
        to_absolute(self.base.0, &self.excluded, relative)
    }

    pub(super) fn client(&mut self, client: usize) -> &mut ClientState {
        &mut self.clients[client]
    }

    pub(super) fn clients(&self) -> usize {
        self.clients.len()
    }

    pub(super) fn is_connected(&self, client: usize) -> bool {
        self.clients[client].connection.is_some()
    }

    pub(super) fn has_session(&self, client: usize) -> bool {
        self.clients[client].session != 0
    }

    /// Closes the client's side of a connection, and waits until the server has closed it too.
    pub(super) fn disconnect(&mut self, client: usize) {
        if let Some(mut socket) = self.clients[client].connection.take() {
            let _broken = socket.close_write();
            while receive_frame(&mut socket).is_ok() {}
        }
    }

    /// Connects a client and reads the connect response. A new session gets this `number`.
    pub(super) fn connect(
        &mut self,
        client: usize,
        mode: ReconnectMode,
        timeout_ms: i32,
        number: usize,
    ) -> Message {
        let address = self.addresses[client % self.addresses.len()];
        let state = &mut self.clients[client];
        let mut request = ConnectRequest::new(timeout_ms);
        request.last_zxid = state.last_zxid;
        state.zxid_at_connect = state.last_zxid;
        if state.session != 0 {
            request.session = state.session;
            request.password.clone_from(&state.password);
        }

        match mode {
            ReconnectMode::Correct => {}
            ReconnectMode::WrongPassword => request.password = vec![7; 16],
            ReconnectMode::UnknownSession => request.session = 0x0777_0000_0000_0777,
            ReconnectMode::FutureZxid => request.last_zxid = i64::MAX / 2,
            ReconnectMode::OldFormat => request.read_only = None,
        }

        let Ok(mut socket) = Connection::dial(address) else {
            return Message::without_fields(MessageKind::NoAnswer);
        };
        let _broken = socket.write(&connection::encode_connect_request(&request));
        let frame = match receive_frame(&mut socket) {
            Ok(frame) => frame,
            Err(kind) => return Message::without_fields(kind),
        };
        let Ok(response) = connection::decode_connect_response(frame) else {
            return Message {
                kind: MessageKind::ConnectResponse,
                fields: vec![("malformed".into(), String::new())],
            };
        };

        if response.session != 0 {
            let number = *self.sessions.entry(response.session).or_insert(number);
            debug_assert!(number > 0);
            state.session = response.session;
            state.password.clone_from(&response.password);
            state.connection = Some(socket);
            if request.session == 0 {
                state.next_xid = 1;
            }
        }

        let is_zero = response.password.iter().all(|byte| *byte == 0);
        let fields = [
            ("bytes", response.bytes.to_string()),
            ("version", response.protocol_version.to_string()),
            ("timeout", response.timeout_ms.to_string()),
            ("session", self.format_session(response.session)),
            (
                "password",
                format!("{} bytes{}", response.password.len(), if is_zero { " of zeros" } else { "" }),
            ),
            ("readOnly", format!("{:?}", response.read_only)),
        ];
        Message {
            kind: MessageKind::ConnectResponse,
            fields: fields.map(|(name, value)| (name.to_owned(), value)).into(),
        }
    }

    /// Returns the zxid with which the client has last connected, formatted as in a message.
    pub(super) fn zxid_at_connect(&self, client: usize) -> String {
        self.format_zxid(self.clients[client].zxid_at_connect)
    }

    /// Discards the session of a client after it has ended.
    pub(super) fn forget_session(&mut self, client: usize) {
        let state = &mut self.clients[client];
        state.session = 0;
        state.connection = None;
    }

    /// Sends requests, and then the barrier request if there is one.
    pub(super) fn send(&mut self, client: usize, requests: &[Request], barrier: Option<&Request>) {
        let base = self.base.0;
        let excluded = &self.excluded;
        let state = &mut self.clients[client];

        let mut out = BytesMut::new();
        for request in requests.iter().chain(barrier) {
            let xid = request.xid.unwrap_or_else(|| {
                state.next_xid += 1;
                state.next_xid
            });
            // A setWatches request begins with a zxid, which is different for each server.
            let body = match request.since {
                Some(since) if request.body.len() >= 8 => {
                    let zxid = match since {
                        ZxidRef::Fixed(zxid) => zxid,
                        ZxidRef::Last(back) => to_absolute(
                            base,
                            excluded,
                            (to_relative(base, excluded, state.last_zxid) - back).max(0),
                        ),
                    };
                    let mut body = request.body.to_vec();
                    body[..8].copy_from_slice(&zxid.to_be_bytes());
                    Bytes::from(body)
                }
                _ => request.body.clone(),
            };
            out.extend_from_slice(&connection::encode_request(
                xid,
                &harness::Op { opcode: request.op, body },
            ));
        }

        if let Some(socket) = &mut state.connection {
            // If the connection is closed, the next read reports it.
            let _broken = socket.write(&out);
        }
    }

    /// Receives messages until all requests are answered, the connection ends, or nothing arrives.
    pub(super) fn receive(
        &mut self,
        client: usize,
        requests: &[Request],
        barrier: Option<&Request>,
    ) -> Vec<Message> {
        let mut messages = Vec::new();
        let mut expected = requests.iter().chain(barrier).enumerate().peekable();
        while let Some((index, request)) = expected.peek() {
            let Some(socket) = &mut self.clients[client].connection else { break };
            match receive_frame(socket) {
                Ok(frame) => {
                    let message_kind = if *index == requests.len() {
                        MessageKind::Barrier
                    } else {
                        MessageKind::Reply(*index)
                    };
                    let message = self.normalize(client, message_kind, request.op, &frame);
                    if message.kind != MessageKind::Event {
                        expected.next();
                    }
                    messages.push(message);
                }
                Err(kind) => {
                    if kind == MessageKind::Disconnected {
                        self.clients[client].connection = None;
                    }
                    messages.push(Message::without_fields(kind));
                    break;
                }
            }
        }
        messages
    }

    /// Decodes a frame, which is either an event or the reply to a request with the opcode `op`.
    fn normalize(&mut self, client: usize, message_kind: MessageKind, op: i32, frame: &Bytes) -> Message {
        let mut r = Reader::new(frame.clone());
        let (Ok(xid), Ok(zxid), Ok(err)) = (r.int(), r.long(), r.int()) else {
            return Message {
                kind: message_kind,
                fields: vec![("malformed".into(), schema::format_bytes(frame))],
            };
        };

        let header = |zxid: String| {
            let fields = [("xid", xid.to_string()), ("zxid", zxid), ("err", err.to_string())];
            fields.map(|(name, value)| (name.to_owned(), value)).into()
        };

        if xid == EVENT_XID {
            let mut message = Message { kind: MessageKind::Event, fields: header(self.format_zxid(zxid)) };
            let kind = r.int();
            let state = r.int();
            let path = r.nullable_text();
            let path = path.ok().flatten().map_or("malformed".into(), |path| path.to_string());
            message.fields.push(("type".into(), kind.unwrap_or(i32::MIN).to_string()));
            message.fields.push(("state".into(), state.unwrap_or(i32::MIN).to_string()));
            message.fields.push(("path".into(), path));
            return message;
        }

        let state = &mut self.clients[client];
        // ZooKeeper's reply to createSession has no valid header.
        if op != opcode::CREATE_SESSION {
            state.last_zxid = state.last_zxid.max(zxid);
        }

        let mut message = Message { kind: message_kind, fields: header(self.format_zxid(zxid)) };
        if err == 0 {
            match schema::read_reply(op, r.clone().rest()) {
                Ok(fields) => {
                    for (name, value) in fields {
                        let value = self.format_value(value);
                        message.fields.push((name, value));
                    }
                }
                Err(_) => message.fields.push(("malformed".into(), schema::format_bytes(&r.rest()))),
            }
        } else if !r.is_empty() {
            message.fields.push(("body".into(), schema::format_bytes(&r.rest())));
        }

        message
    }

    fn format_value(&mut self, value: FieldValue) -> String {
        match value {
            FieldValue::Text(text) => text,
            FieldValue::Number(number) => number.to_string(),
            FieldValue::Zxid(zxid) => self.format_zxid(zxid),
            FieldValue::Session(session) => self.format_session(session),
            FieldValue::Time(time, zxid) => self.format_time(time, zxid),
        }
    }

    /// Formats a zxid as the number of transactions since the beginning of the sequence.
    fn format_zxid(&self, zxid: i64) -> String {
        match zxid {
            ..=0 => zxid.to_string(),
            zxid if zxid <= self.base.0 => "old".into(),
            zxid => format!("+{}", self.relative_zxid(zxid)),
        }
    }

    fn format_session(&self, session: i64) -> String {
        match self.sessions.get(&session) {
            _ if session == 0 => "none".into(),
            Some(number) => format!("#{number}"),
            None => "unknown".into(),
        }
    }

    /// Formats a time. It must be the same in all replies about the same transaction.
    fn format_time(&mut self, time: i64, zxid: i64) -> String {
        if zxid <= self.base.0 {
            return if time == 0 { "0".into() } else { "old".into() };
        }

        let known = *self.times.entry(zxid).or_insert(time);
        if known != time {
            return "differs from before".into();
        }

        let since = time - self.base.1;
        if (0..SEQUENCE_MS_MAX).contains(&since) { "plausible".into() } else { "out of range".into() }
    }
}

/// Waits for the next frame. The error says whether the server closed the connection or is
/// silent.
fn receive_frame(connection: &mut Connection) -> Result<Bytes, MessageKind> {
    connection.read_frame(READ_TIMEOUT).map_err(|error| match error.kind() {
        ErrorKind::TimedOut => MessageKind::NoAnswer,
        _ => MessageKind::Disconnected,
    })
}

/// Converts a zxid into the number of transactions since `base`, without the excluded ones.
fn to_relative(base: i64, excluded: &[i64], zxid: i64) -> i64 {
    excluded.iter().filter(|skipped| **skipped <= zxid).fold(zxid - base, |relative, _| relative - 1)
}

/// Converts such a number back into a zxid.
fn to_absolute(base: i64, excluded: &[i64], relative: i64) -> i64 {
    excluded.iter().fold(base + relative, |zxid, skipped| zxid + i64::from(*skipped <= zxid))
}
