//! A client session that records everything it sends and receives, across reconnects.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use harness::connection::Reply;
use harness::session::{MemberChoice, SessionLost, SessionOptions};
use harness::write_tracker::{ChangeKind, WriteTracker};
use harness::{Op, Packet, Session};

use super::history::{Millis, Observation, ReconnectBehavior};
use super::injected_bugs::{EventBug, EventBugInjector};
use super::paths::{PathId, Paths};
use super::recorder::SessionRecorder;

/// The longest session timeout that members accept. No injected fault lasts as long.
const TIMEOUT_MS: i32 = 60_000;

/// The connection is closed, by either side.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disconnected;

/// State shared by all sessions of a round, the run of clients that records one history.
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

/// A session with the log of its observations.
#[derive(Debug)]
pub(super) struct RecordingClient {
    pub(super) context: RoundContext,
    pub(super) rng: Rng,
    pub(super) recorder: SessionRecorder,
    pub(super) session: Session,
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
        let options = SessionOptions {
            member_choice: MemberChoice::Random,
            // Shorter than in client libraries, so that the session visits more members.
            silence_limit: Some(Duration::from_millis(1_500)..=Duration::from_secs(5)),
            ignores_ping_zxid: rng.bool(),
            seed: rng.u64(..),
        };

        let mut client = Self {
            context: context.clone(),
            recorder: SessionRecorder::new(behavior),
            session: Session::new(&context.members, TIMEOUT_MS, options),
            bug_injector: EventBugInjector::default(),
            last_opcode: 0,
            rng,
        };

        client.connect()?;
        client.recorder.log.session = client.session.id();
        Ok(client)
    }

    /// Injects a bug into the received messages from now on.
    pub(super) fn inject_bug(&mut self, bug: Option<(EventBug, u32)>) {
        self.bug_injector = EventBugInjector::new(bug);
    }

    /// Connects the session to any member that accepts it.
    pub(super) fn connect(&mut self) -> Result<(), SessionLost> {
        self.session
            .connect()
            .inspect_err(|lost| self.recorder.report(format!("the session was lost: {lost:?}")))?;

        self.recorder.observe(Observation::Connected {
            member: self.session.member() + 1,
            last_zxid: self.session.last_zxid(),
            at: self.context.now(),
        });
        Ok(())
    }

    /// Sends a request and waits for the reply.
    pub(super) fn call(&mut self, op: &Op) -> Result<Reply, Disconnected> {
        let end = Instant::now() + self.session.silence_limit();
        let xid = self.session.send(op).map_err(|_| self.disconnect())?;
        self.last_opcode = op.opcode;

        loop {
            if let Some(reply) = self.receive(end)? {
                if reply.xid != xid {
                    self.recorder
                        .report(format!("received a reply to request {}, expected {xid}", reply.xid));
                }
                return Ok(reply);
            }
            if Instant::now() >= end {
                return Err(self.disconnect());
            }
        }
    }

    /// Makes these changes in one transaction.
    pub(super) fn write(
        &mut self,
        tracker: &mut WriteTracker,
        changes: &[(PathId, ChangeKind)],
    ) -> Result<(), Disconnected> {
        let named = changes.iter().map(|(path, kind)| (self.context.paths.name(*path).to_owned(), *kind));
        tracker.write(named.collect(), |op| self.call(op))?;

        self.recorder.observe(Observation::WriteAcknowledged);
        self.recorder.watches.values_mut().for_each(|active| active.is_replicated = true);
        Ok(())
    }

    /// Receives events for the given duration.
    pub(super) fn receive_events(&mut self, duration: Duration) -> Result<(), Disconnected> {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            if let Some(reply) = self.receive(end)? {
                self.recorder
                    .report(format!("received a reply to request {}, which was not sent", reply.xid));
            }
        }
        Ok(())
    }

    /// Closes the connection and drops messages that were not read.
    pub(super) fn disconnect(&mut self) -> Disconnected {
        self.bug_injector.disconnect();
        if self.session.is_connected() {
            self.session.disconnect();
            let at = self.context.now();
            self.recorder.observe(Observation::Disconnected { at });
        }
        Disconnected
    }

    /// Receives the next message. Returns a reply, or `None` after an event or at `end`.
    fn receive(&mut self, end: Instant) -> Result<Option<Reply>, Disconnected> {
        let packet = loop {
            if let Some(packet) = self.bug_injector.pop() {
                break packet;
            }
            match self.session.receive_until(end).map_err(|_| self.disconnect())? {
                Some(packet) => self.bug_injector.push(packet),
                None => return Ok(None),
            }
        };

        let at = self.context.now();
        match packet {
            Packet::Reply(reply) => {
                self.recorder.observe(Observation::ReplyReceived {
                    zxid: reply.zxid,
                    op: self.last_opcode,
                    at,
                });
                Ok(Some(reply))
            }
            Packet::Event { zxid, kind, path } => {
                self.recorder.record_event(&self.context.paths, (zxid, kind, &path), at);
                Ok(None)
            }
        }
    }
}
