//! Encodes the deliveries of the mailbox, and applies the notices among them.
//!
//! The *mailbox* is the connection's queue of [`Delivery`]s, in the order of the log. A delivery is
//! either a message for the client, such as a reply, or a notice for the connection itself. The
//! connection moves them to `taken`, and encodes them one by one into the *outbox*, its buffer of
//! unsent bytes. For each delivery it:
//!
//! 1. encodes the events of persistent watches that precede it, which wait in
//!    [queues](crate::events) of their own;
//! 2. stops if the delivery must wait, for example until the client's watches are replicated;
//! 3. encodes or applies the delivery. Missed events are read from the history, in several steps.

use std::sync::Arc;

use proto::request::Dialect;
use proto::{Code, Reply, Xid, Zxid};
use tokio::time::Instant;

use super::{Connection, Phase};
use crate::client::catch_up::Due;
use crate::client::close::ConnectionEnd;
use crate::client::pipeline::LocalRequest;
use crate::client::read::count_read;
use crate::overload::budget::PinnedValue;
use crate::session::mailbox::{CloseReason, Delivery, ReplayProgress};

/// The outcome of an attempt to encode the next delivery.
pub(super) enum EncodeStep {
    /// The delivery is handled, as far as the outbox had space.
    Advanced,
    /// There is no delivery, or it must wait.
    Blocked,
    /// A search for events has taken one step, and continues in another pass.
    Interrupted,
}

