//! Opens or attaches the session that a connect request names.
//!
//! To *attach* a session is to move it to this connection. The steps are:
//!
//! 1. In read-only mode, open a session that exists on this member only, and stop here.
//! 2. Check that this member has applied every transaction that the client has seen.
//! 3. Propose an `Open` if the request names no session, and an `Attach` otherwise.
//! 4. Wait until apply leaves the outcome in the *mailbox*, the connection's queue of replies.
//!
//! See `docs/internals/sessions.md`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use consensus::{Proposal, Unavailable};
use machine::{ConnectionId, PASSWORD_BYTES};
use node_config::{RolloutStage, SessionConfig};
use proto::jute::connect;
use proto::password::zookeeper_password;
use proto::request::ConnectRequest;
use proto::{SessionId, Text, Zxid, lease};
use runtime::random::secret;
use subtle::ConstantTimeEq;

use crate::context::ServerContext;
use crate::serving::Serving;
use crate::session::ReadOnlyConnect;
use crate::session::mailbox::{CloseReason, ConnectResponse, Delivery, Mailbox};

/// Why a connect request gets no session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ConnectError {
    /// This member lacked transactions that the client has seen. The client tries again.
    #[error("client has seen newer transactions than this member had")]
    ClientAhead,
    /// The client comes from an ensemble that was replaced or restored. It would retry forever, so
    /// it receives the response for an expired session.
    #[error("client has seen zxid {0}, which this ensemble never had: its session counts as expired")]
    ForeignZxid(Zxid),
    /// Such a client asks for a new session, and has kept its zxid. ClickHouse does so forever.
    #[error(
        "client has seen zxid {0}, which this ensemble never had, and keeps it: if this is its ensemble, restart that client"
    )]
    ForeignZxidWithoutSession(Zxid),
    /// No leader answered.
    #[error(transparent)]
    NoLeader(#[from] Unavailable),
    /// The member is in read-only mode, and the client does not accept a read-only session.
    #[error("member is in read-only mode, and the client needs writes")]
    NeedsWrites,
    /// The member is in read-only mode, and the client names a replicated session.
    #[error("cannot resume a replicated session without a leader")]
    NeedsLeader,
    /// The connection was closed meanwhile.
    #[error("{0}")]
    Closed(CloseReason),
}

/// Opens or attaches the session through the log. Returns `None` if the session does not exist
/// or the password is wrong.
///
/// # Errors
/// If the client must try another member, or belongs to another ensemble.
pub(super) async fn open_or_attach(
    context: &ServerContext,
    connection: ConnectionId,
    request: &ConnectRequest,
    address: Text,
    mailbox: &Arc<Mailbox>,
    taken: &mut VecDeque<Delivery>,
) -> Result<Option<ConnectResponse>, ConnectError> {
    let timeout_ms = negotiate_timeout(request.timeout_ms, &context.config.session);
    if *context.serving.borrow() == Serving::ReadOnly {
        return open_read_only(context, connection, request, timeout_ms);
    }

    // The attach may wait long for the log, or be lost with its leader. Its client is alive anyway.
    if knows_password(context, request) {
        context.consensus.touch(request.session);
    }

    // This check must precede the attach, which would take the session away from its present
    // connection, even if the client comes from another ensemble.
    let mut handshake = Handshake { context, connection, request, timeout_ms, address, mailbox, taken };
    handshake.check_zxid().await?;

    // The member that held a read-only session has forgotten it.
    if is_read_only_session(context, request.session) {
        return Ok(None);
    }
    if request.session == SessionId::NONE { handshake.open().await } else { handshake.attach().await }
}

/// A connect request on its way through the log.
struct Handshake<'a> {
    context: &'a ServerContext,
    connection: ConnectionId,
    request: &'a ConnectRequest,
    /// The negotiated session timeout.
    timeout_ms: u32,
    address: Text,
    mailbox: &'a Mailbox,
    /// Keeps the deliveries that follow the outcome, for the connection.
    taken: &'a mut VecDeque<Delivery>,
}

