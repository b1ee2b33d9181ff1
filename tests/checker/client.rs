//! A client session that records its requests and replies, across reconnects.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::encoding;
use super::history::{Micros, Operation, Reply, Request, Session, SessionEnd};
use crate::connection::{ConnectRequest, PendingConnect};
use crate::session::SessionLost;
use crate::wait::TIMEOUT;
use crate::{ConnectResponse, Connection, Packet};

/// State shared by all sessions of a round.
#[derive(Clone, Debug)]
pub struct RoundContext {
    /// Client addresses of the members.
    pub members: Vec<SocketAddr>,
    /// When the round began.
    pub began: Instant,
}

impl RoundContext {
    /// Microseconds since the round began.
    pub fn now(&self) -> Micros {
        Micros::try_from(self.began.elapsed().as_micros()).unwrap_or(Micros::MAX)
    }
}

/// A session that pipelines requests and moves to another member after a disconnect.
#[derive(Debug)]
pub struct RecordingClient {
    context: RoundContext,
    rng: Rng,
    log: Session,
    connection: Option<Connection>,
    member: usize,
    /// Index of the only member that this client connects to.
    pinned_member: Option<usize>,
    /// The next connection, and the index of its member.
    next_connection: Option<(usize, PendingConnect)>,
    /// Number of replies on this connection.
    replies: u32,
    connect_response: ConnectResponse,
    last_zxid: i64,
    is_final_read: bool,
}

impl RecordingClient {
    /// Opens a session with any member that accepts it.
    ///
    /// # Errors
    /// If no member accepts it.
    pub fn open(context: &RoundContext, timeout_ms: i32, rng: Rng) -> Result<Self, SessionLost> {
        Self::open_at(context, None, timeout_ms, rng)
    }

    /// Like [`Self::open`]. A client with the index of a member connects only to that member.
    pub(super) fn open_at(
        context: &RoundContext,
        pinned_member: Option<usize>,
        timeout_ms: i32,
        rng: Rng,
    ) -> Result<Self, SessionLost> {
        let mut client = Self {
            context: context.clone(),
            rng,
            log: Session::default(),
            connection: None,
            member: 0,
            pinned_member,
            next_connection: None,
            replies: 0,
            connect_response: ConnectResponse::without_session(timeout_ms),
            last_zxid: 0,
            is_final_read: false,
        };
        client.connect()?;
        client.log.id = client.connect_response.session;
        client.log.timeout = u64::try_from(client.connect_response.timeout_ms).unwrap_or_default() * 1_000;
        Ok(client)
    }

    /// Id of the member of the last connection.
    pub(super) fn member_id(&self) -> usize {
        self.member + 1
    }

    /// Dials another member now. The session moves there after the next disconnect.
    pub(super) fn dial_ahead(&mut self) {
        let members = self.context.members.len();
        let member = (self.member + self.rng.usize(1..members.max(2))) % members;
        let pending = PendingConnect::dial(self.context.members[member]);
        self.next_connection = pending.ok().map(|pending| (member, pending));
    }

    /// Marks all following operations as final reads.
    pub fn begin_final_reads(&mut self) {
        self.is_final_read = true;
    }

    /// Sends all requests at once and waits for the replies. If the connection breaks, the missing
    /// replies are `None`.
    ///
    /// # Errors
    /// If the session expired, or no member accepts it.
    pub fn send_all(&mut self, requests: Vec<Request>) -> Result<Vec<Option<Reply>>, SessionLost> {
        if self.connection.is_none() {
            self.connect()?;
        }
        let first = self.log.ops.len();
        let mut sent: HashMap<i32, usize> = HashMap::new();
        for request in requests {
            let Some(connection) = &mut self.connection else { break };
            let invoked = self.context.now();
            let result = connection.send(&encoding::encode(&request));
            let connection = u32::try_from(self.log.connections.len()).unwrap_or(u32::MAX);
            let is_final_read = self.is_final_read;
            let (member, index) = (self.member + 1, self.log.ops.len());
            self.log.ops.push(Operation { connection, member, invoked, request, reply: None, is_final_read });
            match result {
                Ok(xid) => drop(sent.insert(xid, index)),
                // A part of the request may have been sent.
                Err(_) => self.disconnect(),
            }
        }
        let end = Instant::now() + self.silence_limit();
        while !sent.is_empty() && self.connection.is_some() {
            if self.receive(end, &mut sent).is_err() {
                self.disconnect();
            }
        }
        Ok(self.log.ops[first..].iter().map(|op| op.reply.clone()).collect())
    }

