//! Decides what one connection does: requests in, replies and events out.
//!
//! A [`Connection`] has no socket and never waits. Its [`driver`] repeats one *pass*: it tries one
//! read, calls [`Connection::advance`] with the time, and tries one write. No step can starve
//! another, because each pass has all of them:
//!
//! ```text
//! socket ─▶ inbox ─▶ pipeline ─▶ log or replica ─▶ mailbox ─▶ outbox ─▶ socket
//!      read     decode      start                        encode     write
//! ```
//!
//! The *inbox* and the *outbox* hold bytes. The *pipeline* holds the unanswered requests, and the
//! *mailbox* their replies, in the order of the log. A *pool* is a limit that all connections
//! share.
//!
//! * [`phase`] says how far the connection is from its end, and [`closing`] takes it there.
//! * [`deadlines`] has all timeouts and timers.
//! * [`inbox`] buffers the received bytes, and admits them to the pools for requests and uploads.
//! * [`requests`] decodes and starts requests. [`admission`] first admits each write to the log
//!   pool, and each read to the reply pool. [`barriers`] holds back the reads that would be stale.
//! * [`deliveries`] encodes the mailbox, and [`replay`] the missed events in it. [`live_events`]
//!   merges the events of persistent watches into that order, and [`event_progress`] tracks how
//!   far they have come. [`refusal_pace`] slows down a client that repeats refused requests.
//! * [`tls_records`] gives each packet of the outbox its own records, if the client uses TLS.
//! * [`liveness`] decides whether the client is alive, and [`keep_alive`] shows the client that its
//!   member is too. Everything except an early reply is sent in the order of the mailbox.
//!
//! Only starting and encoding need a [time slice](crate::overload::budget). So a connection with a
//! backlog still reads from its client and meets its deadlines, however many others have a backlog
//! too. A long apply does not stop it either: the steps that need the replica are skipped until the
//! apply has ended, and a ping does not need the replica.

mod admission;
mod barriers;
mod calls;
mod closing;
mod deadlines;
mod deliveries;
pub(super) mod driver;
mod event_progress;
mod inbox;
mod keep_alive;
mod live_events;
mod liveness;
mod outbox;
mod phase;
mod receive_window;
mod refusal_pace;
mod replay;
mod requests;
mod tls_records;
mod watch_updates;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use bytes::BytesMut;
use calls::Calls;
use event_progress::EventProgress;
pub(super) use inbox::{Inbox, Next};
use keep_alive::KeepAlive;
use liveness::Liveness;
use machine::EventId;
pub(super) use outbox::Outbox;
use phase::Phase;
use proto::request::Dialect;
use proto::{Request, Xid};
use refusal_pace::RefusalPace;
use tokio::time::Instant;
use watch_updates::WatchUpdates;

use super::client_state::ClientState;
use super::close::ConnectionEnd;
use super::delivery_ack::DeliveryAck;
use super::pipeline::Pipeline;
use super::request_permits::RequestPermits;
use super::session_lease::SessionLease;
use crate::context::ServerContext;
use crate::events::EventReader;
use crate::overload::budget::{Account, LogShare, Priority, Slice, TimeSlice};
use crate::session::ConnectionSlot;
use crate::session::mailbox::{CloseReason, ConnectResponse, Delivery, Mailbox};
use node_telemetry::stats::{self, ConnectionTraffic};

/// A client whose session was just opened or attached.
pub(super) struct ConnectedClient {
    pub(super) session: ConnectResponse,
    /// When its connect request arrived.
    pub(super) arrived: Instant,
    /// Whether the connect response was sent before the attach.
    pub(super) is_response_early: bool,
    /// The `setWatches` requests that were answered before the attach.
    pub(super) answered_lists: Vec<AnsweredList>,
    pub(super) client: ClientState,
    pub(super) mailbox: Arc<Mailbox>,
    /// Deliveries taken from the mailbox after the connect response.
    pub(super) taken: VecDeque<Delivery>,
    /// Holds the connect response or an early reply, unless that is sent already.
    pub(super) outbox: BytesMut,
    /// Its statistics.
    pub(super) traffic: ConnectionTraffic,
    /// Its entry in the registry of connections.
    pub(super) slot: ConnectionSlot,
}

