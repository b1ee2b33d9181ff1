//! Runs the loop of one connection: requests in, replies and events out.
//!
//! Nothing reaches the socket except through the mailbox, in its order. The work of one pass is
//! bounded, so a client with many pipelined requests does not delay the other clients of its
//! thread.

mod deliveries;
mod requests;
mod shutdown;
mod watch_updates;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use proto::limits::{SEND_BUFFER_BYTES_MAX, SOCKET_READ_BYTES_MAX};
use proto::{Attachment, Zxid};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep_until, timeout};

use super::client_state::ClientState;
use super::close::ConnectionEnd;
use super::delivery_ack::DeliveryAck;
use super::pipeline::Pipeline;
use super::request_permits::RequestPermits;
use super::session_lease::{Lease, SessionLease};
use super::stream::ClientStream;
use super::wait::{ReadIndexFuture, read_index_confirmed, sleep_until_some, write_or_flush};
use crate::context::ServerContext;
use crate::session::ConnectionSlot;
use crate::session::mailbox::{CloseReason, ConnectResponse, Delivery, Mailbox};
use crate::stats::{self, ConnectionTraffic};

/// Size of the read buffer of a client that sends little. An idle connection keeps this much.
pub(super) const SMALL_READ_BYTES: usize = 1 << 10;

/// How long the server reads the last requests of a broken connection. Data that has arrived is
/// available at once.
const FINAL_READ_WAIT: Duration = Duration::from_millis(100);

/// A client whose session was just opened or attached.
pub(super) struct ConnectedClient {
    pub(super) session: ConnectResponse,
    /// When its connect request arrived.
    pub(super) arrived: Instant,
    pub(super) client: ClientState,
    pub(super) mailbox: Arc<Mailbox>,
    /// Deliveries taken from the mailbox after the connect response.
    pub(super) taken: VecDeque<Delivery>,
    /// Holds the encoded connect response.
    pub(super) outbox: BytesMut,
    pub(super) traffic: ConnectionTraffic,
    pub(super) slot: ConnectionSlot,
}

/// A connection with a session.
pub(super) struct Connection<'a> {
    context: &'a ServerContext,
    attachment: Attachment,
    /// Whether the session exists on this member only.
    is_local: bool,
    timeout: Duration,
    lease: SessionLease,
    client: ClientState,
    pipeline: Pipeline<stats::RequestInfo>,
    permits: RequestPermits,
    /// The number of unanswered requests that the statistics count for this connection.
    reported_requests: usize,
    mailbox: Arc<Mailbox>,
    /// Deliveries taken from the mailbox and not encoded yet.
    taken: VecDeque<Delivery>,
    /// Replies on their way to the mailbox. Empty between two passes.
    replies: Vec<Delivery>,
    /// Encoded bytes that the socket has not accepted yet.
    outbox: BytesMut,
    /// Whether the stream may buffer data that it took from the outbox: see
    /// [`ClientStream::NEEDS_FLUSH`].
    needs_flush: bool,
    read_index: Option<ReadIndexFuture>,
    /// The deadline for sending the last deliveries before the server closes the connection.
    close_deadline: Option<Instant>,
    delivery_ack: DeliveryAck,
    /// When the member stops: the zxid up to which the closed mailbox has received all events.
    final_zxid: Option<Zxid>,
    /// The number of unreplicated watch changes that the metrics count for this connection.
    reported_watch_changes: i64,
    /// Whether the record of the connection says that the missed events are encoded.
    is_caught_up: bool,
    traffic: ConnectionTraffic,
    _slot: ConnectionSlot,
}

