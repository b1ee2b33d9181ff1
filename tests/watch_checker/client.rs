//! A client session that records everything it sends and receives, across reconnects.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use proto::EventKind;

use super::history::{Millis, Observation, ReconnectBehavior, SessionLog};
use super::injected_bugs::{EventBug, EventBugInjector};
use super::paths::{PathId, Paths};
use crate::connection::{ConnectRequest, Reply};
use crate::session::SessionLost;
use crate::wait::TIMEOUT;
use crate::{ConnectResponse, Connection, Op, Packet};

/// The longest session timeout that members accept. No injected fault lasts as long.
const TIMEOUT_MS: i32 = 60_000;

/// The connection is closed, by either side.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disconnected;

/// State shared by all sessions of a round.
#[derive(Clone, Debug)]
pub(super) struct RoundContext {
    pub(super) members: Vec<SocketAddr>,
    pub(super) paths: Arc<Paths>,
    pub(super) began: Instant,
}

impl RoundContext {
    pub(super) fn now(&self) -> Millis {
        Millis::try_from(self.began.elapsed().as_millis()).unwrap_or(Millis::MAX)
    }
}

#[derive(Debug)]
pub(super) struct RecordingClient {
    pub(super) context: RoundContext,
    pub(super) rng: Rng,
    pub(super) log: SessionLog,
    /// Events received since the last call that drained them.
    pub(super) events: Vec<(i64, EventKind, PathId)>,
    /// Last zxid in a reply.
    pub(super) last_zxid: i64,
    /// Whether replies to pings update `last_zxid`. Some client libraries do this, others do not.
    uses_ping_zxid: bool,
    connection: Option<Connection>,
    connect_response: ConnectResponse,
    bug_injector: EventBugInjector,
    /// Opcode of the last request.
    last_opcode: i32,
}

impl RecordingClient {
    /// Opens a session with any member.
    pub(super) fn open(
        context: &RoundContext,
        behavior: ReconnectBehavior,
        mut rng: Rng,
    ) -> Result<Self, SessionLost> {
        let mut client = Self {
            context: context.clone(),
            log: SessionLog {
                session: 0,
                reconnect_behavior: behavior,
                observations: Vec::new(),
                violations: Vec::new(),
            },
            events: Vec::new(),
            last_zxid: 0,
            uses_ping_zxid: rng.bool(),
            connection: None,
            connect_response: ConnectResponse::without_session(TIMEOUT_MS),
            bug_injector: EventBugInjector::default(),
            last_opcode: 0,
            rng,
        };
        client.connect()?;
        client.log.session = client.connect_response.session;
        Ok(client)
    }

    /// Injects a bug into the received messages from now on.
    pub(super) fn inject_bug(&mut self, bug: Option<(EventBug, u32)>) {
        self.bug_injector = EventBugInjector::new(bug);
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Connects the session to any member that accepts it.
    pub(super) fn connect(&mut self) -> Result<(), SessionLost> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let member = self.rng.usize(..self.context.members.len());
            if let Ok((connection, response)) = self.dial(member) {
                if response.session == 0
                    || (self.connect_response.session != 0
                        && response.session != self.connect_response.session)
                {
                    self.log.violations.push("the session has expired".into());
                    return Err(SessionLost::Expired);
                }
                self.connection = Some(connection);
                self.connect_response = response;
                let (last_zxid, at) = (self.last_zxid, self.context.now());
                self.log.observations.push(Observation::Connected { member: member + 1, last_zxid, at });
                return Ok(());
            }
            if Instant::now() >= end {
                self.log.violations.push(format!("no member accepted the session within {TIMEOUT:?}"));
                return Err(SessionLost::Unreachable);
            }
            std::thread::sleep(Duration::from_millis(self.rng.u64(5..40)));
        }
    }

    fn dial(&mut self, member: usize) -> io::Result<(Connection, ConnectResponse)> {
        let request = ConnectRequest::resume(&self.connect_response, self.last_zxid);
        Connection::try_connect(self.context.members[member], &request, self.silence_limit())
    }

    /// Timeout after which a silent member counts as dead. It is shorter than in client libraries,
    /// so that the session visits more members.
    fn silence_limit(&mut self) -> Duration {
        Duration::from_millis(self.rng.u64(1_500..5_000))
    }

    /// Sends a request and waits for the reply.
    pub(super) fn call(&mut self, op: &Op) -> Result<Reply, Disconnected> {
        let end = Instant::now() + self.silence_limit();
        let sent = self.connection.as_mut().ok_or(Disconnected)?.send(op);
        let xid = sent.map_err(|_| self.disconnect())?;
        self.last_opcode = op.opcode;
        loop {
            if let Some(reply) = self.receive(end)? {
                if reply.xid != xid {
                    self.log
                        .violations
                        .push(format!("received a reply to request {}, expected {xid}", reply.xid));
                }
                return Ok(reply);
            }
            if Instant::now() >= end {
                return Err(self.disconnect());
            }
        }
    }

    /// Receives events for this time.
    pub(super) fn receive_events(&mut self, duration: Duration) -> Result<(), Disconnected> {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            if let Some(reply) = self.receive(end)? {
                self.log
                    .violations
                    .push(format!("received a reply to request {}, which was not sent", reply.xid));
            }
        }
        Ok(())
    }

    /// Closes the connection and drops messages that were not read.
    pub(super) fn disconnect(&mut self) -> Disconnected {
        self.bug_injector.disconnect();
        if self.connection.take().is_some() {
            let at = self.context.now();
            self.log.observations.push(Observation::Disconnected { at });
        }
        Disconnected
    }

    /// Receives the next message. Returns a reply, or `None` after an event or at `end`.
    fn receive(&mut self, end: Instant) -> Result<Option<Reply>, Disconnected> {
        let packet = loop {
            if let Some(packet) = self.bug_injector.pop() {
                break packet;
            }
            let remaining = end.saturating_duration_since(Instant::now());
            let connection = self.connection.as_mut().ok_or(Disconnected)?;
            match connection.receive_within(remaining.max(Duration::from_millis(1))) {
                Ok(packet) => self.bug_injector.push(packet),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return Ok(None),
                Err(_) => return Err(self.disconnect()),
            }
        };
        let at = self.context.now();
        match packet {
            Packet::Reply(reply) => {
                let is_ping = reply.xid == -2;
                if !is_ping || self.uses_ping_zxid {
                    self.last_zxid = self.last_zxid.max(reply.zxid);
                }
                self.log.observations.push(Observation::ReplyReceived {
                    zxid: reply.zxid,
                    op: self.last_opcode,
                    at,
                });
                Ok(Some(reply))
            }
            Packet::Event { zxid, kind, path } => {
                match (event_kind(kind), self.context.paths.find(&path)) {
                    (Some(kind), Some(path)) => {
                        self.log.observations.push(Observation::EventReceived { zxid, kind, path, at });
                        self.events.push((zxid, kind, path));
                    }
                    _ => {
                        let text = format!("unknown event of type {kind} for {path}, zxid {zxid:#x}");
                        self.log.observations.push(Observation::InvalidEvent(text.into()));
                    }
                }
                Ok(None)
            }
        }
    }
}

fn event_kind(kind: i32) -> Option<EventKind> {
    [EventKind::Created, EventKind::Deleted, EventKind::DataChanged, EventKind::ChildrenChanged]
        .into_iter()
        .find(|known| known.to_wire() == kind)
}
