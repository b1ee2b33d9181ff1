//! Starts the client's requests: proposes writes, and answers reads.
//!
//! Each pass of the connection's loop has two steps here:
//!
//! 1. `decode_requests` moves whole frames from the *inbox*, the receive buffer, into the
//!    *pipeline*, which keeps the unanswered requests in order.
//! 2. `start_requests` takes the next [`Step`] of the pipeline for as long as the limits allow. A
//!    write is proposed to the log. A *local* request, such as a read, is answered from this
//!    member's replica. A read between two writes is *interleaved*: it is handed over to apply,
//!    which answers it right after the first write.
//!
//! All replies enter the connection's *mailbox*, from which a later step encodes them.

use std::ops::ControlFlow;

use bytes::Bytes;
use consensus::Proposal;
use machine::Machine;
use proto::jute::{Malformed, frame, request};
use proto::limits::{CHILDREN_PER_LOCK_MAX, READS_PER_LOCK_MAX};
use proto::request::{Dialect, WatcherType};
use proto::{Code, OpCode, Reply, Request, Seq, Text, Xid};
use tokio::time::Instant;

use super::admission::admit_reply;
use super::outbox::SMALL_SEND_BYTES;
use super::{Connection, Intake, Next};
use crate::client::catch_up::{Due, catch_up};
use crate::client::close::ConnectionEnd;
use crate::client::own_requests;
use crate::client::pipeline::{LocalRequest, Step};
use crate::client::read::{AnswerSettings, answer, interleaved};
use crate::context::ServerContext;
use crate::overload::throttle::full_disks::adds_data;
use crate::overload::throttle::limit_error;
use crate::session::mailbox::{Delivery, WaitingReads};
use node_telemetry::recorder::series::WriteStage;
use node_telemetry::stats;

/// The wait at the connection is measured for one in this many writes.
const WRITES_PER_SAMPLE: u64 = 16;