impl<'a> Connection<'a> {
    pub(super) fn new(context: &'a ServerContext, client: ConnectedClient) -> Self {
        let ConnectedClient { session, arrived, client, mailbox, taken, outbox, traffic, slot } = client;
        let permits = RequestPermits::new(context.throttle.clone());
        let pipeline = Pipeline::new(permits.large_threshold());
        let delivery_ack =
            DeliveryAck::new(Instant::now().into_std(), session.timeout(), client.catch_up.client_zxid());
        Self {
            context,
            attachment: session.attachment,
            is_local: session.read_only,
            timeout: session.timeout(),
            lease: SessionLease::new(session.timeout(), arrived),
            client,
            pipeline: if session.read_only { pipeline.read_only() } else { pipeline },
            permits,
            reported_requests: 0,
            mailbox,
            taken,
            replies: Vec::new(),
            outbox,
            needs_flush: false,
            read_index: None,
            close_deadline: None,
            delivery_ack,
            final_zxid: None,
            reported_watch_changes: 0,
            is_caught_up: false,
            traffic,
            _slot: slot,
        }
    }

    /// Serves the client until its connection ends.
    pub(super) async fn serve(
        mut self,
        stream: &mut impl ClientStream,
        inbox: &mut BytesMut,
    ) -> ConnectionEnd {
        let end = match self.run(stream, inbox).await {
            Ok(never) => match never {},
            Err(end) => end,
        };
        self.traffic.set_end(end.cause(), end.to_string());
        if matches!(end, ConnectionEnd::Socket(_) | ConnectionEnd::ClientDisconnected) {
            // A failed write ends the loop before it has read the client's last requests.
            inbox.reserve(SOCKET_READ_BYTES_MAX);
            while self.queue_requests(inbox).is_ok()
                && self.may_accept_requests()
                && let Ok(Ok(1..)) = timeout(FINAL_READ_WAIT, stream.read_buf(inbox)).await
            {}
            self.propose_final_writes();
        }
        // Every reply that the client received also confirmed its watches, on whichever member it
        // continues.
        self.replicate_all_watches();
        if matches!(end, ConnectionEnd::ClosedByServer(CloseReason::Shutdown)) {
            // Boxed, because its buffer would enlarge the task of every connection.
            Box::pin(self.confirm_delivery(stream)).await;
        }
        self.context.metrics.watches.unreplicated_watches.dec_by(self.reported_watch_changes);
        end
    }

