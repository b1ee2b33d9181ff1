//! Provides the client for most tests: a session that moves to another member after a disconnect.
//!
//! Most tests use [`Session::open`] and [`Session::call`], which reconnects when it must. Clients
//! that record every message take the steps themselves: [`Session::connect`], [`Session::send`],
//! [`Session::receive_until`], and [`Session::disconnect`] after an error.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use fastrand::Rng;

pub use crate::connection::SessionLost;
use crate::connection::{ConnectRequest, PING_XID, PendingConnect, Reply};
use crate::{ConnectResponse, Connection, Op, Packet, wait};

/// Default time to wait for a connect response. A frozen member accepts the connection and never
/// answers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a request.
#[derive(Clone, Debug)]
pub enum CallOutcome {
    /// The member replied, possibly with an error.
    Reply(Reply),
    /// The connection broke before the reply. The request may have been executed.
    NoReply,
}

/// How a session chooses the member for each connect request.
#[derive(Clone, Copy, Debug, Default)]
pub enum MemberChoice {
    /// All members in turn, beginning with the first.
    #[default]
    InTurn,
    /// Any member.
    Random,
    /// Always the member with this index.
    Only(usize),
}

/// The ways in which clients differ.
#[derive(Clone, Debug, Default)]
pub struct SessionOptions {
    /// Where the session connects.
    pub member_choice: MemberChoice,
    /// Range of [`Session::silence_limit`], which then also applies to connect requests.
    pub silence_limit: Option<RangeInclusive<Duration>>,
    /// Whether replies to pings leave the last zxid unchanged, as in some client libraries.
    pub ignores_ping_zxid: bool,
    /// Seed of the random choices.
    pub seed: u64,
}

/// A session and the members that it can connect to.
#[derive(Debug)]
pub struct Session {
    members: Vec<SocketAddr>,
    options: SessionOptions,
    rng: Rng,
    /// The next connect request. It has the id, password, timeout and last zxid of the session.
    request: ConnectRequest,
    /// Index of the member of the last connect request.
    member: Option<usize>,
    connection: Option<Connection>,
    /// The next connection, and the index of its member.
    next_connection: Option<(usize, PendingConnect)>,
    /// Number of connections that broke.
    pub connections_lost: u32,
}

impl Session {
    /// Opens a session at the first of `members` that accepts it.
    ///
    /// # Errors
    /// If no member accepts it.
    pub fn open(members: &[SocketAddr], timeout_ms: i32) -> Result<Self, SessionLost> {
        let mut session = Self::new(members, timeout_ms, SessionOptions::default());
        session.connect()?;
        Ok(session)
    }

    /// Prepares a session. The first [`Self::connect`] opens it.
    pub fn new(members: &[SocketAddr], timeout_ms: i32, options: SessionOptions) -> Self {
        Self {
            members: members.to_vec(),
            rng: Rng::with_seed(options.seed),
            options,
            request: ConnectRequest::new(timeout_ms),
            member: None,
            connection: None,
            next_connection: None,
            connections_lost: 0,
        }
    }

    /// Session id.
    pub fn id(&self) -> i64 {
        self.request.session
    }

    /// Negotiated session timeout.
    pub fn timeout(&self) -> Duration {
        self.request.timeout()
    }

    /// Highest zxid in a reply.
    pub fn last_zxid(&self) -> i64 {
        self.request.last_zxid
    }

    /// Index of the member of the last connection.
    pub fn member(&self) -> usize {
        self.member.unwrap_or_default()
    }

    /// Whether the session has a connection.
    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Sends a request and waits for the reply, ignoring events. Reconnects first if the connection
    /// is broken.
    ///
    /// # Errors
    /// If the session cannot continue.
    pub fn call(&mut self, op: &Op) -> Result<CallOutcome, SessionLost> {
        if !self.is_connected() {
            self.connect()?;
        }

        match self.try_call(op) {
            Ok(reply) => Ok(CallOutcome::Reply(reply)),
            Err(_) => {
                self.disconnect();
                Ok(CallOutcome::NoReply)
            }
        }
    }

