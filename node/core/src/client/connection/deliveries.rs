//! Encodes the deliveries of the mailbox, and applies the notices among them.
use bytes::Buf;
use proto::jute::reply::read_zxid;
use proto::limits::CLOSE_TIMEOUT;
use proto::request::Dialect;
use proto::{Reply, Xid};
use tokio::time::Instant;

use super::{Connection, EndTurn};
use crate::client::catch_up::Due;
use crate::client::close::ConnectionEnd;
use crate::client::encode;
use crate::client::pipeline::LocalRequest;
use crate::client::read::count_read;
use crate::session::event_block::Events;
use crate::session::mailbox::{CloseReason, Delivery};

impl Connection<'_> {
    /// Encodes deliveries until the outbox is full. Returns whether the pipeline may allow more
    /// requests without a message to the client.
    pub(super) fn encode(&mut self, may_answer: bool) -> Result<bool, ConnectionEnd> {
        let mut more = false;
        let mut reason = self.take_deliveries(&mut more);
        let now = std::time::Instant::now();
        loop {
            if self.taken.is_empty() {
                // Deliveries that arrived while earlier ones were left over woke no task, so they
                // are taken here. That also releases the memory of the earlier ones.
                reason = self.take_deliveries(&mut more);
            }
            if self.outbox.space() == 0 {
                break;
            }
            if self.must_hold_next(may_answer, reason) {
                // A closed connection does not wait: its client sees a connection loss.
                return reason.map_or(Ok(more), |reason| Err(ConnectionEnd::ClosedByServer(reason)));
            }
            let Some(delivery) = self.taken.pop_front() else { break };
            match delivery {
                Delivery::MissedEvents(mut events) => {
                    if self.replay(&mut events, may_answer)? {
                        // Its memory has counted as a reply, and it may have had no event to send.
                        more = true;
                        continue;
                    }
                    self.taken.push_front(Delivery::MissedEvents(events));
                    break;
                }
                Delivery::ListReply { xid, zxid } => {
                    let zxid = self.client.catch_up.zxid_of_list_reply(zxid);
                    self.taken.push_front(Delivery::Reply { xid, zxid, result: Ok(Reply::Empty) });
                    continue;
                }
                Delivery::Reply { xid: Xid::PING, zxid, .. } => {
                    if !self.keep_alive.take_reply() {
                        continue;
                    }
                    self.delivery_ack.reply_encoded(zxid);
                    self.confirm_idleness();
                }
                Delivery::Events(events) => {
                    self.encode_events(events);
                    continue;
                }
                Delivery::Reply { zxid, .. } | Delivery::WriteReply { zxid, .. } => {
                    self.delivery_ack.reply_encoded(zxid);
                }
                Delivery::InterleavedReply { zxid, result } => {
                    let (info, request) =
                        self.pipeline.complete_read().ok_or(ConnectionEnd::ReplyOutOfOrder)?;
                    let result = result.unwrap_or_else(|| Err(self.client.reject_watch()));
                    if let LocalRequest::Read(read) = &request {
                        count_read(read, &result, &mut self.traffic);
                    }
                    let xid = if request == LocalRequest::Ping { Xid::PING } else { info.xid };
                    self.traffic.request_answered(info.xid, info.arrived, zxid, now);
                    self.taken.push_front(Delivery::Reply { xid, zxid, result });
                    continue;
                }
                Delivery::ReconfigStarted => {
                    self.pipeline.reconfig_started();
                    more = true;
                    continue;
                }
                Delivery::LateWatches(watches) => {
                    // The client was taken to have missed nothing, but not for these watches.
                    self.context.idle_listeners.remove(self.client.session);
                    // The events are queued after all that waits, because some of the waiting
                    // events are older.
                    self.catch_up(Due::LateWatches(*watches));
                    // A closed mailbox drops them.
                    self.final_zxid = None;
                    continue;
                }
                // One of the client's writes was applied or rejected before the snapshot, and its
                // outcome is unknown.
                Delivery::SnapshotInstalled { next_seq }
                    if self.pipeline.oldest_write().is_some_and(|seq| seq < next_seq) =>
                {
                    return Err(ConnectionEnd::ClosedByServer(CloseReason::SnapshotInstalled));
                }
                Delivery::SnapshotInstalled { .. } => continue,
                Delivery::Connected(_) | Delivery::ConnectRejected => {}
            }
            let bytes = encode::write_delivery(
                &mut self.outbox,
                delivery,
                &mut self.pipeline,
                &mut self.traffic,
                now,
            )
            .map_err(|encode::OutOfOrder| ConnectionEnd::ReplyOutOfOrder)?;
            // ClickHouse accepts much larger replies.
            if bytes > self.context.config.clients.frame_bytes && self.dialect == Dialect::ZooKeeper {
                self.warn_large_reply(bytes);
            }
        }
        match reason {
            None => Ok(more),
            Some(CloseReason::SlowReader) => Err(ConnectionEnd::ClosedByServer(CloseReason::SlowReader)),
            Some(reason) if self.taken.is_empty() && self.is_all_sent() => {
                Err(ConnectionEnd::ClosedByServer(reason))
            }
            Some(_) => {
                // Other sessions must not wait until this client has read its last replies.
                if !self.end_turn.is_waiting() {
                    self.end_turn = EndTurn::None;
                }
                self.close_deadline.get_or_insert_with(|| Instant::now() + CLOSE_TIMEOUT);
                Ok(more)
            }
        }
    }

    /// Encodes live events until the outbox is full, and puts the rest back.
    fn encode_events(&mut self, mut events: Events) {
        self.delivery_ack.event_encoded();
        while self.outbox.space() > 0
            && let Some(frame) = events.pop()
        {
            // The client takes the zxid of a reply as seen, and would not ask for this event again.
            // Only a read-only session may have seen more than this member.
            debug_assert!(
                self.is_local || frame.get(4..).and_then(read_zxid) > Some(self.delivery_ack.last_reply()),
                "an event follows a reply that shows its change"
            );
            encode::write_event(&mut self.outbox, frame, &mut self.traffic);
        }
        if !events.is_empty() {
            self.taken.push_front(Delivery::Events(events));
        }
    }

    /// Takes from the mailbox, and returns the reason if it is closed. Sets `more` if that has
    /// released a request.
    fn take_deliveries(&mut self, more: &mut bool) -> Option<CloseReason> {
        let (reason, notices) = self.mailbox.take_with_notices(&mut self.taken);
        *more |= !notices.is_empty() && self.on_watch_notices(notices);
        reason
    }

    /// Returns whether the next delivery must wait, and all others with it.
    fn must_hold_next(&self, may_answer: bool, closed: Option<CloseReason>) -> bool {
        match self.taken.front() {
            // A session that its client has closed needs no watches and no lease.
            _ if closed == Some(CloseReason::ClosedByClient) => false,
            // A client whose write is answered may rely on its earlier watches.
            Some(Delivery::WriteReply { zxid, .. }) => self.client.watch_replicator.lacks_watch_before(*zxid),
            // Apply may have answered this read long after the connection last checked its lease.
            Some(Delivery::InterleavedReply { .. }) if !may_answer => true,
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
        let (session, peer) = (self.client.session, &self.client.address);
        if self.context.client_limit_log.allows(&"replies") {
            // A reply does not have the path of its request, but its size tells.
            let bytes_max = self.context.config.clients.frame_bytes;
            let near = self.context.consensus.read(|machine| machine.near_limits(bytes_max));
            let percent = (bytes * 100 / bytes_max.max(1)) as u64;
            let alike = near.iter().find(|it| it.percent.abs_diff(percent) <= 1);
            let znode_of_this_size = alike.map(|it| it.path.as_str());
            tracing::warn!(%session, %peer, bytes, znode_of_this_size, "reply is larger than jute.maxbuffer; most clients will disconnect");
        }
    }

    /// Returns whether the socket has accepted all encoded data.
    pub(super) fn is_all_sent(&self) -> bool {
        !self.outbox.has_remaining() && !self.needs_flush
    }

    pub(super) fn close_reason(&mut self) -> ConnectionEnd {
        self.taken.clear();
        self.final_zxid = None;
        ConnectionEnd::ClosedByServer(self.mailbox.take(&mut self.taken).unwrap_or(CloseReason::SlowReader))
    }
}
