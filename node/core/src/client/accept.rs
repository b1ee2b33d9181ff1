//! Turns a new stream into a connection with a session.
//!
//! 1. Read the connect request, and check that the member accepts it ([`admit`]).
//! 2. Register the connection with its *mailbox*, the queue in which apply leaves its replies.
//! 3. Propose to open a new session, or to *attach* an existing one: to move it to this connection.
//! 4. Wait until this member has applied that entry. If the log is slow, a reconnecting client gets
//!    an *early* connect response meanwhile ([`AttachWait`]).
//! 5. Hand the client over to the connection's loop, which sends the connect response if that is
//!    still due.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use machine::Machine;
use proto::SessionId;
use proto::jute::connect;
use proto::limits::KEEPER_REQUEST_BYTES_MAX;
use proto::request::{ConnectRequest, Dialect};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

use super::attach_wait::{AttachWait, EarlyClient};
use super::client_state::ClientState;
use super::close::{ConnectionEnd, close_socket};
use super::connection::{ConnectedClient, Connection, Inbox, Next, driver};
use super::handshake;
use super::incoming::IncomingConnection;
use super::stream::ClientStream;
use crate::context::ServerContext;
use crate::overload::throttle::limit_error;
use crate::session::mailbox::{CloseReason, ConnectResponse, Mailbox};

/// Serves a client from its connect request, whose first bytes are in `inbox`, until its connection
/// ends.
pub(super) async fn serve_client(
    context: &ServerContext,
    mut stream: impl ClientStream,
    incoming: &IncomingConnection,
    mut inbox: Inbox,
) -> ConnectionEnd {
    let dialect = if incoming.is_keeper {
        Dialect::Keeper {
            request_bytes_max: context.config.clients.frame_bytes.max(KEEPER_REQUEST_BYTES_MAX),
        }
    } else {
        Dialect::ZooKeeper
    };

    // Boxed, so that the handshake's memory is freed once the connection is established.
    let connected = Box::pin(connect(context, &mut stream, incoming, dialect, &mut inbox)).await;
    let end = match connected {
        Ok(client) => {
            let mut connection = Connection::new(context, dialect, client, inbox, Instant::now());
            driver::serve(&mut connection, &mut stream).await
        }
        Err(end) => {
            end.record_refusal(context, incoming.peer);
            end
        }
    };

    if end.needs_graceful_close() {
        close_socket(stream).await;
    }
    end
}

/// Reads the connect request, and opens or attaches the session.
async fn connect(
    context: &ServerContext,
    stream: &mut impl ClientStream,
    incoming: &IncomingConnection,
    dialect: Dialect,
    inbox: &mut Inbox,
) -> Result<ConnectedClient, ConnectionEnd> {
    let peer = incoming.peer;
    let (request, request_bytes) = tokio::select! {
        biased;
        request = timeout_at(incoming.connect_deadline, read_connect_request(context, stream, inbox)) => {
            request.map_err(|_| ConnectionEnd::ConnectTimeout)??
        }
        () = context.shutdown.cancelled() => return Err(ConnectionEnd::ClosedByServer(CloseReason::Shutdown)),
    };

    let arrived = Instant::now();
    let mut traffic = context.stats.add_connection(peer, runtime::wall());
    traffic.set_uses_tls(incoming.uses_tls);
    traffic.packet_received(request_bytes);
    context.metrics.counts.connection_request_count.inc();
    admit(context, stream, &request)?;

    // The connection is registered before it proposes, because apply looks up its mailbox there.
    let limit_error = limit_error::of_port(dialect, context.config.limit_error);
    let mailbox = Arc::new(Mailbox::new(&context.budget, limit_error));
    let accepts_read_only = request.read_only == Some(true);
    let slot = context.registry.add_connection(mailbox.clone(), accepts_read_only);
    // Deliveries that the handshake takes out of the mailbox together with its own outcome.
    let mut taken = VecDeque::new();

    let attaching =
        handshake::open_or_attach(context, slot.id(), &request, incoming.address(), &mailbox, &mut taken);
    let mut wait = AttachWait {
        context,
        stream,
        inbox,
        traffic: &mut traffic,
        incoming,
        request: &request,
        mailbox: &mailbox,
    };
    let mut early = None;
    let outcome = wait.wait(attaching, &mut early).await;
    if outcome.is_err() {
        // The client may already be connecting to another member. A proposal that is sent later
        // would take the session away from there.
        context.consensus.withdraw(slot.id());
    }
    let session = session_or_reject(&mut wait, outcome, early.as_mut()).await?;
    tracing::debug!(session = %session.session, attachment = %session.attachment, %peer, "session attached");

    let is_response_early = early.is_some();
    let (client, outbox, answered_lists) =
        if let Some(EarlyClient { state, unsent, answered_lists, .. }) = early {
            (state, unsent, answered_lists)
        } else {
            let mut response = BytesMut::new();
            handshake::write_response(&mut response, &request, Some(&session));
            (ClientState::new(context, incoming, &request, &session, &mailbox), response, Vec::new())
        };

    let zxid = context.consensus.read(Machine::last_zxid);
    traffic.begin_record(session.session, session.attachment, peer, zxid);
    traffic.set_users(&client.identities);
    traffic.other_packet_sent();
    let is_new = request.session == SessionId::NONE;
    traffic.session_opened(session.session, session.timeout_ms, is_new.then(|| (arrived.elapsed(), zxid)));

    Ok(ConnectedClient {
        session,
        arrived,
        is_response_early,
        answered_lists,
        client,
        mailbox,
        taken,
        outbox,
        traffic,
        slot,
    })
}