    async fn run<W: ClientStream>(
        &mut self,
        stream: &mut W,
        inbox: &mut BytesMut,
    ) -> Result<Infallible, ConnectionEnd> {
        let context = self.context;
        let (mut reader, mut writer) = stream.split_halves();
        let mut read_bytes = SMALL_READ_BYTES;
        let mut last_read = Instant::now();
        // One timer serves the lease and the idle timeout. It is moved only when it is too late or
        // has fired, because both deadlines move with each request.
        let timer = sleep_until(last_read + self.timeout);
        tokio::pin!(timer);
        loop {
            let shutting_down = context.shutdown.is_cancelled();
            // While the socket does not accept the encoded data, no new request is started.
            let outbox_has_space = self.outbox.len() < SEND_BUFFER_BYTES_MAX;
            let accepts_requests =
                outbox_has_space && self.close_deadline.is_none() && !self.client.watch_replicator.is_full();
            let pipeline_was_full = accepts_requests && self.queue_requests(inbox)?;
            let may_answer = self.check_lease();
            let more = accepts_requests && may_answer && self.start_requests()?;
            if shutting_down && !more && self.has_answered_all() {
                self.close_mailbox_for_shutdown();
            }
            let more = self.encode()? || more;
            if let Some(update) = self.client.watch_replicator.next_if_idle() {
                self.propose_watch_update(update);
            }
            self.publish_pending_changes();
            // If the client does not read its replies, only requests in flight count against the
            // other clients.
            self.reported_requests =
                if outbox_has_space { self.pipeline.len() } else { self.pipeline.in_flight_count() };
            self.traffic.publish(self.reported_requests);
            if !self.is_caught_up && self.client.catch_up.is_complete() && self.taken.is_empty() {
                self.is_caught_up = true;
                self.traffic.set_caught_up();
            }
            self.permits.release_completed(&self.pipeline);
            let has_capacity = self.may_accept_requests();
            let more = more || (pipeline_was_full && has_capacity);

            let reading = accepts_requests && !shutting_down && has_capacity;
            if reading {
                reserve_inbox(inbox, read_bytes);
            }
            let idle_at = last_read + self.timeout;
            let wake_at = if reading { self.lease.check_at().min(idle_at) } else { self.lease.check_at() };
            if wake_at < timer.deadline() {
                timer.as_mut().reset(wake_at);
            }
            tokio::task::consume_budget().await;
            let unsent_bytes = self.outbox.len();
            tokio::select! {
                biased;
                written = write_or_flush(&mut writer, &mut self.outbox), if !self.is_all_sent() => {
                    written?;
                    // A stream may buffer what was written last, until a flush succeeds.
                    self.needs_flush = W::NEEDS_FLUSH && unsent_bytes > 0;
                    let sent_bytes = unsent_bytes - self.outbox.len();
                    self.delivery_ack.sent(Instant::now().into_std(), sent_bytes, self.is_all_sent());
                    if self.is_all_sent() {
                        self.traffic.all_sent();
                    }
                    self.free_outbox();
                    if !accepts_requests && self.close_deadline.is_none() {
                        // The server does not read from this client now, but a client that accepts
                        // data is alive.
                        self.touch();
                    }
                }
                () = self.mailbox.wait() => {}
                confirmed = read_index_confirmed(&mut self.read_index) => {
                    self.read_index = None;
                    confirmed?;
                    self.pipeline.read_index_confirmed();
                }
                read = reader.read_buf(inbox), if reading => {
                    if read? == 0 {
                        return Err(ConnectionEnd::ClientDisconnected);
                    }
                    last_read = Instant::now();
                    self.touch();
                    // A client that fills the buffer has more to send.
                    let filled = inbox.len() == inbox.capacity();
                    if !filled && let Some(zxid) = self.delivery_ack.request_read(last_read.into_std()) {
                        self.client.watch_replicator.events_received(zxid);
                    }
                    read_bytes = if filled { SOCKET_READ_BYTES_MAX } else { SMALL_READ_BYTES };
                }
                () = std::future::ready(()), if more => {}
                // After the read, so that data which arrived while the server was not reading
                // counts as a sign of life.
                () = &mut timer, if self.close_deadline.is_none() => {
                    let now = Instant::now();
                    if reading && idle_at <= now {
                        return Err(ConnectionEnd::SessionTimeout);
                    }
                    timer.as_mut().reset(now + self.timeout);
                }
                () = sleep_until_some(self.permits.retry_at().map(Instant::from_std)), if accepts_requests => {}
                () = sleep_until_some(self.close_deadline) => return Err(self.close_reason()),
                () = context.shutdown.cancelled(), if !shutting_down => {}
            }
        }
    }

    /// Returns whether requests may be answered. Closes the connection if the lease is lost.
    fn check_lease(&mut self) -> bool {
        let now = Instant::now();
        // No leader can end a session that exists on this member only.
        let confirmed_at = if self.is_local { now } else { self.context.consensus.sessions_confirmed_at() };
        let lease = self.lease.check(now, confirmed_at);
        if lease == Lease::Lost && self.close_deadline.is_none() {
            self.mailbox.close(CloseReason::NoLeader);
            if self.context.lost_lease_log.allows(&()) {
                tracing::warn!(
                    unconfirmed_ms = (now - confirmed_at).as_millis() as u64,
                    "no leader confirms that these sessions are alive: clients disconnected"
                );
            }
        }
        lease == Lease::Valid
    }

    fn touch(&mut self) {
        if !self.is_local {
            self.context.consensus.touch(self.client.session);
        }
        // Afterwards, so that a report which begins later has the session.
        self.lease.touched(Instant::now());
    }
}

/// Reserves memory for the next read, and frees the memory of a large request.
fn reserve_inbox(inbox: &mut BytesMut, read_bytes: usize) {
    let is_short = inbox.capacity() - inbox.len() < SMALL_READ_BYTES / 4;
    let reads_little = read_bytes == SMALL_READ_BYTES;
    if inbox.is_empty() && reads_little && (is_short || inbox.capacity() > SOCKET_READ_BYTES_MAX) {
        // `reserve` would keep the whole old allocation, however large it is.
        *inbox = BytesMut::with_capacity(read_bytes);
    } else if is_short {
        inbox.reserve(read_bytes);
    }
}