    /// Sends an idempotent request until there is a reply.
    ///
    /// # Errors
    /// If the session cannot continue.
    pub fn call_until_answered(&mut self, op: &Op) -> Result<Reply, SessionLost> {
        loop {
            if let CallOutcome::Reply(reply) = self.call(op)? {
                return Ok(reply);
            }
        }
    }

    /// Sends connect requests until a member answers, and returns the time at which the last one
    /// was sent. An earlier connection stays open until then.
    ///
    /// # Errors
    /// If the session cannot continue.
    pub fn connect(&mut self) -> Result<Instant, SessionLost> {
        let attempt = || Some((Instant::now(), self.try_connect().ok()?));
        let (began, (connection, response)) =
            wait::within(wait::TIMEOUT, attempt).ok_or(SessionLost::Unreachable)?;

        self.request.accept(&response)?;
        self.connection = Some(connection);
        Ok(began)
    }

    /// Makes all further connections to the member with this index.
    pub fn pin_to(&mut self, member: usize) {
        self.options.member_choice = MemberChoice::Only(member);
    }

    /// Dials another member now. The session moves there after the next disconnect.
    pub fn dial_ahead(&mut self) {
        let members = self.members.len();
        let member = (self.member() + self.rng.usize(1..members.max(2))) % members;
        let pending = PendingConnect::dial(self.members[member]);
        self.next_connection = pending.ok().map(|pending| (member, pending));
    }

    /// Closes the connection without ending the session, like a client that loses its network.
    pub fn disconnect(&mut self) {
        if self.connection.take().is_some() {
            self.connections_lost += 1;
        }
    }

    /// Sends a request and returns its xid.
    ///
    /// # Errors
    /// If there is no connection, or it is broken.
    pub fn send(&mut self, op: &Op) -> io::Result<i32> {
        self.connection.as_mut().ok_or(ErrorKind::NotConnected)?.send(op)
    }

    /// Receives the next reply or event. Returns `None` if there is none at `end`.
    ///
    /// # Errors
    /// If there is no connection, or it is broken.
    pub fn receive_until(&mut self, end: Instant) -> io::Result<Option<Packet>> {
        let connection = self.connection.as_mut().ok_or(ErrorKind::NotConnected)?;

        // Read once even after `end`, because this process may have been the one that was stalled.
        let remaining = end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let packet = match connection.receive_within(remaining) {
            Err(error) if error.kind() == ErrorKind::TimedOut => return Ok(None),
            result => result?,
        };

        if let Packet::Reply(reply) = &packet
            && (reply.xid != PING_XID || !self.options.ignores_ping_zxid)
        {
            self.request.last_zxid = self.request.last_zxid.max(reply.zxid);
        }
        Ok(Some(packet))
    }

    /// Time after which a silent member counts as dead. The default is that of client libraries,
    /// two thirds of the session timeout.
    pub fn silence_limit(&mut self) -> Duration {
        self.random_silence_limit().unwrap_or(self.timeout() * 2 / 3)
    }

    fn random_silence_limit(&mut self) -> Option<Duration> {
        let (shortest, longest) = self.options.silence_limit.clone()?.into_inner();
        Some(shortest + (longest - shortest).mul_f64(self.rng.f64()))
    }

    fn try_call(&mut self, op: &Op) -> io::Result<Reply> {
        let xid = self.send(op)?;
        loop {
            let end = Instant::now() + self.silence_limit();
            if let Packet::Reply(reply) = self.receive_until(end)?.ok_or(ErrorKind::TimedOut)? {
                assert_eq!(reply.xid, xid, "replies must be in the order of the requests");
                return Ok(reply);
            }
        }
    }

    fn try_connect(&mut self) -> io::Result<(Connection, ConnectResponse)> {
        let timeout = self.random_silence_limit().unwrap_or(HANDSHAKE_TIMEOUT);
        if let Some((member, mut pending)) = self.next_connection.take() {
            self.member = Some(member);
            pending.send(&self.request)?;
            return pending.response(timeout);
        }

        let member = match self.options.member_choice {
            MemberChoice::InTurn => self.member.map_or(0, |last| (last + 1) % self.members.len()),
            MemberChoice::Random => self.rng.usize(..self.members.len()),
            MemberChoice::Only(member) => member,
        };
        self.member = Some(member);
        Connection::try_connect(self.members[member], &self.request, timeout)
    }
}