/// Decides whether a connect request may go on to the handshake.
fn admit(
    context: &ServerContext,
    stream: &impl ClientStream,
    request: &ConnectRequest,
) -> Result<(), ConnectionEnd> {
    if !context.drain.admits(request.session) {
        return Err(ConnectionEnd::ClosedByServer(CloseReason::Drained));
    }

    let names_session = request.session != SessionId::NONE;
    if !context.throttle.admits_connection(names_session, &context.metrics) {
        context.metrics.counts.connection_rejected.inc();
        return Err(ConnectionEnd::ConnectionThrottled);
    }

    // The client may have given up while this member was frozen. Its request would take the session
    // away from the member to which it has moved.
    if stream.is_closed_by_client() {
        return Err(ConnectionEnd::ClientDisconnected);
    }
    Ok(())
}

/// Returns the session if the connection may serve it. Tells the client if its session is rejected.
async fn session_or_reject(
    wait: &mut AttachWait<'_, impl ClientStream>,
    outcome: Result<Option<ConnectResponse>, ConnectionEnd>,
    early: Option<&mut EarlyClient>,
) -> Result<ConnectResponse, ConnectionEnd> {
    let outcome = outcome.and_then(|session| session.ok_or(ConnectionEnd::SessionRejected));

    match (outcome, early) {
        // A newer connection has attached the session since the early response.
        (Ok(session), Some(client)) if client.is_overtaken(&session) => {
            wait.context.consensus.disconnected(session.session, session.attachment);
            wait.finish_sasl(client).await?;
            Err(ConnectionEnd::ClosedByServer(CloseReason::SessionMoved))
        }
        // A connection has only one connect response, so no rejection can follow an early response.
        (Err(end), None) if end.rejects_session() => {
            send_rejection(wait.stream, wait.request).await?;
            Err(end)
        }
        (outcome, _) => outcome,
    }
}

async fn send_rejection(stream: &mut impl ClientStream, request: &ConnectRequest) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    handshake::write_response(&mut bytes, request, None);
    stream.write_all_buf(&mut bytes).await?;
    stream.flush().await
}

/// Reads the connect request. Returns it with its size in bytes.
async fn read_connect_request(
    context: &ServerContext,
    stream: &mut impl ClientStream,
    inbox: &mut Inbox,
) -> Result<(ConnectRequest, usize), ConnectionEnd> {
    loop {
        match inbox.handshake_request(context.config.clients.frame_bytes)? {
            Next::Frame(frame) => {
                let bytes = frame.len();
                return Ok((connect::read_connect_request(frame)?, bytes));
            }
            Next::Incomplete if inbox.make_room() => {}
            Next::Incomplete | Next::HeldBack => return Err(ConnectionEnd::LargeRequestLimit),
        }
        if stream.read_buf(&mut inbox.buffer).await? == 0 {
            return Err(ConnectionEnd::ClientDisconnected);
        }
    }
}
