//! Serves a client from its connect request until the log has opened or attached its session.
//!
//! To *attach* a session is to move it to a new connection, by a log entry. That normally takes a
//! few milliseconds, in which the client hears nothing. But if the disks are slow, a reconnecting
//! client gets an early connect response from [`revalidation`]. It rests on a *renewal*: the
//! leader's promise, which needs no disk, not to expire the session within its timeout.
//!
//! ZooKeeper needs no disk for a reconnect, so libraries expect it to complete at once. The member
//! therefore answers the requests that do not need the log:
//!
//! * **Logins**, in their order. kazoo mistakes a close during its SASL exchange for a wrong
//!   password, and never connects again.
//! * **Lists of watches** (`setWatches`), in their order. The crate `zookeeper-client` counts as
//!   connected only after that reply. The list itself is kept, and its missed events follow the
//!   attach.
//! * **Pings**, even behind other requests. Each renews the session at the leader.
//!
//! These replies have the zxid 0, because the present zxid would promise events that are not sent
//! yet. All other requests stay in the *inbox*, the connection's receive buffer, until the attach
//! has *fenced* the older connections, so that the log ignores their writes.
//!
//! [`revalidation`]: super::revalidation

use std::io;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::OptionFuture;
use proto::jute::{Malformed, reply, request};
use proto::limits::CONNECT_TIMEOUT;
use proto::request::{ConnectRequest, Dialect};
use proto::{Code, OpCode, Reply, Request, Xid, Zxid};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::authenticate::{add_credentials, check_sasl_token, continue_sasl, is_failed_login};
use super::client_state::ClientState;
use super::close::ConnectionEnd;
use super::connection::{AnsweredList, Inbox, Next};
use super::handshake::{self, ConnectError};
use super::incoming::IncomingConnection;
use super::revalidation::{EarlyResponse, revalidate};
use super::stream::ClientStream;
use crate::context::ServerContext;
use crate::session::mailbox::{CloseReason, ConnectResponse, Mailbox};
use node_telemetry::stats::ConnectionTraffic;

/// A connection whose session is on its way through the log.
pub(super) struct AttachWait<'a, S> {
    pub(super) context: &'a ServerContext,
    pub(super) stream: &'a mut S,
    pub(super) inbox: &'a mut Inbox,
    pub(super) traffic: &'a mut ConnectionTraffic,
    pub(super) incoming: &'a IncomingConnection,
    pub(super) request: &'a ConnectRequest,
    pub(super) mailbox: &'a Arc<Mailbox>,
}

/// A client that has received its connect response before the attach.
pub(super) struct EarlyClient {
    pub(super) state: ClientState,
    /// A reply that is encoded, and may be sent only after the next renewal.
    pub(super) unsent: BytesMut,
    /// The lists of watches that were answered. The connection sends their missed events later.
    pub(super) answered_lists: Vec<AnsweredList>,
    /// The newest renewal of its session.
    renewal: EarlyResponse,
    /// When the member last sent a packet.
    sent_at: Instant,
    /// Whether the client may be in the middle of its SASL exchange, or about to begin it.
    may_be_in_sasl: bool,
}

