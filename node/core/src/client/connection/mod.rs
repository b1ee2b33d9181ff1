//! Runs the loop of one connection: requests in, replies and events out.
//!
//! Everything but an early ping reply reaches the socket through the mailbox, in its order. The
//! work of one pass is bounded, and connections with a backlog take [`turns`], so they do not delay
//! the other clients.

mod deliveries;
mod inbox;
mod keep_alive;
mod outbox;
mod progress;
mod replay;
mod reply_turn;
mod requests;
mod session_end;
mod shutdown;
mod socket;
mod turns;
mod watch_updates;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
pub(super) use inbox::{Inbox, Next};
use keep_alive::KeepAlive;
pub(super) use outbox::Outbox;
use progress::Progress;
use proto::limits::{CONNECTION_ALLOWANCE_BYTES, READ_AHEAD_BYTES_MAX, SOCKET_READ_BYTES_MAX};
use proto::request::Dialect;
use proto::{Attachment, Zxid};
use requests::Intake;
use session_end::EndTurn;
use socket::TOUCHES_PER_TIMEOUT;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep_until, timeout};
use turns::WriteTurns;

use super::authenticate::SaslOutcome;
use super::client_state::ClientState;
use super::close::{ConnectionEnd, lift_unsent_limit};
use super::delivery_ack::DeliveryAck;
use super::pipeline::Pipeline;
use super::request_permits::RequestPermits;
use super::session_lease::{Lease, SessionLease};
use super::stream::ClientStream;
use super::wait::{ReadIndexFuture, completed, sleep_until_some, write_or_flush};
use crate::auth::SaslExchange;
use crate::budget::BulkTurn;
use crate::context::ServerContext;
use crate::session::ConnectionSlot;
use crate::session::mailbox::{CloseReason, ConnectResponse, Delivery, Mailbox};
use crate::stats::{self, ConnectionTraffic};
use crate::watch::UpdatePace;

/// How long the server reads the last requests of a broken connection. Data that has arrived is
/// available at once.
const FINAL_READ_WAIT: Duration = Duration::from_millis(100);

/// A client whose session was just opened or attached.
pub(super) struct ConnectedClient {
    pub(super) session: ConnectResponse,
    /// When its connect request arrived.
    pub(super) arrived: Instant,
    /// When the connect response was sent, if that was before the attach.
    pub(super) responded_at: Option<Instant>,
    pub(super) client: ClientState,
    pub(super) mailbox: Arc<Mailbox>,
    /// Deliveries taken from the mailbox after the connect response.
    pub(super) taken: VecDeque<Delivery>,
    /// Holds the encoded connect response, unless that is sent already.
    pub(super) outbox: BytesMut,
    pub(super) traffic: ConnectionTraffic,
    pub(super) slot: ConnectionSlot,
}

/// What the loop waits for after a pass.
#[derive(Clone, Copy)]
struct Pass {
    /// When the pass began.
    now: Instant,
    /// Whether requests may be decoded and started.
    accepts_requests: bool,
    /// Whether the socket is read. If not, the client's own buffers fill, and it must wait.
    reads: bool,
    /// Whether the server would take up the next request. If not, it holds the client back.
    awaits_request: bool,
    /// Whether another pass can do more without any event.
    has_more_work: bool,
    /// Whether the connection ends after its last reply, because the member stops or is drained.
    is_shutting_down: bool,
}