impl Handshake<'_> {
    /// Ensures that the client never sees an older state than before.
    async fn check_zxid(&mut self) -> Result<(), ConnectError> {
        let Self { context, request, .. } = *self;
        if !is_client_ahead(context, request) {
            return Ok(());
        }

        // This member may only lag, so it first catches up with the leader.
        tokio::select! {
            biased;
            confirmed = context.consensus.wait_for_read_index() => confirmed?,
            () = context.shutdown.cancelled() => return Err(ConnectError::Closed(CloseReason::Shutdown)),
        }
        if !is_client_ahead(context, request) {
            return Ok(());
        }

        // "Expired" is final for the client, so it rests on the log and not on a read index. This
        // attach has no effect, and it follows every transaction that the client can have seen in
        // this ensemble.
        let barrier = Proposal::Attach {
            connection: self.connection,
            session: SessionId::NONE,
            password: Bytes::new(),
            timeout_ms: self.timeout_ms,
            seen: Zxid::ZERO,
            address: self.address.clone(),
        };
        propose(context, barrier, self.mailbox, self.taken).await?;

        // The connection ends even if the member has caught up now: a second copy of the barrier
        // may still be applied, and would be mistaken for the outcome of the real attach.
        let has_caught_up = !is_client_ahead(context, request);
        if has_caught_up {
            return Err(ConnectError::ClientAhead);
        }

        // The client's zxid is beyond the barrier, so it comes from a diverged log.
        if request.session == SessionId::NONE {
            Err(ConnectError::ForeignZxidWithoutSession(request.last_zxid))
        } else {
            Err(ConnectError::ForeignZxid(request.last_zxid))
        }
    }

    /// Opens a new session.
    async fn open(self) -> Result<Option<ConnectResponse>, ConnectError> {
        let Self { context, connection, timeout_ms, address, mailbox, taken, .. } = self;

        let open = Proposal::Open { connection, password: secret(), timeout_ms, address };
        propose(context, open, mailbox, taken).await
    }

    /// Moves the session that the client names to this connection.
    async fn attach(self) -> Result<Option<ConnectResponse>, ConnectError> {
        // A password of the wrong length is rejected without a log entry.
        if self.request.password.len() != PASSWORD_BYTES {
            return Ok(None);
        }
        if has_zookeeper_password(self.context, self.request) {
            return self.attach_with_zookeeper_password().await;
        }

        let password = self.request.password.clone();
        self.propose_attach(password).await
    }

    /// Attaches a client that has ZooKeeper's password, by proposing the stored password instead.
    ///
    /// The log accepts only the stored password. It cannot store ZooKeeper's, which is derived from
    /// the session id, because a session has no id yet when its password is proposed.
    async fn attach_with_zookeeper_password(self) -> Result<Option<ConnectResponse>, ConnectError> {
        let Self { context, request, .. } = self;
        let is_session_known = || stored_password(context, request.session).is_some();

        // This member may only lag, so it first catches up with the leader.
        if !is_session_known() {
            context.consensus.wait_for_read_index().await?;
        }
        if let Some(password) = stored_password(context, request.session) {
            return self.propose_attach(Bytes::from_owner(password)).await;
        }

        // The session is still unknown, so the log decides whether it exists.
        let response = self.propose_attach(request.password.clone()).await?;
        if response.is_none() && is_session_known() {
            // The member has learnt of the session too late to replace the password. The session
            // lives, so the client must try again instead of being told that it has expired.
            return Err(ConnectError::ClientAhead);
        }
        Ok(response)
    }

    /// Proposes the attach with this password. Returns `None` if it is rejected.
    async fn propose_attach(self, password: Bytes) -> Result<Option<ConnectResponse>, ConnectError> {
        let Self { context, connection, request, timeout_ms, address, mailbox, taken } = self;
        let attach = Proposal::Attach {
            connection,
            session: request.session,
            password,
            timeout_ms,
            seen: request.last_zxid,
            address,
        };
        propose(context, attach, mailbox, taken).await
    }
}

