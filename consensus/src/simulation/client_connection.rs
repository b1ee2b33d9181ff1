//! Opens or resumes the session of a simulated client on a member, and sends its writes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use machine::{ConnectionId, Outcome};
use proto::{Attachment, Id, MemberId, OpCode, Seq, SessionId, Text, Zxid};
use tokio::time::timeout;

use super::apply_recorder::{OutcomeReceiver, Recipient};
use super::cluster::{RunningMember, SimCluster};
use crate::Proposal;

/// How long a client waits for an answer before it tries another member.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
const PASSWORD: [u8; 16] = [7; 16];

/// The state of a client that outlives its connections.
pub(super) struct SessionClient {
    /// Identifies the client in the recorded events.
    pub(super) number: u64,
    /// The session timeout in milliseconds.
    pub(super) timeout_ms: u64,
    pub(super) session: Option<SessionId>,
    /// When the client sent its last successful connect request, in simulated milliseconds.
    connected_at: u64,
    /// The newest zxid that the client has received.
    pub(super) last_zxid: Zxid,
    /// How long the client waits for a connect response.
    connect_timeout: Duration,
}

/// An open connection with an attached session.
pub(super) struct ClientConnection {
    pub(super) running: RunningMember,
    pub(super) session: SessionId,
    pub(super) attachment: Attachment,
    /// The outcomes of the session's commands, as the member applies them.
    pub(super) outcomes: OutcomeReceiver,
    /// The sequence number of the last write on this connection.
    pub(super) seq: Seq,
    /// The number of watch updates sent on this connection.
    pub(super) watch_updates: u64,
}

impl SessionClient {
    pub(super) const fn new(number: u64, timeout_ms: u64) -> Self {
        Self {
            number,
            timeout_ms,
            session: None,
            connected_at: 0,
            last_zxid: Zxid::ZERO,
            connect_timeout: REPLY_TIMEOUT,
        }
    }

    /// Sets how long the client waits for a connect response.
    pub(super) const fn with_reply_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Opens a session, or attaches the existing one. Returns `None` if the member does not
    /// answer or the session has ended. An error is a violated guarantee.
    pub(super) async fn connect(
        &mut self,
        cluster: &SimCluster,
        running: RunningMember,
    ) -> Result<Option<ClientConnection>, String> {
        let connection = cluster.connections.fetch_add(1, Ordering::Relaxed);
        let member = running.process.member;
        let connection_id =
            ConnectionId { member: MemberId::new(member), boot: running.boot, number: connection };
        let mut outcomes = running.recorder.subscribe(Recipient::Connection(connection));

        let timeout_ms = u32::try_from(self.timeout_ms).unwrap_or(1_000);
        let address = Text::from("10.0.0.1");
        let asked_at = cluster.checker.now();
        running.consensus.propose(match self.session {
            None => Proposal::Open { connection: connection_id, password: PASSWORD, timeout_ms, address },
            Some(session) => Proposal::Attach {
                connection: connection_id,
                session,
                password: Bytes::from_static(&PASSWORD),
                timeout_ms,
                seen: self.last_zxid,
                address,
            },
        });

        let Ok(Some((zxid, outcome))) = timeout(self.connect_timeout, outcomes.recv()).await else {
            running.consensus.withdraw(connection_id);
            return Ok(None);
        };

        if zxid < self.last_zxid {
            return Err(format!("connected at zxid {zxid} after it had seen {}", self.last_zxid));
        }
        let (session, attachment) = match outcome {
            Outcome::Opened { session, .. } => (session, Attachment::new(1)),
            Outcome::Attached { session, attachment, .. } => (session, attachment),
            _ => {
                self.session_expired(cluster.checker.now())?;
                cluster.checker.record("sessions ended", &[self.number]);
                return Ok(None);
            }
        };

        cluster.checker.record("sessions attached", &[self.number, member, attachment.get()]);
        self.session = Some(session);
        self.connected_at = asked_at;
        self.last_zxid = zxid;
        let outcomes = running.recorder.subscribe(Recipient::Session(session));
        Ok(Some(ClientConnection {
            running,
            session,
            attachment,
            outcomes,
            seq: Seq::new(0),
            watch_updates: 0,
        }))
    }

    /// Records that the session has expired. Returns an error if it expired before its timeout.
    pub(super) fn session_expired(&mut self, now: u64) -> Result<(), String> {
        self.session = None;

        let lived = now - self.connected_at;
        // Both times are rounded to milliseconds.
        if lived + 1 < self.timeout_ms {
            return Err(format!(
                "lost its session after {lived} ms, before its timeout of {} ms",
                self.timeout_ms
            ));
        }
        Ok(())
    }
}

impl ClientConnection {
    /// Proposes a write with these identities.
    pub(super) fn write(&mut self, identities: Vec<Id>, op: OpCode, body: Vec<u8>) {
        self.seq = self.seq.next();
        self.running.consensus.propose(Proposal::Write {
            session: self.session,
            attachment: self.attachment,
            seq: self.seq,
            identities,
            op,
            body: body.into(),
        });
    }
}
