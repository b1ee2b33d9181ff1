//! Simulates live clients, with the timing of the Java library, and clients that die.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use consensus::simulation::SimContext;
use harness::connection::ConnectRequest;
use harness::connection::ConnectionLost;
use harness::{ConnectResponse, Op};
use tokio::time::{Instant, sleep};

use crate::members::ClientConnection;
use crate::workload::SessionWorkload;

/// The number of writes in a backlog. Each waits for the login before it, and so needs its own
/// fsync. The member reaches the last write, and the pings behind it, only after more than a
/// session timeout.
const BACKLOG_WRITES: usize = 720;

/// Creates the clients of one simulation.
#[derive(Clone)]
pub(super) struct Clients {
    pub(super) sim: SimContext,
    pub(super) workload: Arc<SessionWorkload>,
}

/// A client that has gone silent, and whose session must expire.
pub(super) struct DeadClient {
    pub(super) session: i64,
    pub(super) timeout: Duration,
    pub(super) member: u64,
    /// When it sent its last request.
    pub(super) heard_at: Instant,
    /// False once its member has restarted.
    pub(super) member_runs: bool,
    /// How long the ensemble has served since then.
    pub(super) served: Duration,
    /// Kept open for a client whose host has lost power, because such a host closes no connection.
    _connection: Option<ClientConnection>,
}

impl Clients {
    /// Opens a session, pings once, and falls silent. With `closes`, it also closes its connection.
    pub(super) async fn die(&self, member: u64, timeout: Duration, closes: bool) -> DeadClient {
        let (mut connection, response) = self.connect(member, &new_session(timeout), timeout).await.unwrap();
        sleep(Duration::from_millis(500)).await;
        let heard_at = Instant::now();
        connection.send(&Op::ping(), heard_at + timeout).await.unwrap();
        connection.receive(heard_at + timeout).await.unwrap();

        let session = response.session;
        let _connection = (!closes).then_some(connection);
        DeadClient {
            session,
            timeout,
            member,
            heard_at,
            member_runs: true,
            served: Duration::ZERO,
            _connection,
        }
    }

    /// Keeps a session alive, first on `member` and then on each member in rotation. With
    /// `must_stay`, any disconnect is a violation. Returns only after a violation.
    pub(super) async fn live(self, member: u64, timeout: Duration, must_stay: bool, has_backlog: bool) {
        let mut request = new_session(timeout);
        let connect_timeout =
            (timeout / u32::try_from(self.sim.size()).unwrap()).max(Duration::from_millis(800));
        for member in (member - 1..).map(|attempt| attempt % self.sim.size() + 1) {
            let Ok((connection, response)) = self.connect(member, &request, connect_timeout).await else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            if response.session == 0 {
                return self.sim.report_violation(&format!(
                    "too early: a living client has lost its session of {timeout:?}"
                ));
            }

            self.sim
                .record("sessions attached", &[member, response.session.cast_unsigned(), timeout.as_secs()]);
            request = ConnectRequest::resume(&response, 0);

            let Err(ConnectionLost) = self.ping(connection, response.session, timeout, has_backlog).await;
            self.sim.record("connections lost", &[member, response.session.cast_unsigned()]);
            if must_stay {
                return self.sim.report_violation(&format!(
                    "member {member} has needlessly disconnected a session of {timeout:?}"
                ));
            }
        }
    }

    async fn connect(
        &self,
        member: u64,
        request: &ConnectRequest,
        connect_timeout: Duration,
    ) -> Result<(ClientConnection, ConnectResponse), ConnectionLost> {
        // The buffer holds a whole backlog.
        let stream = self.workload.members.dial_with_buffer(member, 1 << 20).ok_or(ConnectionLost)?;
        ClientConnection::connect(stream, request, connect_timeout).await
    }

    /// Pings after each third of the timeout, and gives up after two thirds without a reply.
    async fn ping(
        &self,
        mut connection: ClientConnection,
        session: i64,
        timeout: Duration,
        has_backlog: bool,
    ) -> Result<Infallible, ConnectionLost> {
        let mut sent_at = Instant::now();
        let mut received_at = Instant::now();
        for _ in 0..if has_backlog { BACKLOG_WRITES } else { 0 } {
            connection.send(&Op::set_data("/", b"", -1), sent_at + timeout).await?;
            connection.send(&Op::auth("ip", b""), sent_at + timeout).await?;
        }

        loop {
            let give_up_at = received_at + timeout * 2 / 3;
            if connection.receive(give_up_at.min(sent_at + timeout / 3)).await?.is_some() {
                received_at = Instant::now();
            } else if Instant::now() >= give_up_at {
                return Err(ConnectionLost);
            }

            if self.workload.applied.session_end(session).is_some() {
                self.sim
                    .report_violation(&format!("too early: a connected session of {timeout:?} has ended"));
            }
            if sent_at.elapsed() >= timeout / 3 {
                sent_at = Instant::now();
                connection.send(&Op::ping(), sent_at + timeout).await?;
            }
        }
    }
}

fn new_session(timeout: Duration) -> ConnectRequest {
    ConnectRequest::new(timeout.as_millis().try_into().unwrap())
}
