//! A client session that records its requests and replies, across reconnects.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use harness::Packet;
use harness::session::{MemberChoice, SessionLost, SessionOptions};

use super::encoding;
use super::history::{Micros, Operation, Reply, Request, Session, SessionEnd};

/// State shared by all sessions of a round, the run of clients that records one history.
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
        self.time_of(Instant::now())
    }

    fn time_of(&self, instant: Instant) -> Micros {
        Micros::try_from((instant - self.began).as_micros()).unwrap_or(Micros::MAX)
    }
}

/// A session that pipelines requests and moves to another member after a disconnect.
#[derive(Debug)]
pub struct RecordingClient {
    context: RoundContext,
    session: harness::Session,
    log: Session,
    /// Number of replies on this connection.
    replies: u32,
    /// Whether the writes have ended, so that each read must show all of them.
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

    /// Like [`Self::open`]. If `pinned_member` has the index of a member, the client connects only
    /// to that member.
    pub(super) fn open_at(
        context: &RoundContext,
        pinned_member: Option<usize>,
        timeout_ms: i32,
        mut rng: Rng,
    ) -> Result<Self, SessionLost> {
        // Short enough to reconnect before the session expires.
        let third = Duration::from_millis(timeout_ms.clamp(900, 9_000).unsigned_abs().into()) / 3;
        let options = SessionOptions {
            member_choice: pinned_member.map_or(MemberChoice::Random, MemberChoice::Only),
            silence_limit: Some(third / 2..=third),
            ignores_ping_zxid: false,
            seed: rng.u64(..),
        };

        let mut client = Self {
            context: context.clone(),
            session: harness::Session::new(&context.members, timeout_ms, options),
            log: Session::default(),
            replies: 0,
            is_final_read: false,
        };

        client.connect()?;
        client.log.id = client.session.id();
        client.log.timeout = Micros::try_from(client.session.timeout().as_micros()).unwrap_or(Micros::MAX);
        Ok(client)
    }

    /// Id of the member of the last connection.
    pub(super) fn member_id(&self) -> usize {
        self.session.member() + 1
    }

    /// Dials another member now. The session moves there after the next disconnect.
    pub(super) fn dial_ahead(&mut self) {
        self.session.dial_ahead();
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
        if !self.session.is_connected() {
            self.connect()?;
        }

        let first = self.log.ops.len();
        let mut sent: HashMap<i32, usize> = HashMap::new();
        for request in requests {
            let invoked = self.context.now();
            let result = self.session.send(&encoding::encode(&request));
            let connection = u32::try_from(self.log.connections.len()).unwrap_or(u32::MAX);
            let is_final_read = self.is_final_read;
            let member = self.member_id();
            self.log.ops.push(Operation { connection, member, invoked, request, reply: None, is_final_read });
            // A request that failed stays in the record, because a part of it may have been sent.
            let Ok(xid) = result else {
                self.disconnect();
                break;
            };
            sent.insert(xid, self.log.ops.len() - 1);
        }

        let end = Instant::now() + self.session.silence_limit();
        while !sent.is_empty() && self.session.is_connected() {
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
        self.session.disconnect();
    }

    /// Receives one packet and records it if it is a reply. `sent` maps the xids of the unanswered
    /// requests to their indexes in the record.
    fn receive(&mut self, end: Instant, sent: &mut HashMap<i32, usize>) -> io::Result<()> {
        let packet = self.session.receive_until(end)?.ok_or(ErrorKind::TimedOut)?;
        let Packet::Reply(reply) = packet else { return Ok(()) };

        let at = self.context.now();
        self.replies += 1;
        let Some(index) = sent.remove(&reply.xid) else {
            self.log.unexpected_messages.push(format!("unexpected reply at {at} µs: {reply:?}"));
            return Ok(());
        };

        let op = &mut self.log.ops[index];
        match encoding::decode(&op.request, &reply) {
            Ok(result) => op.reply = Some(Reply { at, place: self.replies, zxid: reply.zxid, result }),
            Err(_) => self
                .log
                .unexpected_messages
                .push(format!("{:?} received an invalid reply: {reply:?}", op.request)),
        }
        Ok(())
    }

    fn connect(&mut self) -> Result<(), SessionLost> {
        let began = self.session.connect().inspect_err(|lost| match lost {
            SessionLost::Expired => self.log.end = SessionEnd::Expired(self.context.now()),
            SessionLost::OtherSession(id) => {
                self.log.unexpected_messages.push(format!("the connect response names session {id:#x}"));
            }
            SessionLost::Unreachable => {}
        })?;

        self.log.connections.push((self.context.time_of(began), self.context.now()));
        self.replies = 0;
        Ok(())
    }
}