    /// Sends an idempotent request until there is a reply.
    ///
    /// # Errors
    /// As [`Self::send_all`].
    pub fn call_until_answered(&mut self, request: &Request) -> Result<Reply, SessionLost> {
        loop {
            if let Some(Some(reply)) = self.send_all(vec![request.clone()])?.pop() {
                return Ok(reply);
            }
        }
    }

    /// Closes the session and returns its record.
    pub fn close(mut self) -> Session {
        let _ended = self.send_all(vec![Request::Close]);
        self.log
    }

    /// Disconnects without closing the session, and returns its record.
    pub fn abandon(mut self) -> Session {
        self.log.end = SessionEnd::Abandoned;
        self.log
    }

    /// Returns the record of a session that cannot continue.
    pub fn into_log(self) -> Session {
        self.log
    }

    /// Closes the connection. The next request goes to any member.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    fn receive(&mut self, end: Instant, sent: &mut HashMap<i32, usize>) -> io::Result<()> {
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let remaining = end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let Packet::Reply(reply) = connection.receive_within(remaining)? else { return Ok(()) };
        let at = self.context.now();
        self.replies += 1;
        let Some(index) = sent.remove(&reply.xid) else {
            self.log.unexpected_messages.push(format!("unexpected reply at {at} µs: {reply:?}"));
            return Ok(());
        };
        let op = &mut self.log.ops[index];
        match encoding::decode(&op.request, &reply) {
            Ok(result) => {
                self.last_zxid = self.last_zxid.max(reply.zxid);
                op.reply = Some(Reply { at, place: self.replies, zxid: reply.zxid, result });
            }
            Err(_) => self
                .log
                .unexpected_messages
                .push(format!("{:?} received an invalid reply: {reply:?}", op.request)),
        }
        Ok(())
    }

    /// Timeout after which a silent member counts as dead. It is short enough to reconnect before
    /// the session expires.
    fn silence_limit(&mut self) -> Duration {
        let third = self.connect_response.timeout_ms.clamp(900, 9_000).unsigned_abs() / 3;
        Duration::from_millis(u64::from(self.rng.u32(third / 2..third)))
    }

    fn connect(&mut self) -> Result<(), SessionLost> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let sent_at = self.context.now();
            if let Ok((connection, response)) = self.dial() {
                let now = self.context.now();
                if response.session == 0 {
                    self.log.end = SessionEnd::Expired(now);
                    return Err(SessionLost::Expired);
                }
                if self.connect_response.session != 0 && response.session != self.connect_response.session {
                    self.log
                        .unexpected_messages
                        .push(format!("the connect response names another session: {:#x}", response.session));
                }
                self.log.connections.push((sent_at, now));
                self.connection = Some(connection);
                self.replies = 0;
                self.connect_response = response;
                return Ok(());
            }
            if Instant::now() >= end {
                return Err(SessionLost::Unreachable);
            }
            std::thread::sleep(Duration::from_millis(self.rng.u64(5..40)));
        }
    }

    fn dial(&mut self) -> io::Result<(Connection, ConnectResponse)> {
        let request = ConnectRequest::resume(&self.connect_response, self.last_zxid);
        if let Some((member, mut pending)) = self.next_connection.take() {
            self.member = member;
            pending.send(&request)?;
            return pending.response(self.silence_limit());
        }
        self.member = self.pinned_member.unwrap_or_else(|| self.rng.usize(..self.context.members.len()));
        Connection::try_connect(self.context.members[self.member], &request, self.silence_limit())
    }
}