/// Whether the client has seen a transaction that this member has not applied.
fn is_client_ahead(context: &ServerContext, request: &ConnectRequest) -> bool {
    context.consensus.read(|machine| request.last_zxid > machine.last_zxid())
}

/// Returns when this member has not served for a third of the requested timeout. The client has no
/// lease yet, and needs the rest of its time for another member.
pub(super) async fn service_lost(context: &ServerContext, request: &ConnectRequest) {
    let timeout_ms = negotiate_timeout(request.timeout_ms, &context.config.session);
    let wait_max = lease::ANSWERS.of(Duration::from_millis(timeout_ms.into()));

    while context.serves_within(wait_max).await {
        // The member serves, so wait for the next interruption.
        let is_shutting_down = context.serving.clone().wait_for(|now| *now == Serving::No).await.is_err();
        if is_shutting_down {
            // A member that shuts down waits for the outcome.
            return std::future::pending().await;
        }
    }
}

/// Proposes an open or attach, and waits until it is applied here. Returns `None` if it is
/// rejected.
async fn propose(
    context: &ServerContext,
    proposal: Proposal,
    mailbox: &Mailbox,
    taken: &mut VecDeque<Delivery>,
) -> Result<Option<ConnectResponse>, ConnectError> {
    // After the proposal, a member that shuts down waits for the outcome as for any other write.
    if context.shutdown.is_cancelled() {
        return Err(ConnectError::Closed(CloseReason::Shutdown));
    }
    context.consensus.propose(proposal);

    loop {
        let reason = mailbox.take(taken);
        match (taken.pop_front(), reason) {
            (Some(Delivery::Connected(response)), _) => {
                return Ok(Some(with_client_password(context, response)));
            }
            (Some(Delivery::ConnectRejected), _) => return Ok(None),
            // A connection without a session receives no other deliveries.
            (Some(_), _) => {}
            (None, Some(reason)) => return Err(ConnectError::Closed(reason)),
            (None, None) => mailbox.wait().await,
        }
    }
}

/// Whether the id belongs to a session of read-only mode. Sessions that were imported from a
/// ZooKeeper with the server id 0 have ids of the same form, but are in the replicated state.
fn is_read_only_session(context: &ServerContext, session: SessionId) -> bool {
    session.is_read_only() && context.consensus.read(|machine| machine.session(session).is_none())
}

/// Whether this member has the session, and the client has a password for it.
pub(super) fn knows_password(context: &ServerContext, request: &ConnectRequest) -> bool {
    let Some(password) = stored_password(context, request.session) else { return false };
    bool::from(password.ct_eq(&request.password)) || has_zookeeper_password(context, request)
}

/// Replaces the stored password by ZooKeeper's, if clients are to receive that one.
pub(super) fn with_client_password(
    context: &ServerContext,
    mut response: ConnectResponse,
) -> ConnectResponse {
    if context.config.zookeeper_passwords == RolloutStage::Send {
        response.password = zookeeper_password(response.session);
    }
    response
}

/// Whether the client has the password that ZooKeeper derives from the session id, and may use it.
fn has_zookeeper_password(context: &ServerContext, request: &ConnectRequest) -> bool {
    context.config.zookeeper_passwords != RolloutStage::Off
        && *request.password == zookeeper_password(request.session)
}

/// The password of a session; `None` if this member does not know the session.
fn stored_password(context: &ServerContext, session: SessionId) -> Option<[u8; PASSWORD_BYTES]> {
    context.consensus.read(|machine| Some(machine.session(session)?.password))
}

