//! Proposes the watches that the client sets and removes, so that all members know them.
//!
//! The connection collects these changes, and proposes them in one log entry, a *watch update*. An
//! update normally waits for its time ([`UpdatePace`]), so that many share an fsync. But all
//! changes are proposed at once before a write, for an `addWatch` or a removal, and when the
//! connection ends. An update also carries the zxid up to which the client has received its events.
//! See `docs/internals/watches.md`.

use consensus::Proposal;
use tokio::time::Instant;

use super::Connection;
use crate::session::mailbox::WatchNotice;
use crate::watch::{UpdatePace, WatchUpdate};

/// The timing of one connection's updates.
pub(super) struct WatchUpdates {
    pace: UpdatePace,
    /// When the next update is proposed, if one waits for its time.
    pub(super) due_at: Option<Instant>,
    /// The number of unreplicated changes that the metrics count for this connection.
    reported_changes: i64,
}

impl WatchUpdates {
    pub(super) fn new(now: Instant) -> Self {
        Self { pace: UpdatePace::new(now), due_at: None, reported_changes: 0 }
    }
}

impl Connection<'_> {
    /// Proposes the next update if its time has come.
    pub(super) fn replicate_due_watches(&mut self, now: Instant) {
        let replicator = &mut self.client.watch_replicator;
        if !replicator.is_ready() {
            self.watch_updates.due_at = None;
            return;
        }

        let due_at = *self.watch_updates.due_at.get_or_insert_with(|| {
            self.watch_updates.pace.schedule(&self.context.watch_pace, now, self.context.started)
        });
        if (now >= due_at || replicator.fills_update())
            && let Some(update) = replicator.next_update()
        {
            self.watch_updates.due_at = None;
            self.propose_watch_update(update);
        }
    }

    /// Tells all members that the client has missed nothing up to its last reply, before the
    /// history moves on too far. Only a client that pings needs this, because the others take the
    /// zxids of their replies.
    pub(super) fn confirm_idleness(&mut self) {
        if self.session.read_only
            || !self.reader.has_subscribed()
            || self.delivery_ack.has_unconfirmed_events()
        {
            return;
        }

        // A ping waits for no apply. The next one tries again.
        let session = self.client.session;
        let zxid = self.delivery_ack.last_reply();
        let is_due = self.context.consensus.try_read(|machine| {
            let due_at = machine.confirmation_due_at().min(zxid);
            machine.session(session).is_some_and(|session| session.received < due_at)
        });
        if is_due == Some(true) {
            self.context.idle_watchers.add(session, zxid);
        }
    }

    /// Applies what apply reports about this connection's watches. Returns whether a request that
    /// removes a watch has waited for that.
    pub(super) fn on_watch_notices(&mut self, notices: Vec<WatchNotice>) -> bool {
        let mut has_changes = false;
        for notice in notices {
            match notice {
                WatchNotice::Set(path, kind, zxid) => {
                    self.client.replicate_watches([(path, kind)], zxid);
                    self.client.catch_up.watch_added();
                    has_changes = true;
                }
                WatchNotice::Removed(path, kind, zxid) => {
                    let is_set = false;
                    self.client.watch_replicator.record(&path, kind, zxid, is_set);
                    has_changes = true;
                }
                WatchNotice::PersistentEnded => self.client.catch_up.persistent_watch_removed(),
                WatchNotice::UpdateApplied(number) => self.client.watch_replicator.applied(number),
            }
        }

        if has_changes {
            // The next write is in the log already, and its reply waits for these watches.
            self.replicate_all_watches();
        }
        self.client.watch_replicator.is_all_replicated() && self.pipeline.removals_applied()
    }

    fn propose_watch_update(&self, update: WatchUpdate) {
        let metrics = &self.context.metrics.watches;
        metrics.updates.inc();
        metrics.updated_watches.inc_by(update.changes.len() as u64);
        self.context.consensus.propose(Proposal::UpdateWatches {
            session: self.client.session,
            attachment: self.session.attachment,
            number: update.number,
            changes: update.changes,
            seen: update.received_zxid,
        });
    }

    /// Proposes everything that is not proposed yet.
    pub(super) fn replicate_all_watches(&mut self) {
        while let Some(update) = self.client.watch_replicator.next_update() {
            self.propose_watch_update(update);
        }
    }

    /// Updates the metric of unreplicated watch changes, which sums over all connections.
    pub(super) fn publish_pending_changes(&mut self, pending: usize) {
        let pending = i64::try_from(pending).unwrap_or(i64::MAX);
        let reported = std::mem::replace(&mut self.watch_updates.reported_changes, pending);
        if pending != reported {
            self.context.metrics.watches.unreplicated_watches.inc_by(pending - reported);
        }
    }
}