/// A connection with a session.
pub(super) struct Connection<'a> {
    context: &'a ServerContext,
    dialect: Dialect,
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
    /// When the client last counted as alive.
    touched_at: Instant,
    /// When the socket last took data, or a replay began.
    written_at: Instant,
    keep_alive: KeepAlive,
    progress: Progress,
    outbox: Outbox,
    /// Whether the stream may buffer data that it took from the outbox: see
    /// [`ClientStream::NEEDS_FLUSH`].
    needs_flush: bool,
    read_index: Option<ReadIndexFuture>,
    /// The check of a SASL token. It holds the client's exchange meanwhile.
    token_check: Option<BoxFuture<'a, (SaslExchange, SaslOutcome)>>,
    end_turn: EndTurn,
    /// The connection's place in the queue for long work, and its turn during the next pass.
    next_bulk_turn: Option<BoxFuture<'a, BulkTurn<'a>>>,
    bulk_turn: Option<BulkTurn<'a>>,
    /// Its work since it last had nothing to do, or waited for a turn.
    busy_for: Duration,
    write_turns: WriteTurns<'a>,
    /// The deadline for sending the last deliveries before the server closes the connection.
    close_deadline: Option<Instant>,
    /// Whether the connection has begun to send its last deliveries.
    is_ending: bool,
    delivery_ack: DeliveryAck,
    /// After an orderly close: the zxid up to which the mailbox has received all events.
    final_zxid: Option<Zxid>,
    watch_pace: UpdatePace,
    /// When the next watch update is proposed, if one waits for its time.
    watch_update_at: Option<Instant>,
    /// The passes that have prepared the reply to the next read, which is a long list of children.
    preparing_passes: usize,
    /// The number of unreplicated watch changes that the metrics count for this connection.
    reported_watch_changes: i64,
    /// Whether the record of the connection says that the missed events are encoded.
    is_caught_up: bool,
    traffic: ConnectionTraffic,
    _slot: ConnectionSlot,
}

impl<'a> Connection<'a> {
    pub(super) fn new(context: &'a ServerContext, dialect: Dialect, client: ConnectedClient) -> Self {
        let ConnectedClient { session, arrived, responded_at, client, mailbox, taken, outbox, traffic, slot } =
            client;
        let permits = RequestPermits::new(context.throttle.clone());
        let pipeline = Pipeline::new(permits.large_threshold());
        let delivery_ack =
            DeliveryAck::new(Instant::now().into_std(), session.timeout(), client.catch_up.client_zxid());
        Self {
            context,
            dialect,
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
            touched_at: Instant::now(),
            written_at: responded_at.unwrap_or_else(Instant::now),
            keep_alive: KeepAlive::new(responded_at),
            progress: Progress::default(),
            outbox: Outbox::new(&context.budget.replies, outbox),
            needs_flush: false,
            read_index: None,
            token_check: None,
            end_turn: EndTurn::None,
            next_bulk_turn: None,
            bulk_turn: None,
            busy_for: Duration::ZERO,
            write_turns: WriteTurns::default(),
            close_deadline: None,
            is_ending: false,
            delivery_ack,
            final_zxid: None,
            watch_pace: UpdatePace::new(Instant::now()),
            watch_update_at: None,
            preparing_passes: 0,
            reported_watch_changes: 0,
            is_caught_up: false,
            traffic,
            _slot: slot,
        }
    }

    /// Serves the client until its connection ends.
    pub(super) async fn serve(mut self, stream: &mut impl ClientStream, mut inbox: Inbox) -> ConnectionEnd {
        // The connect request is answered.
        inbox.release_answered(0, 0);
        let end = loop {
            match self.run(stream, &mut inbox).await {
                Ok(()) => lift_unsent_limit(stream),
                Err(end) => break end,
            }
        };
        (self.next_bulk_turn, self.bulk_turn, self.write_turns) = Default::default();
        self.context.consensus.disconnected(self.client.session, self.attachment);
        self.outbox.clear();
        self.traffic.set_end(end.cause(), end.to_string());
        if matches!(end, ConnectionEnd::Socket(_) | ConnectionEnd::ClientDisconnected) {
            // A failed write ends the loop before it has read the client's last requests.
            while let Ok(Intake::NeedsData) = self.queue_requests(&mut inbox)
                && inbox.make_room(SOCKET_READ_BYTES_MAX)
                && let Ok(Ok(1..)) = timeout(FINAL_READ_WAIT, stream.read_buf(&mut inbox.buffer)).await
            {
            }
            self.propose_final_writes();
        } else if self.end_turn.is_waiting() {
            self.propose_final_writes();
        }
        self.end_turn = EndTurn::None;
        // Every reply that the client received also confirmed its watches, on whichever member it
        // continues.
        self.replicate_all_watches();
        self.context.consensus.keep_until_applied(inbox.into_charge());
        if matches!(end, ConnectionEnd::ClosedByServer(CloseReason::Shutdown | CloseReason::Drained)) {
            // Boxed, because its buffer would enlarge the task of every connection.
            Box::pin(self.confirm_delivery(stream)).await;
        }
        self.context.metrics.watches.unreplicated_watches.dec_by(self.reported_watch_changes);
        end
    }