/// Opens a read-only session if the client accepts one.
fn open_read_only(
    context: &ServerContext,
    connection: ConnectionId,
    request: &ConnectRequest,
    timeout_ms: u32,
) -> Result<Option<ConnectResponse>, ConnectError> {
    if is_client_ahead(context, request) {
        return Err(ConnectError::ClientAhead);
    }
    if request.read_only != Some(true) {
        return Err(ConnectError::NeedsWrites);
    }
    // This member may not have applied the session's creation yet, and only a leader knows whether
    // the session has ended.
    if request.session != SessionId::NONE && !is_read_only_session(context, request.session) {
        return Err(ConnectError::NeedsLeader);
    }

    match context.registry.open_read_only(connection, request.session, &request.password, timeout_ms) {
        ReadOnlyConnect::Opened(response) => Ok(Some(response)),
        ReadOnlyConnect::Rejected => Ok(None),
        ReadOnlyConnect::PeriodEnded => Err(ConnectError::Closed(CloseReason::LeavingReadOnlyMode)),
    }
}

/// Encodes the connect response.
pub(super) fn write_response(
    out: &mut BytesMut,
    request: &ConnectRequest,
    response: Option<&ConnectResponse>,
) {
    // Old clients send no read-only flag, and expect none.
    let read_only = request.read_only.map(|_| response.is_some_and(|response| response.read_only));
    match response {
        Some(ConnectResponse { session, password, timeout_ms, .. }) => {
            let timeout_ms = i32::try_from(*timeout_ms).unwrap_or(i32::MAX);
            connect::write_connect_response(out, *session, password, timeout_ms, read_only);
        }
        None => connect::write_connect_rejection(out, read_only),
    }
}

/// Returns the negotiated timeout in milliseconds: the requested one within the configured limits.
/// Zero and negative values become the minimum.
pub(super) fn negotiate_timeout(requested_ms: i32, config: &SessionConfig) -> u32 {
    let millis = |bound: Duration| u32::try_from(bound.as_millis()).unwrap_or(u32::MAX);
    let min = millis(config.timeout_min);
    let max = millis(config.timeout_max);
    u32::try_from(requested_ms).unwrap_or(0).min(max).max(min)
}

#[cfg(test)]
mod tests {
    use proto::Attachment;

    use super::*;

    #[test]
    fn timeouts_are_clamped() {
        let config = SessionConfig {
            tick: Duration::from_secs(2),
            timeout_min: Duration::from_secs(4),
            timeout_max: Duration::from_secs(40),
        };
        let rows = [
            (0, 4_000),
            (-1, 4_000),
            (i32::MIN, 4_000),
            (3_999, 4_000),
            (10_000, 10_000),
            (i32::MAX, 40_000),
        ];
        for (requested, negotiated) in rows {
            assert_eq!(negotiate_timeout(requested, &config), negotiated, "{requested}");
        }
    }

    #[test]
    fn response_has_a_read_only_flag_only_if_the_request_has_one() {
        let response = ConnectResponse {
            session: SessionId::from_wire(0x1_0000),
            attachment: Attachment::new(1),
            password: [7; 16],
            timeout_ms: 4_000,
            read_only: false,
        };
        for (read_only, response, bytes) in [
            (None, Some(&response), 36),
            (Some(true), Some(&response), 37),
            (None, None, 36),
            (Some(false), None, 37),
        ] {
            let request = ConnectRequest {
                last_zxid: Zxid::ZERO,
                timeout_ms: 0,
                session: SessionId::NONE,
                password: Bytes::new(),
                read_only,
            };
            let mut out = BytesMut::new();
            write_response(&mut out, &request, response);
            assert_eq!(out.len(), 4 + bytes);
            // The timeout: 4,000 ms in big-endian bytes, or 0 in a rejection.
            let timeout = if response.is_some() { [0, 0, 15, 160] } else { [0; 4] };
            assert_eq!(out[8..12], timeout);
        }
    }
}
