//! Turns a new stream into a connection with a session.
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::future::OptionFuture;
use machine::Machine;
use proto::jute::{connect, reply};
use proto::limits::CONNECT_TIMEOUT;
use proto::request::{ConnectRequest, Dialect};
use proto::{Id, Reply, SessionId, Text, Xid, Zxid};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::catch_up::CatchUpState;
use super::client_state::ClientState;
use super::close::{ConnectionEnd, close_socket};
use super::connection::{self, ConnectedClient, Connection, Inbox, Next};
use super::handshake::{self, ConnectError};
use super::keeper_port::keeper_dialect;
use super::revalidation::{EarlyResponse, revalidate};
use super::stream::ClientStream;
use crate::auth;
use crate::context::ServerContext;
use crate::session::mailbox::{CloseReason, ConnectResponse, Mailbox};
use crate::throttle::limit_error;

/// A connection before its first request.
pub(super) struct IncomingConnection {
    /// The client's address.
    pub(super) peer: SocketAddr,
    /// Whether the stream is TLS.
    pub(super) uses_tls: bool,
    /// Whether it has come to Keeper's port.
    pub(super) is_keeper: bool,
    /// The identities that the stream itself proves, by a TLS certificate.
    pub(super) identities: Vec<Id>,
    /// The deadline for the connect request.
    pub(super) connect_deadline: Instant,
}