    /// The way of a request: it is read from the socket, decoded and started. Its reply comes
    /// through the mailbox, is encoded, and is written to the socket.
    ///
    /// Returns `Ok` once, when the connection begins to end, to give the socket to the caller.
    async fn run<W: ClientStream>(&mut self, stream: &mut W, inbox: &mut Inbox) -> Result<(), ConnectionEnd> {
        // Each look at a token takes its lock, which all connections would share.
        let shutdown = self.context.shutdown.child_token();
        let (mut reader, mut writer) = stream.split_halves();
        // One timer serves all deadlines. It is moved only when it is too late or has fired,
        // because deadlines move with each request.
        let timer = sleep_until(self.idle_at());
        tokio::pin!(timer);
        let mut is_dividing = false;
        loop {
            self.take_turn(inbox, is_dividing).await;
            let pass = self.advance(inbox, shutdown.is_cancelled() || self.mailbox.is_asked_to_leave())?;
            self.end_pass(pass, inbox);
            // The kernel would keep the replies to a stalled client for minutes.
            let closes = self.close_deadline.is_some() && !self.progress.is_stalled(pass.now);
            if !self.is_ending && (pass.is_shutting_down || closes) {
                self.is_ending = true;
                return Ok(());
            }
            if self.close_deadline.is_some_and(|deadline| deadline <= pass.now) {
                return Err(self.close_reason());
            }
            let wake_at = self.wake_at(pass);
            if wake_at < timer.deadline() {
                timer.as_mut().reset(wake_at);
            }
            // A connection that always has work must still let the other tasks of its thread run.
            tokio::task::consume_budget().await;
            let unsent_bytes = self.outbox.remaining();
            let bytes_max = self.context.budget.bulk_lane.bytes_to_send(self.client.session, unsent_bytes);
            is_dividing = bytes_max < unsent_bytes;
            let request_turn = inbox.account.turn_may_be_due();
            let reply_turn = self.outbox.account.turn_may_be_due();
            tokio::select! {
                biased;
                // Other connections wait for this room.
                () = self.write_turns.granted() => {}
                // Writing comes before reading, because it frees the memory that reading takes.
                written = write_or_flush(&mut writer, &mut self.outbox, bytes_max), if !self.is_all_sent() => {
                    written?;
                    self.on_written::<W>(unsent_bytes, pass);
                    // This arm is always ready while a fast client has a backlog.
                    if pass.reads && let Some(read) = reader.read_buf(&mut inbox.buffer).now_or_never() {
                        self.on_read(read?, inbox)?;
                    }
                }
                () = self.mailbox.wait() => {}
                () = completed(&mut self.read_index) => self.pipeline.read_index_confirmed(),
                (exchange, outcome) = completed(&mut self.token_check) => {
                    self.client.sasl = exchange;
                    self.pipeline.token_checked(outcome);
                }
                () = self.end_turn.granted() => self.propose_final_writes(),
                () = request_turn => {}
                () = reply_turn => {}
                read = reader.read_buf(&mut inbox.buffer), if pass.reads => self.on_read(read?, inbox)?,
                // After the read, so that a client which catches up is still heard.
                turn = completed(&mut self.next_bulk_turn) => self.bulk_turn = Some(turn),
                () = std::future::ready(()), if pass.has_more_work => {}
                // After the read, so that data which arrived while the server was not reading
                // counts as a sign of life.
                () = &mut timer, if self.close_deadline.is_none() => timer.as_mut().reset(self.on_timer(pass, inbox)?),
                () = sleep_until_some(self.permits.retry_at().map(Instant::from_std)), if pass.accepts_requests => {}
                () = sleep_until_some(self.close_deadline) => return Err(self.close_reason()),
                () = shutdown.cancelled(), if !pass.is_shutting_down => {}
            }
        }
    }

