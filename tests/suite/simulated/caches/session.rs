//! Keeps one simulated session connected, and collects its events, as a client library does.

use std::sync::Arc;
use std::time::Duration;

use consensus::simulation::SimRng;
use harness::connection::{ConnectRequest, Reply};
use harness::watches::{ReconnectBehavior, Watch};
use harness::{Op, Packet};
use tokio::time::{Instant, sleep};

use super::Testbed;
use crate::members::ClientConnection;

/// So long that no fault of a simulation expires a session.
const TIMEOUT_MS: i32 = 120_000;

/// So small that a pause of the client leaves events in the member's queues.
const STREAM_BYTES: usize = 256;

/// The most that the stream and the client hold together: the stream, one read of it, and the
/// beginning of a frame.
pub(super) const BUFFER_BYTES: u64 = 2 * STREAM_BYTES as u64 + 64;

/// How long the client waits for a packet before it tries another member.
const READ_TIMEOUT: Duration = Duration::from_millis(800);

/// Why a request has no reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Interruption {
    Disconnected,
    Expired,
}

/// An event as the client has received it.
pub(super) struct ReceivedEvent {
    /// The zxid in its header, which is -1 beyond the history.
    pub(super) zxid: i64,
    /// The newest zxid of the ensemble when the event arrived.
    pub(super) arrived_at: i64,
    pub(super) kind: i32,
    pub(super) path: String,
}

pub(super) struct Session {
    testbed: Arc<Testbed>,
    pub(super) rng: SimRng,
    connection: Option<ClientConnection>,
    /// The next connect request. Like the Java client, it takes no zxid from events or pings.
    pub(super) request: ConnectRequest,
    /// The watches whose `addWatch` has succeeded.
    pub(super) watches: Vec<(Watch, &'static str)>,
    reconnect_behavior: ReconnectBehavior,
    /// The events that the caller has not taken.
    pub(super) events: Vec<ReceivedEvent>,
    /// Whether it sends only pings once it has its watches, so that the zxid it names stays old.
    pub(super) only_listens: bool,
}

impl Session {
    pub(super) fn new(testbed: Arc<Testbed>) -> Self {
        let rng = testbed.sim.rng();
        let reconnect_behavior = rng.choose(&[ReconnectBehavior::SetWatches2, ReconnectBehavior::Nothing]);
        let (connection, watches, events) = Default::default();
        let request = ConnectRequest::new(TIMEOUT_MS);
        let only_listens = rng.chance(500);
        Self { testbed, rng, request, connection, watches, reconnect_behavior, events, only_listens }
    }

    /// Connects to a random member, unless there is a connection.
    pub(super) async fn connect(&mut self) -> Result<(), Interruption> {
        if self.connection.is_some() {
            return Ok(());
        }
        sleep(self.rng.millis(5..60)).await;

        let member = self.rng.in_range(1..self.testbed.sim.size() + 1);
        let stream =
            self.testbed.members.dial_with_buffer(member, STREAM_BYTES).ok_or(Interruption::Disconnected)?;
        let connected = ClientConnection::connect(stream, &self.request, READ_TIMEOUT).await;
        let (connection, response) = connected.map_err(|_| Interruption::Disconnected)?;
        self.request.accept(&response).or(Err(Interruption::Expired))?;
        self.connection = Some(connection);

        let first_request = if self.only_listens {
            Some(Op::ping())
        } else {
            self.reconnect_behavior.request(self.request.last_zxid, self.watches.iter().copied())
        };
        if let Some(request) = first_request {
            self.call(&request).await?;
        }
        Ok(())
    }

    pub(super) fn disconnect(&mut self) -> Interruption {
        self.connection = None;
        Interruption::Disconnected
    }

    /// Sends a request, and receives events until its reply arrives.
    pub(super) async fn call(&mut self, op: &Op) -> Result<Reply, Interruption> {
        let connection = self.connection.as_mut().ok_or(Interruption::Disconnected)?;
        if connection.send(op, Instant::now() + READ_TIMEOUT).await.is_err() {
            return Err(self.disconnect());
        }

        let Some(reply) = self.receive(READ_TIMEOUT).await? else { return Err(self.disconnect()) };
        if op.opcode != Op::ping().opcode {
            self.request.last_zxid = self.request.last_zxid.max(reply.zxid);
        }
        Ok(reply)
    }

    /// Receives events for this long, or until a reply arrives.
    pub(super) async fn receive(&mut self, time: Duration) -> Result<Option<Reply>, Interruption> {
        let until = Instant::now() + time;
        loop {
            match self.connection.as_mut().ok_or(Interruption::Disconnected)?.receive(until).await {
                Err(_) => return Err(self.disconnect()),
                Ok(None) => return Ok(None),
                Ok(Some(Packet::Reply(reply))) => return Ok(Some(reply)),
                Ok(Some(Packet::Event { zxid, kind, path })) => {
                    self.events.push(ReceivedEvent {
                        zxid,
                        arrived_at: self.testbed.applied.last_zxid(),
                        kind,
                        path,
                    });
                }
            }
        }
    }
}
