//! Tracks the place in the order of all events up to which a connection has encoded them.
//!
//! A client that only listens gets few replies, so their zxids say little about its progress. The
//! place has two users: [`DeliveryAck`](crate::client::delivery_ack) infers from it which events
//! have arrived, and [`SentDeletions`](crate::watch::SentDeletions) tells the other members which
//! deletions have left.

use machine::{ChangeId, EventId};
use proto::Zxid;

use super::Connection;
use crate::session::mailbox::Delivery;

/// What a connection must remember between two places.
#[derive(Debug, Default)]
pub(super) struct EventProgress {
    /// Whether a deletion was encoded or withheld after the last place that was passed on.
    pub(super) has_new_deletion: bool,
    /// Whether the places count for all watches of the session. After a reconnect, some watches may
    /// still wait for their missed events.
    covers_all_watches: bool,
}

impl Connection<'_> {
    /// Records that all events before `place` are encoded.
    pub(super) fn events_encoded_before(&mut self, place: EventId) {
        let progress = &mut self.event_progress;
        progress.covers_all_watches = progress.covers_all_watches
            || (self.client.catch_up.covers_all_watches()
                && !self.mailbox.has_missed_events()
                && !self.taken.iter().any(|delivery| matches!(delivery, Delivery::MissedEvents(_))));
        if !progress.covers_all_watches || !self.reader.has_subscribed() || self.session.read_only {
            return;
        }

        self.delivery_ack.events_encoded_until(Zxid::new(place.zxid.get() - 1));
        if std::mem::take(&mut progress.has_new_deletion) {
            self.context.sent_deletions.add(self.client.session, ChangeId::first_from(place));
        }
    }
}