    /// Moves each request as far as it can go without waiting.
    fn advance(&mut self, inbox: &mut Inbox, is_shutting_down: bool) -> Result<Pass, ConnectionEnd> {
        let now = Instant::now();
        // Backpressure: a client that does not read its replies gets no further ones.
        self.outbox.begin_pass();
        let outbox_has_space = self.outbox.space() > 0;
        let waited_for_watches = self.waits_for_watches(inbox);
        let accepts_requests = outbox_has_space && self.close_deadline.is_none() && !waited_for_watches;

        // 1. Decode the received frames into the pipeline.
        let unanswered = self.pipeline.len();
        let intake = if accepts_requests { self.queue_requests(inbox)? } else { Intake::Paused };
        // A request is a sign of life, however long it has waited in the inbox.
        if self.pipeline.len() > unanswered && now - self.touched_at >= self.timeout / TOUCHES_PER_TIMEOUT {
            self.touch();
        }

        // 2. Propose writes and answer reads, but only while the session is known to live.
        let may_answer = self.check_lease(now);
        let may_start_more = accepts_requests && may_answer && self.start_requests()?;
        if is_shutting_down && !may_start_more && self.has_answered_all() {
            self.close_mailbox_for_shutdown();
        }

        // 3. Encode the mailbox. The reply to a write releases the reads that wait behind it.
        let has_released_requests = self.encode(may_answer)?;
        if may_answer {
            self.make_up_for_attach(now);
        }

        // 4. Tell all members of the watches that the reads have set.
        self.replicate_due_watches();

        // The capacity depends on the published number of requests, and on the released permits.
        self.publish_statistics(outbox_has_space);
        self.permits.release_completed(&self.pipeline);
        let has_freed_memory = self.release_memory(inbox);
        let has_capacity = self.may_accept_requests();
        let may_decode_more = match intake {
            Intake::NeedsData => false,
            Intake::PipelineFull => has_capacity,
            Intake::NeedsMemory => has_freed_memory,
            Intake::Paused => waited_for_watches && !self.waits_for_watches(inbox),
        };

        // 5. Read only if no whole request waits, or if the client may be blocked in a write.
        let is_open = !is_shutting_down && self.close_deadline.is_none();
        let awaits_request =
            is_open && (inbox.is_within_frame() || (intake == Intake::NeedsData && has_capacity));
        let reads_ahead = is_open && self.outbox.space() == 0;
        let pass = Pass {
            now,
            accepts_requests,
            reads: (awaits_request || reads_ahead) && inbox.make_room(READ_AHEAD_BYTES_MAX),
            awaits_request,
            has_more_work: may_start_more || has_released_requests || may_decode_more,
            is_shutting_down,
        };
        self.progress.update(inbox.is_within_frame() || !self.is_all_sent(), now);
        if self.next_touch_at(pass).is_some_and(|due| due <= now) {
            self.touch();
        }
        Ok(pass)
    }

    /// Whether so many of the client's watches wait for replication that it may set no more.
    fn waits_for_watches(&self, inbox: &Inbox) -> bool {
        let replicator = &self.client.watch_replicator;
        replicator.is_full()
            || (replicator.memory_bytes() > CONNECTION_ALLOWANCE_BYTES && !inbox.account.may_grow(0))
    }

    /// Brings the connection's accounts up to date. Returns whether a request has left them.
    fn release_memory(&mut self, inbox: &mut Inbox) -> bool {
        self.pipeline.shrink();
        self.outbox.update_account(self.pipeline.interleaved_reply_bytes());
        self.outbox.account.end_pass();
        inbox.account.end_pass();
        // The reply to a multi takes no turn, so its request counts until it is sent.
        let unanswered = self.pipeline.len() + usize::from(self.outbox.has_large_message());
        inbox.release_answered(unanswered, self.client.watch_replicator.memory_bytes())
    }

    fn publish_statistics(&mut self, outbox_has_space: bool) {
        self.publish_pending_changes();
        // If the client does not read its replies, only requests in flight count against the other
        // clients.
        self.reported_requests =
            if outbox_has_space { self.pipeline.len() } else { self.pipeline.in_flight_count() };
        self.traffic.publish(self.reported_requests);
        if !self.is_caught_up && self.client.catch_up.is_complete() && self.taken.is_empty() {
            self.is_caught_up = true;
            self.traffic.set_caught_up();
        }
    }

    /// Returns whether requests may be answered. Closes the connection if the lease is lost.
    fn check_lease(&mut self, now: Instant) -> bool {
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
}