impl<S: ClientStream> AttachWait<'_, S> {
    /// Waits for the `outcome` of the handshake, which is `None` if the session is rejected. Sets
    /// `early` if the connect response is sent before that.
    pub(super) async fn wait(
        &mut self,
        outcome: impl Future<Output = Result<Option<ConnectResponse>, ConnectError>>,
        early: &mut Option<EarlyClient>,
    ) -> Result<Option<ConnectResponse>, ConnectionEnd> {
        let Self { context, request, .. } = *self;

        // While the members wait for their disks, the client would fare no better at another one.
        // The attach may wait for the fsync that is under way, and then for its own.
        let wait_max = CONNECT_TIMEOUT.max(2 * context.consensus.sync_limit());
        let mut outcome = pin!(timeout(wait_max, outcome));
        let mut service_lost = pin!(handshake::service_lost(context, request));

        loop {
            if let Some(client) = early {
                self.answer_in_order(client).await?;
            }

            let renewal = early.as_ref().map(|client| client.renewal);
            let renew_at = early.as_ref().map_or(Some(Instant::now()), |client| self.renew_at(client));
            let must_renew = renew_at.is_some_and(|at| at <= Instant::now());
            let renewal_due = OptionFuture::from(renew_at.map(sleep_until));
            let lease_end = OptionFuture::from(renewal.map(|renewal| sleep_until(renewal.valid_until)));

            // Only the last arm goes on below. All others return, or begin the next iteration.
            let returns_after_read = !must_renew;
            let renewal = tokio::select! {
                biased;
                // First, because the handshake may wait for the leader before it proposes. A return
                // would restart the renewal, so it happens only while none is under way.
                read = read_ahead(self.stream, self.inbox, returns_after_read) => {
                    read?;
                    continue;
                }
                outcome = &mut outcome => return Ok(outcome.map_err(|_| ConnectionEnd::AttachTimeout)??),
                () = &mut service_lost => return Err(ConnectionEnd::ClosedByServer(CloseReason::NoLeader)),
                Some(()) = lease_end => return Err(ConnectionEnd::AttachTimeout),
                Some(()) = renewal_due, if !must_renew => continue,
                Some(renewal) = revalidate(context, request, renewal), if must_renew => renewal,
            };

            // The first renewal allows the connect response, and each later one the next reply.
            match early {
                None => self.send_response(early.insert(self.early_client(renewal))).await?,
                Some(client) => {
                    client.renewal = renewal;
                    self.answer_ping(client).await?;
                }
            }
        }
    }

    /// Lets a client finish its SASL exchange before the member closes the connection.
    pub(super) async fn finish_sasl(&mut self, client: &mut EarlyClient) -> Result<(), ConnectionEnd> {
        loop {
            self.answer_in_order(client).await?;
            if !client.may_be_in_sasl || self.inbox.next_opcode().is_some() {
                return Ok(());
            }

            let returns_after_read = true;
            let read = timeout_at(
                client.renewal.answers_until,
                read_ahead(self.stream, self.inbox, returns_after_read),
            );
            let Ok(read) = read.await else { return Ok(()) };
            read?;
        }
    }

    /// When the session needs its next renewal, unless the client sends more.
    fn renew_at(&self, client: &EarlyClient) -> Option<Instant> {
        if !client.unsent.is_empty() || self.inbox.find_ping().is_some() {
            return Some(Instant::now());
        }

        // The `zookeeper` crate sends no ping while it waits for a reply. That wait must not count
        // against it. But the client may also be dead, so this lasts for one timeout only.
        let EarlyResponse { answers_until, response, .. } = client.renewal;
        let has_waiting_request = self.inbox.next_opcode().is_some();
        (has_waiting_request && answers_until < client.sent_at + response.timeout()).then_some(answers_until)
    }

    fn early_client(&self, renewal: EarlyResponse) -> EarlyClient {
        let Self { context, incoming, request, mailbox, .. } = *self;
        EarlyClient {
            state: ClientState::new(context, incoming, request, &renewal.response, mailbox),
            unsent: BytesMut::new(),
            answered_lists: Vec::new(),
            renewal,
            sent_at: Instant::now(),
            may_be_in_sasl: context.config.auth.sasl.is_some(),
        }
    }

    async fn send_response(&mut self, client: &mut EarlyClient) -> io::Result<()> {
        handshake::write_response(&mut client.unsent, self.request, Some(&client.renewal.response));
        self.send(client).await
    }

    /// Answers the first ping, unless another reply is due before it.
    async fn answer_ping(&mut self, client: &mut EarlyClient) -> io::Result<()> {
        if client.unsent.is_empty()
            && let Some(ping) = self.inbox.find_ping()
        {
            self.inbox.remove_ping(ping);
            client.may_be_in_sasl = false;
            reply::write_reply(&mut client.unsent, Xid::PING, Zxid::ZERO, &Ok(Reply::Empty));
        }
        self.send(client).await
    }

    /// Answers the logins and lists at the front of the inbox, for as long as the last renewal
    /// allows.
    async fn answer_in_order(&mut self, client: &mut EarlyClient) -> Result<(), ConnectionEnd> {
        while client.unsent.is_empty()
            && let Some(frame) = self.take_answerable(client)?
        {
            self.context.consensus.touch(client.state.session);
            self.traffic.packet_received(frame.len());
            let (xid, result) = self.answer(client, frame).await?;

            reply::write_reply(&mut client.unsent, xid, Zxid::ZERO, &result);
            self.traffic.reply_sent(xid, client.unsent.len());

            // A refusal promises nothing about the session, so it needs no renewal.
            if is_failed_login(&result) {
                self.send(client).await?;
                return Err(ConnectionEnd::ClosedByServer(CloseReason::AuthFailed));
            }
            if Instant::now() < client.renewal.answers_until {
                self.send(client).await?;
            }
        }
        Ok(())
    }

    /// Takes the first request, if it has arrived and needs no attach.
    fn take_answerable(&mut self, client: &EarlyClient) -> Result<Option<Bytes>, ConnectionEnd> {
        let is_answerable = match self.inbox.next_opcode().and_then(OpCode::from_wire) {
            Some(OpCode::Auth | OpCode::Sasl) => true,
            Some(OpCode::SetWatches | OpCode::SetWatches2) => !client.state.must_authenticate,
            _ => false,
        };
        if !is_answerable {
            return Ok(None);
        }

        // A list counts in the budget until the connection has served it.
        if client.answered_lists.is_empty() {
            self.inbox.release_answered(0, 0);
        }
        Ok(match self.inbox.handshake_request(self.context.config.clients.frame_bytes)? {
            Next::Frame(frame) => Some(frame),
            Next::Incomplete | Next::HeldBack => None,
        })
    }

    /// Checks a login, or keeps a list. Returns the xid and the result for the reply.
    async fn answer(
        &mut self,
        client: &mut EarlyClient,
        frame: Bytes,
    ) -> Result<(Xid, Result<Reply, Code>), ConnectionEnd> {
        let config = &self.context.config.auth;
        let state = &mut client.state;
        let bytes = frame.len();
        let (xid, op, body) =
            request::read_header(frame).map_err(|Malformed| ConnectionEnd::MalformedHeader)?;

        let result = match Dialect::ZooKeeper.read_body(op, body) {
            Ok(Request::Auth(auth)) => match add_credentials(state, config, &auth) {
                ControlFlow::Continue(result) => result,
                ControlFlow::Break(reason) => return Err(ConnectionEnd::ClosedByServer(reason)),
            },
            Ok(Request::Sasl(token)) => {
                let exchange = std::mem::take(&mut state.sasl);
                let (exchange, outcome) =
                    check_sasl_token(self.context, state.address.clone(), exchange, token).await;
                state.sasl = exchange;
                client.may_be_in_sasl = matches!(&outcome, Some(Ok(answer)) if answer.user.is_none());
                Ok(continue_sasl(state, config, outcome))
            }
            Ok(request @ Request::SetWatches(_)) => {
                client.answered_lists.push(AnsweredList { xid, op, bytes, request });
                Ok(Reply::Empty)
            }
            _ => Err(Code::MarshallingError),
        };
        Ok((xid, result))
    }

    /// Sends the client's single unsent packet, which thereby gets a TLS record of its own.
    async fn send(&mut self, client: &mut EarlyClient) -> io::Result<()> {
        if client.unsent.is_empty() {
            return Ok(());
        }

        client.sent_at = Instant::now();
        let valid_until = client.renewal.valid_until;
        let send = async {
            self.stream.write_all_buf(&mut client.unsent).await?;
            self.stream.flush().await
        };
        timeout_at(valid_until, send).await?
    }
}

impl EarlyClient {
    /// Whether another attach lies between the early response and the connection's `own` attach.
    /// The client may then have moved to another member, so its requests here must not start.
    pub(super) fn is_overtaken(&self, own: &ConnectResponse) -> bool {
        own.attachment > self.renewal.response.attachment.next()
    }
}

/// Keeps in `inbox` what the client sends before its session is attached. Unless it
/// `returns_after_read`, it returns only with an error.
///
/// # Errors
/// The client has disconnected.
async fn read_ahead(
    stream: &mut impl ClientStream,
    inbox: &mut Inbox,
    returns_after_read: bool,
) -> Result<(), ConnectionEnd> {
    while inbox.make_room() {
        if stream.read_buf(&mut inbox.buffer).await? == 0 {
            return Err(ConnectionEnd::ClientDisconnected);
        }
        if returns_after_read {
            return Ok(());
        }
    }

    // The buffer is full, so only the attach can end the wait.
    std::future::pending().await
}