/// A list of watches that was answered before the attach. Its missed events are still due.
pub(super) struct AnsweredList {
    pub(super) xid: Xid,
    /// Its opcode, as on the wire.
    pub(super) op: i32,
    /// The size of its frame.
    pub(super) bytes: usize,
    pub(super) request: Request,
}

/// A connection with a session.
pub(super) struct Connection<'a> {
    context: &'a ServerContext,
    /// The protocol of its port: ZooKeeper's, or ClickHouse Keeper's.
    dialect: Dialect,
    session: ConnectResponse,
    client: ClientState,
    phase: Phase,

    // The path of a request.
    inbox: Inbox,
    pipeline: Pipeline<stats::RequestInfo>,
    /// How many of the first lists of watches have had their reply ahead of their events.
    answered_lists: usize,
    calls: Calls<'a>,
    /// Replies on their way to the mailbox. Empty between two passes.
    replies: Vec<Delivery>,
    mailbox: Arc<Mailbox>,
    /// Deliveries taken from the mailbox and not encoded yet.
    taken: VecDeque<Delivery>,
    outbox: Outbox,
    /// Requests other than pings and lists of watches whose replies are not encoded yet.
    awaited_replies: usize,
    /// Whether the outbox holds a large reply to a write.
    has_large_write_reply: bool,
    refusal_pace: RefusalPace,

    // The events of persistent watches.
    reader: EventReader,
    /// Where the event queues ended just before the mailbox was last taken.
    end_of_events: Option<EventId>,
    event_progress: EventProgress,

    // Resources shared with other connections.
    /// Its CPU time.
    time_slice: TimeSlice,
    /// Its writes in flight, as part of those of all connections.
    log_share: LogShare,
    /// Its part of the limits that the operator has set for requests.
    permits: RequestPermits,
    /// Whether this pass has skipped a step because of a long apply.
    waits_for_replica: bool,
    /// Causes another pass.
    waker: Waker,

    // Liveness, leases and replicated progress.
    /// Whether the client is alive.
    liveness: Liveness,
    /// Whether the member may still answer for the session.
    lease: SessionLease,
    /// Which pings are answered out of order.
    keep_alive: KeepAlive,
    /// Which events the client has evidently received.
    delivery_ack: DeliveryAck,
    /// When its new and removed watches are proposed.
    watch_updates: WatchUpdates,

    /// Its statistics.
    traffic: ConnectionTraffic,
    /// Removes the connection from the registry when it is dropped.
    _slot: ConnectionSlot,
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        context: &'a ServerContext,
        dialect: Dialect,
        connected: ConnectedClient,
        mut inbox: Inbox,
        now: Instant,
    ) -> Self {
        let ConnectedClient {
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
        } = connected;
        let timeout = session.timeout();
        let permits = RequestPermits::new(context.throttle.clone());

        let mut pipeline = Pipeline::new(permits.large_threshold());
        for AnsweredList { xid, op, bytes, request } in answered_lists {
            pipeline.push(xid, Ok(request), bytes, stats::RequestInfo { arrived: now.into_std(), op });
        }

        // The connect request and the early logins no longer need their memory.
        inbox.release_answered(pipeline.len(), 0);

        Self {
            context,
            dialect,
            session,
            phase: Phase::Serving,
            inbox,
            answered_lists: pipeline.len(),
            pipeline: if session.read_only { pipeline.read_only() } else { pipeline },
            calls: Calls::default(),
            replies: Vec::new(),
            taken,
            outbox: Outbox::new(&context.budget.replies, outbox),
            awaited_replies: 0,
            has_large_write_reply: false,
            refusal_pace: RefusalPace::new(timeout, now),
            reader: EventReader::new(
                context.watches.queues.clone(),
                Arc::from(&*client.identities),
                mailbox.waker(),
            ),
            end_of_events: None,
            event_progress: EventProgress::default(),
            waits_for_replica: false,
            time_slice: TimeSlice::new(&context.budget.threads),
            log_share: LogShare::new(&context.budget.log, context.throttle.limits.outstanding),
            permits,
            waker: mailbox.waker(),
            liveness: Liveness::new(timeout, now),
            lease: SessionLease::new(timeout, context.consensus.confirmation_timeout(), arrived),
            keep_alive: KeepAlive::new(timeout, is_response_early, now),
            delivery_ack: DeliveryAck::new(
                now.into_std(),
                timeout,
                client.catch_up.client_zxid(),
                context.budget.delivery_buffer_bytes,
            ),
            watch_updates: WatchUpdates::new(now),
            client,
            mailbox,
            traffic,
            _slot: slot,
        }
    }

    /// Moves each request as far as it can go without waiting. Returns whether another pass can do
    /// more without any event.
    fn advance(&mut self, now: Instant) -> Result<bool, ConnectionEnd> {
        self.check_deadlines(now)?;

        self.settle_credit();
        let intake = self.decode_requests(now)?;
        let waited_for_watches = self.waits_for_watches();
        self.waits_for_replica = false;

        let mut has_more_work = false;
        let priority = if self.awaited_replies > 0 { Priority::Reply } else { Priority::Events };
        if self.time_slice.begin_pass(priority, &self.waker) == Slice::Running {
            let is_held_back = matches!(intake, Intake::PipelineFull | Intake::NeedsMemory);
            let may_client_be_blocked = is_held_back && self.liveness.is_write_blocked();
            self.outbox.begin_pass(may_client_be_blocked);
            has_more_work |= !waited_for_watches && self.start_requests(now)?;
            has_more_work |= self.encode(now)?;
        } else {
            // Only to learn of a close, and of the requests behind a list of watches.
            self.take_deliveries(now);
            if self.time_slice.state() == Slice::Queued && priority == Priority::Events {
                self.answer_list_early();
            }
        }
        self.advance_phase(now)?;

        self.replicate_due_watches(now);
        self.publish_statistics();
        let has_freed_memory = self.release_shares(now);
        self.check_replaced_values(now)?;
        self.plan_io(intake, now);

        let may_decode_more = match intake {
            Intake::NeedsData | Intake::Closed => false,
            Intake::PipelineFull => self.pipeline.has_capacity(),
            Intake::NeedsMemory => has_freed_memory,
        };
        Ok(has_more_work || may_decode_more || (waited_for_watches && !self.waits_for_watches()))
    }

    /// The socket has added `bytes` to the inbox.
    fn on_read(&mut self, bytes: usize, now: Instant) {
        if self.liveness.is_slow(now) {
            self.inbox.upload.transferred_slowly(bytes, now);
        }
        self.inbox.record_read(bytes);
        self.liveness.received(bytes, now);
        self.traffic.bytes_arrived();
        self.touch();

        // A client that fills the buffer has more to send, and that may be of any age.
        if !self.inbox.was_filled()
            && let Some(zxid) = self.delivery_ack.request_read(now.into_std())
        {
            self.client.watch_replicator.events_received(zxid);
        }
    }

    /// Sending needs the lease, because a client library takes any packet as a sign that its
    /// session is alive. The exception is a client that has closed its session.
    fn may_send(&self, now: Instant) -> bool {
        self.lease.covers(now) || self.phase.close_reason() == Some(CloseReason::ClosedByClient)
    }

    /// The stream has taken `bytes` from the outbox, or was flushed.
    fn on_written(&mut self, bytes: usize, now: Instant) {
        let is_all_sent = self.outbox.is_all_sent();
        if self.liveness.is_slow(now) {
            self.outbox.account.transferred_slowly(bytes, now);
        }
        self.keep_alive.sent(now);
        if let Some(zxid) = self.delivery_ack.sent(now.into_std(), bytes, is_all_sent) {
            self.client.watch_replicator.events_received(zxid);
        }
        if is_all_sent {
            self.traffic.all_sent();
        }

        if self.liveness.sent(now) && !self.phase.is_closing() {
            self.touch();
        }
    }

    /// Returns false during a long apply. The task is woken when that has ended.
    fn may_read_replica(&mut self) -> bool {
        self.waits_for_replica = self.waits_for_replica || !self.context.consensus.is_readable(&self.waker);
        !self.waits_for_replica
    }

    /// Keeps the session alive, by reporting it to the leader as active.
    fn touch(&mut self) {
        if !self.session.read_only {
            self.context.consensus.touch(self.client.session);
        }

        // The timestamp of the pass would be too early. The lease relies on the session being in
        // every report that begins after this time.
        let touched_at = Instant::now();
        self.liveness.touched(touched_at);
        self.lease.touched(touched_at);
    }

    /// Releases the resources that are no longer needed. Returns whether a request has freed
    /// memory.
    fn release_shares(&mut self, now: Instant) -> bool {
        let has_unencoded = !self.taken.is_empty() || self.reader.has_cursors();
        let has_backlog =
            self.pipeline.queued_count() > 0 || has_unencoded || self.outbox.has_large_message();
        self.time_slice.end_pass(has_backlog || !self.inbox.buffer.is_empty());

        self.release_log_share(now);
        self.log_share.end_pass();
        self.permits.release_completed(&self.pipeline);
        self.pipeline.shrink();

        self.outbox.update_account(self.pipeline.interleaved_reply_bytes());
        self.outbox.account.end_pass();
        self.inbox.account.end_pass();
        self.inbox.upload.end_pass();

        // Otherwise the applied writes of slow readers would keep fast clients from writing.
        if self.outbox.has_large_message() {
            self.inbox.release_frames(self.taken.iter().filter_map(Delivery::is_short_reply_from_apply));
        }

        // The reply to a multi never queues for memory, so its request counts until it is sent.
        self.has_large_write_reply &= self.outbox.has_large_message();
        let unanswered = self.pipeline.len() + usize::from(self.has_large_write_reply);
        self.inbox.release_answered(unanswered, self.client.watch_replicator.memory_bytes())
    }

    /// Ends the connection of a slow client if unsent replies pin too many values that writes have
    /// replaced.
    fn check_replaced_values(&self, now: Instant) -> Result<(), ConnectionEnd> {
        let is_slow = self.liveness.is_write_blocked() && self.liveness.is_slow(now);
        if is_slow && self.outbox.account.overdraws_pool() && self.outbox.has_replaced_value() {
            return Err(ConnectionEnd::ClosedByServer(CloseReason::SlowReader));
        }
        Ok(())
    }

    /// Decides whether the next pass reads the socket, and notes who waits for whom.
    fn plan_io(&mut self, intake: Intake, now: Instant) {
        let waits_for_slice = self.time_slice.state() != Slice::Running;
        // A ping never fills the buffer. Reading more than that is work like any other.
        let postpones_read = waits_for_slice && self.inbox.was_filled();
        let wants_data = self.phase == Phase::Serving && intake == Intake::NeedsData && !postpones_read;
        let is_reading = wants_data && self.inbox.make_room();
        self.liveness.set_reading(is_reading, self.inbox.is_within_frame(), now);

        let waits_for_memory = [&self.inbox.account, &self.inbox.upload, &self.outbox.account]
            .into_iter()
            .any(Account::is_waiting);
        self.liveness.set_waiting_for_memory(waits_for_memory, now);

        let waits_for_resource =
            waits_for_slice || waits_for_memory || self.waits_for_replica || self.log_share.is_waiting();
        let is_replaying =
            self.reader.has_cursors() || matches!(self.taken.front(), Some(Delivery::MissedEvents(_)));
        let is_delayed = waits_for_resource || is_replaying || self.pipeline.is_reconfig_started();
        self.keep_alive.set_delayed(is_delayed, now);
    }

    fn publish_statistics(&mut self) {
        self.publish_pending_changes(self.client.watch_replicator.pending_changes());
        self.traffic.publish(self.pipeline.len());
        self.traffic.set_listing(self.client.catch_up.listing);
        if self.client.catch_up.is_complete() && self.taken.is_empty() {
            self.traffic.set_caught_up();
        }
    }
}

/// Why no further request was decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Intake {
    /// The inbox has no whole frame.
    NeedsData,
    /// The budget has no room for the next frame.
    NeedsMemory,
    /// The connection has too many unanswered requests.
    PipelineFull,
    /// The connection is closing.
    Closed,
}