/// Serves a client from its connect request, whose first bytes are in `inbox`, until its connection
/// ends.
pub(super) async fn serve_client(
    context: &ServerContext,
    mut stream: impl ClientStream,
    incoming: &IncomingConnection,
    mut inbox: Inbox,
) -> ConnectionEnd {
    let dialect =
        if incoming.is_keeper { Box::pin(keeper_dialect(context)).await } else { Dialect::ZooKeeper };

    // Boxed, because the memory of the handshake is then freed for the rest of the connection.
    let connected = Box::pin(connect(context, &mut stream, incoming, dialect, &mut inbox)).await;
    let end = match connected {
        Ok(client) => {
            let mut connection = Connection::new(context, dialect, client, inbox, Instant::now());
            connection::serve(&mut connection, &mut stream).await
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
    let mut traffic = context.stats.add_connection(peer, consensus::wall());
    traffic.set_uses_tls(incoming.uses_tls);
    traffic.packet_received(request_bytes);
    context.metrics.counts.connection_request_count.inc();
    admit(context, stream, &request)?;

    // The connection is registered before it proposes, because apply looks up its mailbox there.
    let limit_error = limit_error::of_port(dialect, context.config.limit_error);
    let mailbox = Arc::new(Mailbox::new(&context.budget, limit_error));
    let slot = context.registry.add_connection(mailbox.clone(), request.read_only == Some(true));
    let address = Text::from(peer.ip().to_string());
    let mut taken = VecDeque::new();

    // Requests that the client pipelined after its connect request stay in `inbox` until the
    // session is attached.
    let attaching =
        handshake::open_or_attach(context, slot.id(), &request, address.clone(), &mailbox, &mut taken);
    let mut early = None;
    let outcome = wait_for_outcome(context, stream, inbox, &request, attaching, &mut early).await;
    if outcome.is_err() {
        // The client may already be connecting to another member. A proposal that is sent later
        // would take the session away from there.
        context.consensus.withdraw(slot.id());
    }
    let session = session_or_reject(context, stream, &request, outcome, early).await?;

    let mut outbox = BytesMut::new();
    if early.is_none() {
        handshake::write_response(&mut outbox, &request, Some(&session));
    }
    tracing::debug!(session = %session.session, attachment = %session.attachment, %peer, "session attached");

    let (client, zxid) = register_client(context, incoming, &request, &session, address, &mailbox);
    traffic.begin_record(session.session, session.attachment, peer, zxid);
    traffic.set_users(&client.identities);
    traffic.other_packet_sent();
    let is_new = request.session == SessionId::NONE;
    traffic.session_opened(session.session, session.timeout_ms, is_new.then(|| (arrived.elapsed(), zxid)));

    let responded_at = early.map(|early| early.sent_at);
    Ok(ConnectedClient { session, arrived, responded_at, client, mailbox, taken, outbox, traffic, slot })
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
    // away from the member where it has continued.
    if stream.is_closed_by_client() {
        return Err(ConnectionEnd::ClientDisconnected);
    }
    Ok(())
}

/// Returns the session if the connection may serve it. Tells the client if its session is rejected.
async fn session_or_reject(
    context: &ServerContext,
    stream: &mut impl ClientStream,
    request: &ConnectRequest,
    outcome: Result<Option<ConnectResponse>, ConnectionEnd>,
    early: Option<EarlyResponse>,
) -> Result<ConnectResponse, ConnectionEnd> {
    let end = match outcome {
        Ok(Some(session)) if early.is_some_and(|early| early.is_overtaken(session.attachment)) => {
            context.consensus.disconnected(session.session, session.attachment);
            return Err(ConnectionEnd::ClosedByServer(CloseReason::SessionMoved));
        }
        Ok(Some(session)) => return Ok(session),
        Ok(None) => ConnectionEnd::SessionRejected,
        Err(end) => end,
    };

    // A connection has only one connect response, so no rejection can follow an early response.
    if end.rejects_session() && early.is_none() {
        send_response(stream, request, None).await?;
    }
    Err(end)
}

/// Adds the client to the watch table. Returns its state, and the last zxid at that time.
fn register_client(
    context: &ServerContext,
    incoming: &IncomingConnection,
    request: &ConnectRequest,
    session: &ConnectResponse,
    address: Text,
    mailbox: &Arc<Mailbox>,
) -> (ClientState, Zxid) {
    let mut identities = auth::initial_identities(&context.config.auth);
    identities.extend(incoming.identities.iter().cloned());
    let watcher = context.watches.add_watcher(
        session.session,
        mailbox.clone(),
        address.clone(),
        Arc::from(&*identities),
    );
    let zxid = context.consensus.read(Machine::last_zxid);

    // A read-only session has no replicated watches, so there is nothing to catch up with.
    let has_reconnected = request.session != SessionId::NONE && !session.read_only;
    if has_reconnected {
        watcher.expect_late_watches(true);
    }
    let catch_up = CatchUpState::new(has_reconnected, request.last_zxid, context.config.infers_delivery);

    let client =
        ClientState::new(context, session, address, identities, watcher, catch_up, mailbox.limit_error);
    (client, zxid)
}

/// Waits for the outcome of the handshake. If the session is revalidated before that, sends the
/// connect response and records it in `early`. Each ping then gets its reply in the same way.
async fn wait_for_outcome(
    context: &ServerContext,
    stream: &mut impl ClientStream,
    inbox: &mut Inbox,
    request: &ConnectRequest,
    outcome: impl Future<Output = Result<Option<ConnectResponse>, ConnectError>>,
    early: &mut Option<EarlyResponse>,
) -> Result<Option<ConnectResponse>, ConnectionEnd> {
    // While the members wait for their disks, the client would fare no better at another one.
    let wait_max = CONNECT_TIMEOUT.max(context.consensus.patience());
    let mut outcome = pin!(timeout(wait_max, outcome));
    let mut service_lost = pin!(handshake::service_lost(context, request));

    loop {
        let expiry = OptionFuture::from(early.map(|early| sleep_until(early.valid_until)));
        // The member first owes the connect response, and then a reply to each ping.
        let ping = if early.is_some() { inbox.find_ping() } else { None };
        let owes_packet = early.is_none() || ping.is_some();

        let revalidated = tokio::select! {
            biased;
            // First, because the handshake may wait for the leader before it proposes.
            read = read_ahead(stream, inbox, !owes_packet) => {
                read?;
                continue;
            }
            outcome = &mut outcome => return Ok(outcome.map_err(|_| ConnectionEnd::ConnectTimeout)??),
            () = &mut service_lost => return Err(ConnectionEnd::ClosedByServer(CloseReason::NoLeader)),
            Some(()) = expiry => return Err(ConnectionEnd::ConnectTimeout),
            Some(revalidated) = revalidate(context, request, *early), if owes_packet => revalidated,
        };
        *early = Some(revalidated);

        if let Some(ping) = ping {
            inbox.remove_ping(ping);
            send_ping_reply(stream, request).await?;
        } else {
            send_response(stream, request, Some(&revalidated.response)).await?;
        }
    }
}

async fn send_response(
    stream: &mut impl ClientStream,
    request: &ConnectRequest,
    response: Option<&ConnectResponse>,
) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    handshake::write_response(&mut bytes, request, response);
    stream.write_all_buf(&mut bytes).await?;
    stream.flush().await
}

/// Repeats the client's zxid, because a newer one would promise events that are not sent yet.
async fn send_ping_reply(stream: &mut impl ClientStream, request: &ConnectRequest) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    reply::write_reply(&mut bytes, Xid::PING, request.last_zxid, &Ok(Reply::Empty));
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
        match inbox.connect_request(context.config.clients.frame_bytes)? {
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

/// Keeps in `inbox` what the client sends before its session is attached.
///
/// # Errors
/// The client has disconnected.
async fn read_ahead(
    stream: &mut impl ClientStream,
    inbox: &mut Inbox,
    returns_at_ping: bool,
) -> Result<(), ConnectionEnd> {
    while inbox.make_room() {
        if stream.read_buf(&mut inbox.buffer).await? == 0 {
            return Err(ConnectionEnd::ClientDisconnected);
        }
        if returns_at_ping && inbox.find_ping().is_some() {
            return Ok(());
        }
    }

    // The buffer is full, so only the response can end the wait.
    std::future::pending().await
}
