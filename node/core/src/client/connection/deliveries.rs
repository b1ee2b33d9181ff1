//! Encodes the deliveries of the mailbox, and applies the notices among them.
use proto::jute::reply::{read_event, read_zxid};
use proto::request::Dialect;
use proto::{Code, Reply, Xid, Zxid};
use tokio::time::Instant;

use super::Connection;
use crate::client::catch_up::Due;
use crate::client::close::ConnectionEnd;
use crate::client::pipeline::LocalRequest;
use crate::client::read::count_read;
use crate::session::event_block::Events;
use crate::session::mailbox::{CloseReason, Delivery};

/// The length prefix of a frame.
const LENGTH_BYTES: usize = 4;

/// The outcome of an attempt to encode the next delivery.
enum EncodeStep {
    /// The delivery is handled, as far as the outbox had space.
    Advanced,
    /// There is no delivery, or it must wait.
    Blocked,
    /// A replay of missed events has taken one step, and continues in another pass.
    ReplayUnfinished,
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
                EncodeStep::ReplayUnfinished => return Ok(true),
            }

            if self.taken.is_empty() {
                // Deliveries that arrived while earlier ones were left over woke no task, so they
                // are taken here. That also releases the memory of the earlier ones.
                self.take_deliveries(now);
            }
        }
        Ok(has_more_work)
    }

    /// Encodes the oldest delivery. What is left of it stays at the front of the queue.
    fn encode_next(&mut self, now: Instant) -> Result<EncodeStep, ConnectionEnd> {
        if self.must_hold_next() {
            // A closed connection does not wait: its client sees a connection loss.
            self.end_if_closing()?;
            return Ok(EncodeStep::Blocked);
        }

        // Missed events leave the history only as fast as the client reads them.
        let is_replaying =
            matches!(self.taken.front(), Some(Delivery::MissedEvents(missed)) if missed.has_begun);
        if is_replaying && !self.outbox.is_all_sent() {
            return Ok(EncodeStep::Blocked);
        }

        match self.taken.pop_front() {
            None => return Ok(EncodeStep::Blocked),
            Some(Delivery::MissedEvents(mut missed)) => {
                let is_finished = self.replay(&mut missed)?;
                if !is_finished {
                    self.taken.push_front(Delivery::MissedEvents(missed));
                    return Ok(EncodeStep::ReplayUnfinished);
                }
            }
            Some(delivery) => self.encode_delivery(delivery, now)?,
        }
        Ok(EncodeStep::Advanced)
    }

    /// Encodes a message, or applies a notice.
    fn encode_delivery(&mut self, delivery: Delivery, now: Instant) -> Result<(), ConnectionEnd> {
        match delivery {
            Delivery::Events(events) => self.encode_events(events),
            Delivery::Reply { xid, zxid, result } => self.encode_reply(xid, zxid, &result),
            Delivery::ListReply { .. } if self.answered_lists > 0 => self.answered_lists -= 1,
            Delivery::ListReply { xid, zxid } => {
                self.encode_reply(xid, self.client.catch_up.zxid_of_list_reply(zxid), &Ok(Reply::Empty));
            }
            Delivery::WriteReply { seq, zxid, result } => {
                // The log keeps the order of a session's writes. After a bug there, the client must
                // not receive the wrong reply.
                let info = self.pipeline.complete_write(seq).ok_or(ConnectionEnd::ReplyOutOfOrder)?;
                self.traffic.request_answered(info.xid, info.arrived, zxid, now.into_std());
                self.encode_reply(info.xid, zxid, &result);
            }
            Delivery::InterleavedReply { zxid, result } => {
                let (info, request) = self.pipeline.complete_read().ok_or(ConnectionEnd::ReplyOutOfOrder)?;
                let result = result.unwrap_or_else(|| Err(self.client.reject_watch()));
                if let LocalRequest::Read(read) = &request {
                    count_read(read, &result, &mut self.traffic);
                }

                let xid = if request == LocalRequest::Ping { Xid::PING } else { info.xid };
                self.traffic.request_answered(info.xid, info.arrived, zxid, now.into_std());
                self.encode_reply(xid, zxid, &result);
            }
            Delivery::ReconfigStarted => self.pipeline.reconfig_started(),
            Delivery::LateWatches(watches) => {
                // These watches of an earlier connection were replicated only now. The client may
                // have missed their events, so it no longer counts as up to date.
                self.context.idle_listeners.remove(self.client.session);

                // The missed events go to the end of the queue, because it may hold older events.
                self.catch_up(Due::LateWatches(*watches));

                // A closed mailbox drops the missed events, so no zxid is known to be complete.
                self.phase.set_final_zxid(None);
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

    fn encode_reply(&mut self, xid: Xid, zxid: Zxid, result: &Result<Reply, Code>) {
        // A ping that was answered early gets no second reply.
        if xid == Xid::PING && !self.keep_alive.take_reply() {
            return;
        }

        self.delivery_ack.reply_encoded(zxid);
        if xid == Xid::PING {
            self.confirm_idleness();
        }

        let bytes = self.outbox.push_reply(xid, zxid, result);
        self.traffic.reply_sent(xid, bytes);
        if result.is_err() {
            self.traffic.error_sent();
        }

        // ClickHouse accepts much larger replies.
        if bytes > self.context.config.clients.frame_bytes && self.dialect == Dialect::ZooKeeper {
            self.warn_large_reply(bytes);
        }
    }

    /// Encodes live events until the outbox is full, and puts the rest back.
    fn encode_events(&mut self, mut events: Events) {
        self.delivery_ack.event_encoded();
        while self.outbox.space() > 0
            && let Some(frame) = events.pop()
        {
            self.outbox.push_frame(frame);
            self.traffic.events_sent(1, frame.len());

            let body = frame.get(LENGTH_BYTES..).unwrap_or_default();
            if let Some(zxid) = read_zxid(body)
                && let Some((kind, path)) = read_event(body)
            {
                let is_missed = false;
                self.traffic.event_encoded(zxid, kind, path, is_missed);
            }

            // The client takes the zxid of a reply as seen, and would not ask for this event again.
            // Only a read-only session may have seen more than this member.
            debug_assert!(
                self.session.read_only || read_zxid(body) > Some(self.delivery_ack.last_reply()),
                "an event follows a reply that shows its change"
            );
        }
        if !events.is_empty() {
            self.taken.push_front(Delivery::Events(events));
        }
    }

    /// Takes the deliveries, the notices and the close of the mailbox. Returns whether that has
    /// released a request.
    pub(super) fn take_deliveries(&mut self, now: Instant) -> bool {
        let (closed, notices) = self.mailbox.take_with_notices(&mut self.taken);
        if let Some(reason) = closed {
            self.phase.close(reason, now);
        }

        if notices.is_empty() {
            return false;
        }
        self.on_watch_notices(notices)
    }

    /// Returns whether the next delivery must wait, and all others with it.
    fn must_hold_next(&self) -> bool {
        match self.taken.front() {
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
            _ => false,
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