impl Connection<'_> {
    /// Encodes deliveries until the outbox is full. Returns whether another pass can do more, even
    /// if this one sends nothing.
    pub(super) fn encode(&mut self, now: Instant) -> Result<bool, ConnectionEnd> {
        let mut has_more_work = self.take_deliveries(now);

        while self.outbox.space() > 0 {
            match self.encode_next(now)? {
                // A request may have waited for this delivery.
                EncodeStep::Advanced => has_more_work = true,
                EncodeStep::Blocked => break,
                EncodeStep::Interrupted => return Ok(true),
            }

            if self.taken.is_empty() {
                // Deliveries that arrived while earlier ones were left over woke no task, so they
                // are taken here. That also releases the memory of the earlier ones.
                self.take_deliveries(now);
            }
        }
        Ok(has_more_work)
    }

    /// Encodes the oldest delivery, or queued events that precede it. What is left of a delivery
    /// stays at the front of the queue.
    fn encode_next(&mut self, now: Instant) -> Result<EncodeStep, ConnectionEnd> {
        let Some(next) = self.taken.front() else { return self.encode_last_events() };
        let is_replaying =
            matches!(next, Delivery::MissedEvents(missed) if missed.progress == ReplayProgress::Sending);
        if let Some(place) = next.place()
            && let Some(step) = self.encode_queued_events(place)?
        {
            return Ok(step);
        }

        if self.must_hold_next() {
            // A closed connection does not wait: its client sees a connection loss.
            self.end_if_closing()?;
            // A reply waits for the client's watches, so they do not wait for their pace.
            self.replicate_all_watches();
            return Ok(EncodeStep::Blocked);
        }

        if !self.admit_refusal(now) {
            return Ok(EncodeStep::Blocked);
        }

        // Missed events leave the history only as fast as the client reads them. An elastic outbox
        // takes more, because its client may be blocked in a write.
        if is_replaying && !self.outbox.is_all_sent() && !self.outbox.is_elastic() {
            return Ok(EncodeStep::Blocked);
        }

        let needs_replica =
            matches!(self.taken.front(), Some(Delivery::MissedEvents(_) | Delivery::LateWatches(_)));
        if needs_replica && !self.may_read_replica() {
            return Ok(EncodeStep::Blocked);
        }

        match self.taken.pop_front() {
            None => return Ok(EncodeStep::Blocked),
            Some(Delivery::MissedEvents(mut missed)) => {
                let is_finished = self.replay(&mut missed)?;
                if !is_finished {
                    self.taken.push_front(Delivery::MissedEvents(missed));
                    return Ok(EncodeStep::Interrupted);
                }
            }
            Some(delivery) => self.encode_delivery(delivery, now)?,
        }
        Ok(EncodeStep::Advanced)
    }

    /// Returns false if the next delivery is a refusal that must wait for its pace.
    fn admit_refusal(&mut self, now: Instant) -> bool {
        let is_refusal = |delivery: &&Delivery| delivery.is_refusal(self.mailbox.limit_error);
        self.taken.front().filter(is_refusal).is_none()
            || self.phase != Phase::Serving
            || self.refusal_pace.admit(now, || self.taken.iter().filter(is_refusal).count())
    }

    /// Encodes queued events that follow all deliveries.
    fn encode_last_events(&mut self) -> Result<EncodeStep, ConnectionEnd> {
        // A blocked client gains nothing from events that hold up no request. A closed mailbox
        // drops deliveries, and later events must not pass that gap.
        if self.outbox.is_elastic() || self.phase.is_closing() {
            return Ok(EncodeStep::Blocked);
        }

        if let Some(end) = self.end_of_events
            && let Some(step) = self.encode_queued_events(end)?
        {
            return Ok(step);
        }

        // A remaining cursor belongs to a newer event, for which nobody else wakes the task.
        Ok(if self.reader.has_cursors() { EncodeStep::Advanced } else { EncodeStep::Blocked })
    }

    /// Answers the next `setWatches` ahead of its missed events, which wait for a time slice.
    /// Some libraries send no request before this reply, and only a request shows that their client
    /// is waiting. The reply has no zxid, so it promises no event.
    pub(super) fn answer_list_early(&mut self) {
        let replies = self.taken.iter().filter(|delivery| delivery.is_reply());
        let mut lists = replies.map_while(|reply| match reply {
            Delivery::ListReply { xid, .. } => Some(*xid),
            _ => None,
        });

        if let Some(xid) = lists.nth(self.answered_lists) {
            self.answered_lists += 1;
            self.push_reply(xid, Zxid::ZERO, &Ok(Reply::Empty), None);
        }
    }

    /// Encodes a message, or applies a notice.
    fn encode_delivery(&mut self, delivery: Delivery, now: Instant) -> Result<(), ConnectionEnd> {
        match delivery {
            Delivery::Events(mut events) => {
                self.encode_one_shot_events(&mut events);
                if !events.is_empty() {
                    self.taken.push_front(Delivery::Events(events));
                }
            }
            Delivery::ReaderUpdates(_, updates) => {
                updates.into_iter().for_each(|update| self.reader.update(update));
            }
            Delivery::Reply { xid: Xid::PING, result: Ok(Reply::Empty), .. } => self.encode_ping_reply(),
            Delivery::Reply { xid, zxid, result, pin } => self.encode_reply(xid, zxid, &result, pin),
            // This list was answered early.
            Delivery::ListReply { .. } if self.answered_lists > 0 => self.answered_lists -= 1,
            Delivery::ListReply { xid, zxid } => {
                self.push_reply(xid, self.client.catch_up.zxid_of_list_reply(zxid), &Ok(Reply::Empty), None);
            }
            Delivery::WriteReply { seq, zxid, result } => {
                // The log keeps the order of a session's writes. After a bug there, the client must
                // not receive the wrong reply.
                let info = self.pipeline.complete_write(seq).ok_or(ConnectionEnd::ReplyOutOfOrder)?;
                self.traffic.request_answered(info.xid, info.arrived, zxid, now.into_std());
                let had_large_message = self.outbox.has_large_message();
                self.encode_reply(info.xid, zxid, &result, None);
                self.has_large_write_reply |= !had_large_message && self.outbox.has_large_message();
            }
            Delivery::InterleavedReply { zxid, result } => {
                let (info, request) = self.pipeline.complete_read().ok_or(ConnectionEnd::ReplyOutOfOrder)?;
                if let LocalRequest::Read(read) = &request {
                    count_read(read, &result, &mut self.traffic);
                }

                self.traffic.request_answered(info.xid, info.arrived, zxid, now.into_std());
                if request == LocalRequest::Ping {
                    self.encode_ping_reply();
                } else {
                    self.encode_reply(info.xid, zxid, &result, None);
                }
            }
            Delivery::ReconfigStarted => self.pipeline.reconfig_started(),
            Delivery::LateWatches(watches) => {
                // These watches of an earlier connection were replicated only now. The client may
                // have missed their events, so it no longer counts as up to date.
                self.context.idle_watchers.remove(self.client.session);

                // The missed events go to the end of the queue, because it may hold older events.
                self.catch_up(Due::LateWatches(*watches));
            }
            Delivery::SnapshotInstalled { next_seq } => {
                // Such a write was applied or rejected before the snapshot. Its outcome is unknown.
                if self.pipeline.oldest_write().is_some_and(|seq| seq < next_seq) {
                    return Err(ConnectionEnd::ClosedByServer(CloseReason::SnapshotInstalled));
                }
            }
            // The handshake has taken the connect response, and the caller takes missed events.
            Delivery::Connected(_) | Delivery::ConnectRejected | Delivery::MissedEvents(_) => {
                return Err(ConnectionEnd::ReplyOutOfOrder);
            }
        }
        Ok(())
    }

    /// A ping is answered without the replica's lock, so events of a later transaction may precede
    /// its reply. The reply has the zxid that the events have reached.
    fn encode_ping_reply(&mut self) {
        // A ping that was answered early gets no second reply.
        if !self.keep_alive.take_reply() {
            return;
        }

        let zxid = self.reader.complete_zxid().unwrap_or(Zxid::ZERO);
        self.push_reply(Xid::PING, zxid, &Ok(Reply::Empty), None);
        self.confirm_idleness();
        self.events_encoded_before(self.reader.place());
    }

    /// Encodes an ordinary reply.
    fn encode_reply(
        &mut self,
        xid: Xid,
        zxid: Zxid,
        result: &Result<Reply, Code>,
        pin: Option<Arc<PinnedValue>>,
    ) {
        // A rejected ping may have been answered early.
        if xid == Xid::PING && !self.keep_alive.take_reply() {
            return;
        }

        self.awaited_replies = self.awaited_replies.saturating_sub(1);
        self.push_reply(xid, zxid, result, pin);
    }

    fn push_reply(
        &mut self,
        xid: Xid,
        zxid: Zxid,
        result: &Result<Reply, Code>,
        pin: Option<Arc<PinnedValue>>,
    ) {
        self.delivery_ack.reply_encoded(zxid);
        let bytes = self.outbox.push_reply(xid, zxid, result, pin);
        self.traffic.reply_sent(xid, bytes);
        if result.is_err() {
            self.traffic.error_sent();
        }

        // ClickHouse accepts much larger replies.
        if bytes > self.context.config.clients.frame_bytes && self.dialect == Dialect::ZooKeeper {
            self.warn_large_reply(bytes);
        }
    }

    /// Takes the deliveries, the notices and the close of the mailbox. Returns whether that has
    /// released a request.
    pub(super) fn take_deliveries(&mut self, now: Instant) -> bool {
        // The order matters. Each delivery that precedes this end is in the mailbox by now, and
        // each event that precedes a delivery is queued when the cursors are collected.
        let end_of_events = self.reader.end_of_queues();
        let (closed, notices) = self.mailbox.take_with_notices(&mut self.taken);
        self.reader.collect_cursors();

        self.end_of_events = end_of_events;

        if let Some(reason) = closed {
            self.phase.close(reason, now);
        }

        if notices.is_empty() {
            return false;
        }
        self.on_watch_notices(notices)
    }

    /// Returns whether the next delivery answers an `addWatch` that is not replicated yet. Some
    /// libraries never list such a watch again, so it must outlive this member.
    pub(super) fn awaits_added_watch(&self) -> bool {
        match self.taken.front() {
            // No other request has this reply.
            Some(
                Delivery::Reply { zxid, result: Ok(Reply::NoError), .. }
                | Delivery::InterleavedReply { zxid, result: Ok(Reply::NoError) },
            ) => self.client.watch_replicator.lacks_watch_before(zxid.next()),
            _ => false,
        }
    }

    /// Returns whether the next delivery must wait, and all others with it.
    fn must_hold_next(&self) -> bool {
        match self.taken.front() {
            // The session is about to expire.
            Some(Delivery::MissedEvents(missed)) => missed.progress == ReplayProgress::Failed,
            // A session that its client has closed needs no watches.
            _ if self.phase.close_reason() == Some(CloseReason::ClosedByClient) => false,
            // A client whose write is answered may rely on its earlier watches.
            Some(Delivery::WriteReply { zxid, .. }) => self.client.watch_replicator.lacks_watch_before(*zxid),
            // A watch that apply has removed would return, unless the removal is replicated first.
            Some(Delivery::LateWatches(_)) if self.pipeline.has_interleaved_removal() => {
                !self.client.watch_replicator.is_all_replicated()
            }
            // The client relies on the removal on every member.
            Some(Delivery::InterleavedReply { zxid, .. }) if self.pipeline.completes_removal_next() => {
                self.client.watch_replicator.lacks_watch_before(zxid.next())
            }
            _ => self.awaits_added_watch(),
        }
    }

    /// Most clients have the same size limit as the server. They disconnect when they receive such
    /// a reply, reconnect, and repeat the request.
    fn warn_large_reply(&self, bytes: usize) {
        self.context.metrics.large_replies.inc();
        let session = self.client.session;
        let peer = &self.client.address;
        if self.context.client_limit_log.allows(&"replies") {
            // A reply does not have the path of its request, so look for a znode of its size.
            let bytes_max = self.context.config.clients.frame_bytes;
            let large_znodes = self.context.consensus.read(|machine| machine.near_limits(bytes_max));
            let percent = (bytes * 100 / bytes_max.max(1)) as u64;
            let same_size = large_znodes.iter().find(|znode| znode.percent.abs_diff(percent) <= 1);
            let znode_of_this_size = same_size.map(|znode| znode.path.as_str());
            tracing::warn!(%session, %peer, bytes, znode_of_this_size, "reply is larger than jute.maxbuffer; most clients will disconnect");
        }
    }
}
