//! Sends the events that happen while the client is connected, each once and in order.
//!
//! Events of one-shot watches come from the *mailbox*, the connection's queue of replies. Those of
//! persistent watches come from the [event queues](crate::events). The connection's
//! [`EventReader`] knows how far it has come in the order of all events. An event is *withheld* if
//! the client may not read its znode.

use std::collections::VecDeque;
use std::sync::Arc;

use machine::{AclCheckCache, EventId, Identities, WatchEvent, permits};
use proto::{Acl, ArcSlice, EventKind, Id, Permissions, Zxid};

use super::deliveries::EncodeStep;
use super::{Connection, Outbox};
use crate::client::client_state::ClientState;
use crate::client::close::ConnectionEnd;
use crate::events::{Event, EventReader, EventsDropped};
use crate::session::mailbox::CloseReason;
use node_telemetry::recorder::connections::{NoticeKind, SentEvent};
use node_telemetry::stats::ConnectionTraffic;

impl Connection<'_> {
    /// Encodes some events of persistent watches that precede `end`. Returns `None` if none is
    /// left.
    pub(super) fn encode_queued_events(&mut self, end: EventId) -> Result<Option<EncodeStep>, ConnectionEnd> {
        let batch = match self.reader.next_before(end) {
            Ok(Some(batch)) => batch,
            Ok(None) => {
                self.reader.advance_to(end);
                return Ok(None);
            }
            Err(EventsDropped) => return Err(ConnectionEnd::ClosedByServer(CloseReason::EventsDropped)),
        };

        let (reader, mut sender) = self.event_sender();
        batch.send_while(|event, path_hash| {
            sender.send_queued(event, path_hash);
            reader.advance_to(event.id.successor());
            sender.outbox.space() > 0
        });

        // Withheld events do not fill the outbox, and yet the pass must end.
        let counts = sender.counts;
        self.count_events(counts);
        Ok(Some(if counts.withheld > 0 { EncodeStep::Interrupted } else { EncodeStep::Advanced }))
    }

    /// Encodes events of one-shot watches, up to the first that a persistent watch may precede.
    pub(super) fn encode_one_shot_events(&mut self, events: &mut VecDeque<Arc<Event>>) {
        let (reader, mut sender) = self.event_sender();
        while let Some(event) = events.pop_front() {
            if !reader.has_passed(event.id) {
                sender.send(&event);
                reader.advance_to(event.id.successor());
            }
            if reader.has_cursors() || sender.outbox.space() == 0 {
                break;
            }
        }

        let counts = sender.counts;
        self.count_events(counts);
    }

    fn event_sender(&mut self) -> (&mut EventReader, EventSender<'_>) {
        let sender = EventSender {
            // Only a read-only session may have seen more than this member.
            last_reply: if self.session.read_only { Zxid::ZERO } else { self.delivery_ack.last_reply() },
            identities: self.reader.identities(),
            client: &mut self.client,
            outbox: &mut self.outbox,
            traffic: &mut self.traffic,
            acl_checks: AclCheckCache::default(),
            counts: EventCounts::default(),
        };
        (&mut self.reader, sender)
    }

    fn count_events(&mut self, counts: EventCounts) {
        if counts.sent > 0 {
            self.traffic.events_sent(counts.sent, counts.bytes);
            self.delivery_ack.event_encoded();
            self.context.metrics.watches.events_fired.inc_by(counts.sent as u64);
        }
        self.event_progress.has_new_deletion |= counts.has_deletion;
        self.events_encoded_before(self.reader.place());
    }
}

/// Adds consecutive events to the outbox, if the client may read their znodes.
struct EventSender<'a> {
    client: &'a mut ClientState,
    outbox: &'a mut Outbox,
    traffic: &'a mut ConnectionTraffic,
    /// The identities that the client had when the events happened.
    identities: Arc<[Id]>,
    /// The results of permission checks, so that events with the same ACL need only one.
    acl_checks: AclCheckCache<()>,
    /// The newest zxid that the client has seen. Each event must be newer.
    last_reply: Zxid,
    counts: EventCounts,
}

#[derive(Clone, Copy, Default)]
struct EventCounts {
    sent: usize,
    /// The bytes of their frames.
    bytes: usize,
    withheld: usize,
    /// Whether any of them, sent or withheld, is a deletion.
    has_deletion: bool,
}

impl EventSender<'_> {
    fn send(&mut self, event: &Event) {
        if self.admit(event.id, event.acl.as_ref(), event.path_hash, None) {
            self.outbox.push_frame(&event.frame);
            self.counts.bytes += event.frame.len();
        }
    }

    fn send_queued(&mut self, WatchEvent { id, path, acl }: WatchEvent<'_>, path_hash: u32) {
        if self.admit(id, acl, path_hash, Some(path)) {
            self.counts.bytes += self.outbox.push_event(Some(id.zxid), id.kind, path);
        }
    }

    /// Returns whether the client may receive an event, and records the decision.
    fn admit(
        &mut self,
        id: EventId,
        acl: Option<&ArcSlice<Acl>>,
        path_hash: u32,
        path: Option<&str>,
    ) -> bool {
        // The client takes the zxid of a reply as seen, and would not ask for this event again.
        debug_assert!(id.zxid > self.last_reply, "an event follows a reply that shows its change");

        self.counts.has_deletion |= id.kind == EventKind::Deleted;
        let identities = Identities { address: &self.client.address, authenticated: &self.identities };
        let may_read = acl.is_none_or(|acl| {
            self.acl_checks.get_or_check(acl, (), || permits(acl, identities, Permissions::READ))
        });
        if !may_read {
            self.client
                .recorder
                .notice(self.client.session, NoticeKind::Withheld { zxid: id.zxid, path_hash });
            self.counts.withheld += 1;
            return false;
        }

        let EventId { zxid, kind, .. } = id;
        let is_unlisted = self.client.catch_up.unlisted.fire(kind, path_hash, path);
        self.traffic.event_encoded(SentEvent {
            time: 0,
            zxid,
            path_hash,
            kind,
            is_missed: false,
            is_unlisted,
        });
        self.client.watcher.record_sent(id);
        self.counts.sent += 1;
        true
    }
}