impl Connection<'_> {
    /// Decodes what has arrived, unless the connection is closing.
    pub(super) fn decode_requests(&mut self, now: Instant) -> Result<Intake, ConnectionEnd> {
        if self.phase.is_closing() {
            return Ok(Intake::Closed);
        }
        let unanswered = self.pipeline.len();
        let intake = self.queue_requests(now)?;

        // A request is a sign of life, however long it has waited in the inbox.
        if self.pipeline.len() > unanswered && self.liveness.touch_ages_at() <= now {
            self.touch();
        }
        Ok(intake)
    }

    /// Parses the received frames and queues their requests.
    pub(super) fn queue_requests(&mut self, now: Instant) -> Result<Intake, ConnectionEnd> {
        let bytes_max = self.context.config.clients.frame_bytes;
        let frame_bytes_max = match self.dialect {
            Dialect::ZooKeeper => bytes_max,
            Dialect::Keeper { request_bytes_max, .. } => request_bytes_max,
        };

        // All frames have arrived by now, so they can share one read index.
        let mut read_index = None;
        while self.pipeline.has_capacity() {
            if let Some(bytes) = frame::next_length(&self.inbox.buffer) {
                self.permits.acquire_large(bytes, &self.context.metrics)?;
            }
            // A request that cannot start must not take memory for which others wait.
            let waker = Some(&self.waker).filter(|_| !self.outbox.is_on_credit);
            let frame = match self.inbox.next_request(frame_bytes_max, waker, now)? {
                Next::Frame(frame) => frame,
                Next::Incomplete => return Ok(Intake::NeedsData),
                Next::HeldBack => return Ok(Intake::NeedsMemory),
            };

            let bytes = frame.len();
            self.traffic.packet_received(bytes);
            let (xid, op, body) =
                request::read_header(frame).map_err(|Malformed| ConnectionEnd::MalformedHeader)?;
            let request = own_requests::read_body(self.context, self.dialect, op, body)
                .and_then(|request| request.require_level(self.context.consensus.feature_level()));
            self.permits.large_request_received();
            match request {
                Ok(Request::Ping) => self.keep_alive.ping_received(),
                // After a failover, all watchers send these, so they do not raise the priority.
                Ok(Request::SetWatches(_)) => {}
                _ => self.awaited_replies += 1,
            }

            // A client in read-only mode has asked for answers without a quorum.
            let barrier = request.as_ref().ok().filter(|_| !self.session.read_only).and_then(|request| {
                self.calls.barriers.add_for(self.context, self.client.session, request, &mut read_index)
            });
            self.pipeline.push(xid, request, bytes, stats::RequestInfo { arrived: now.into_std(), op });
            if let Some(barrier) = barrier {
                self.pipeline.hold_last(barrier);
            }

            // Only the port for ClickHouse Keeper's protocol accepts a frame of this size.
            if bytes > bytes_max && op != OpCode::MultiRead.to_wire() {
                self.client.report_large_request(bytes);
                self.pipeline.reject_last(xid, |op, body| {
                    let write =
                        request::read_write(op, body.clone()).map_err(|Malformed| Code::MarshallingError)?;
                    limit_error::reject(Code::BadArguments, &write)
                });
            }
        }
        Ok(Intake::PipelineFull)
    }

    /// Starts the requests that the pipeline allows, with at most one read lock on the replica.
    /// Returns whether more may be allowed.
    pub(super) fn start_requests(&mut self, now: Instant) -> Result<bool, ConnectionEnd> {
        if self.phase.is_closing() || !self.lease.is_valid() || self.outbox.is_on_credit {
            return Ok(false);
        }

        let timeout = self.session.timeout();
        while self.permits.may_start(&mut self.pipeline, timeout, &self.context.metrics, now.into_std())? {
            if self.client.must_authenticate {
                self.pipeline.reject_unauthenticated(Code::SessionClosedRequireSaslAuth);
            }
            if self.answer_ping(now) {
                continue;
            }
            if self.pipeline.queued_count() == 0 || !self.may_read_replica() {
                break;
            }

            if self.context.full_disks.rejects() {
                self.reject_new_data();
            }

            if !self.admit_catch_up() {
                break;
            }
            let Some(log_bytes) = self.admit_to_log() else {
                // ZooKeeper would read this write only later, and take it for a sign of life then.
                if self.liveness.touch_ages_at() <= now {
                    self.touch();
                }
                break;
            };

            let first = self.pipeline.first_queued();
            match self.pipeline.next_step() {
                None if self.interleave_reads() => {}
                None => break,
                Some(Step::Propose { seq, op, body }) => {
                    self.log_share.proposed(seq, log_bytes, now);
                    self.permits.acquire();
                    let is_sampled = seq.get() % WRITES_PER_SAMPLE == 1;
                    if is_sampled && let Some(first) = first {
                        // `first.arrived` holds the time of arrival and the opcode.
                        let waited = now.into_std() - first.arrived.arrived;
                        self.context.recorder.stages.add(WriteStage::Connection, waited);
                    }
                    self.propose(seq, op, body);
                }
                Some(Step::ReplicateRemovals(removals)) => {
                    self.permits.acquire();
                    self.remove_watches(&removals);
                }
                Some(Step::CheckToken(token)) => self.check_token(token),
                Some(Step::Explain(question)) => self.explain(question),
                Some(Step::AnswerLocal) => return Ok(self.answer_local_requests(now)),
            }
        }
        Ok(false)
    }

    /// The bytes for which local requests may be answered; the last reply may exceed them.
    ///
    /// A client that does not read its replies gets no further ones. But it may only be behind with
    /// its events, so its writes and logins still take effect, and a ping does not hold them up.
    fn reply_space(&self) -> usize {
        let unencoded = self.mailbox.reply_bytes();
        let is_urgent =
            self.pipeline.logs_in_next() || matches!(self.pipeline.first_local(), Some(LocalRequest::Ping));
        let has_room_for_one = is_urgent && unencoded < SMALL_SEND_BYTES;
        self.outbox.space().saturating_sub(unencoded).max(usize::from(has_room_for_one))
    }

    /// Answers the next request without the replica's lock, if it is a ping that waits for nothing.
    fn answer_ping(&mut self, now: Instant) -> bool {
        let is_ping = matches!(self.pipeline.first_local(), Some(LocalRequest::Ping));
        if !is_ping || self.client.catch_up.is_due() || self.reply_space() == 0 {
            return false;
        }
        let Some((info, _)) = self.pipeline.take_local_request() else { return false };

        let zxid = self.context.watches.last_zxid();
        self.traffic.request_answered(info.xid, info.arrived, zxid, now.into_std());
        self.mailbox.extend([Delivery::Reply { xid: Xid::PING, zxid, result: Ok(Reply::Empty), pin: None }]);
        true
    }

    /// Hands the reads before the next write over to apply. Returns whether that write may start
    /// now.
    fn interleave_reads(&mut self) -> bool {
        let Self { context, client, pipeline, mailbox, outbox, .. } = self;
        let Some(count) = pipeline.reads_before_write() else { return false };
        let watcher = client.watcher.id();
        let session = client.session;
        let has_reconnected = client.catch_up.has_reconnected();
        let expected_bytes = pipeline.interleaved_reply_bytes();
        outbox.update_account(expected_bytes);

        let hand_over = |after, requests: &[LocalRequest], bytes| {
            let reads = requests.iter().map(|request| interleaved(client, &context.config.auth, request));
            let Some(reads) = reads.collect() else { return false };
            // Apply cannot wait for memory, so the replies must have their room now.
            let has_room = expected_bytes + bytes <= SMALL_SEND_BYTES || outbox.account.may_grow(bytes);
            has_room && mailbox.leave_to_apply(WaitingReads { after, reads, watcher, has_reconnected })
        };
        context.consensus.read(|machine| {
            pipeline.interleave(count, |read| machine.estimate_reply(read, session), hand_over)
        })
    }

    /// Rejects the next request without the log, if it is a write that adds data.
    fn reject_new_data(&mut self) {
        let ServerContext { consensus, full_disks, metrics, .. } = self.context;
        let is_rejected = self.pipeline.reject_write_with(|op, body| {
            let write = request::read_write(op, body.clone()).ok()?;
            let is_rejected = consensus.read(|machine| adds_data(machine, &write));
            is_rejected.then(|| limit_error::reject(self.mailbox.limit_error, &write))
        });
        if !is_rejected {
            return;
        }
        metrics.writes_rejected.inc();

        // A watch update is a small entry, which shows whether the disks are still full.
        if full_disks.take_probe() {
            self.client.watch_replicator.request_update();
        }
    }

    /// Proposes a write. Missed events precede its reply. The client's earlier watches are proposed
    /// first, because that reply waits until they are replicated.
    fn propose(&mut self, seq: Seq, op: OpCode, body: Bytes) {
        self.catch_up(Due::BeforeReply);
        self.replicate_all_watches();
        self.context.consensus.propose(Proposal::Write {
            session: self.client.session,
            attachment: self.session.attachment,
            seq,
            identities: self.client.identities.clone(),
            op,
            body,
        });
    }

    /// Answers requests until their replies fill the outbox. Returns false if the next one must
    /// wait for the socket or for memory.
    fn answer_local_requests(&mut self, now: Instant) -> bool {
        let space = self.reply_space();
        let is_overdue = self.liveness.is_overdue();
        let Self { context, client, pipeline, mailbox, outbox, replies, traffic, calls, waker, .. } = self;
        if space == 0 {
            return false;
        }

        let settings = AnswerSettings {
            auth: &context.config.auth,
            pinned_values: &context.budget.pinned_values,
            pinned_bytes_min: outbox.pinned_bytes_min(),
            limit_error: mailbox.limit_error,
        };
        let mut may_continue = true;
        let mut reply_bytes = 0;
        // The number of replies that `reply_bytes` includes.
        let mut measured = 0;
        let first_read = traffic.mark_reads();
        context.consensus.read(|machine| {
            let mut reads = 0;
            while reads < READS_PER_LOCK_MAX {
                if client.must_authenticate {
                    pipeline.reject_unauthenticated(Code::SessionClosedRequireSaslAuth);
                }
                // A long list of children takes several locks. Their number has a limit, because
                // writes in between undo some of the work.
                if let Some(read) = pipeline.first_read()
                    && let Some(children) = machine.prepare_read(read, client.as_identities())
                    && calls.preparing_passes < children / CHILDREN_PER_LOCK_MAX
                {
                    calls.preparing_passes += 1;
                    break;
                }

                may_continue =
                    admit_reply(machine, client, pipeline.first_local(), outbox, waker, is_overdue);
                if !may_continue {
                    break;
                }
                calls.preparing_passes = 0;

                let Some((info, request)) = pipeline.take_local_request() else { break };
                reads += request.reads();
                traffic.request_answered(info.xid, info.arrived, machine.last_zxid(), now.into_std());
                let outcome = answer(machine, client, traffic, settings, info, request, replies);
                reply_bytes += replies.iter().skip(measured).map(Delivery::estimated_bytes).sum::<usize>();
                measured = replies.len();

                if let ControlFlow::Break(reason) = outcome {
                    pipeline.close();
                    mailbox.extend(replies.drain(..));
                    mailbox.close(reason);
                    return;
                }
                if reply_bytes >= space || outbox.is_on_credit {
                    break;
                }
            }

            // The lock is still held, so later transactions find the new watches, and their events
            // follow these replies.
            client.register_watches(machine);
            mailbox.extend(replies.drain(..));
        });

        traffic.reads_took(first_read, now.elapsed());
        may_continue
    }

    /// Proposes the last writes of a client that closed its session and disconnected. Some clients
    /// do not wait for the reply.
    pub(super) fn propose_final_writes(&mut self) {
        // A client that must still authenticate may not write.
        if self.client.must_authenticate {
            return;
        }
        for step in self.pipeline.take_final_writes() {
            if let Step::Propose { seq, op, body } = step {
                self.propose(seq, op, body);
            }
        }
    }

    fn remove_watches(&mut self, removals: &[(Text, WatcherType)]) {
        // The removed watch may be among those whose missed events are still to be sent.
        self.catch_up(Due::BeforeReply);
        let zxid = self.context.consensus.read(Machine::last_zxid);
        self.client.remove_watches(zxid, removals);
        self.replicate_all_watches();
        if self.client.watch_replicator.is_all_replicated() {
            self.pipeline.removals_applied();
        }
    }

    /// Sends a reconnected client the events that it missed, if they are due.
    pub(super) fn catch_up(&mut self, due: Due) {
        catch_up(&self.context.consensus, &mut self.client, &self.mailbox, due);
    }
}
