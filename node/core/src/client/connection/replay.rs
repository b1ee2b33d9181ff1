//! Streams missed events from the history, as fast as the client reads them.
//!
//! A *replay* is a cursor into the history, which stands in for the events that a client has
//! missed. The connection reads it in *steps* of a limited number of bytes, each under one read
//! lock on the replica. After a step that leaves events over, it lets other connections run.
//!
//! If the client provably lacks a deletion that no member knows any more, the connection proposes
//! the expiry of its session. Nothing behind the replay is sent, because the client would take the
//! zxid of a reply as seen, and the loss would go unnoticed after its next reconnect.

use consensus::Proposal;
use machine::{DeletionForgotten, Machine, MissedEvent};
use proto::limits::CONNECTION_TIME_SLICE;
use proto::{EventKind, Zxid};

use super::Connection;
use crate::client::close::ConnectionEnd;
use crate::session::mailbox::{CloseReason, MissedEvents, ReplayProgress};
use node_telemetry::metrics::CatchUpCause;
use node_telemetry::recorder::connections::{NoticeKind, SentEvent, path_hash};

/// The first step of a replay does not wait for a time slice, and is a whole step divided by this.
const FIRST_STEP_DIVISOR: usize = 8;

impl Connection<'_> {
    /// Takes the next step of a replay. Returns whether the replay is finished.
    pub(super) fn replay(&mut self, missed: &mut MissedEvents) -> Result<bool, ConnectionEnd> {
        let context = self.context;
        let divisor = if missed.progress == ReplayProgress::Waiting { FIRST_STEP_DIVISOR } else { 1 };
        let bytes = context.budget.replay_step_bytes.div_ceil(divisor);

        context.consensus.read(|machine| {
            if !machine.has_history() {
                return Err(ConnectionEnd::ClosedByServer(CloseReason::NoHistory));
            }
            if missed.are_live() && missed.replay.lacks_history(machine) {
                return Err(ConnectionEnd::ClosedByServer(CloseReason::BeyondHistory));
            }

            missed.progress = ReplayProgress::Sending;
            if self.step(machine, missed, bytes) == Err(DeletionForgotten) {
                missed.progress = ReplayProgress::Failed;
                self.expire_session();
            } else if let Some(range) =
                missed.replay.condensed_range().filter(|_| missed.replay.is_finished())
            {
                self.report_condensed(machine, range, missed.replay.has_skipped_unconfirmed());
            }
            Ok(())
        })?;

        if let Some(place) = missed.replay.place() {
            self.events_encoded_before(place);
        }

        // Watchers reconnect by the thousand, so even their first slices would add up to a pause.
        let is_finished = missed.replay.is_finished();
        if !is_finished {
            self.time_slice.spend(CONNECTION_TIME_SLICE);
        }
        Ok(is_finished)
    }

    /// Encodes the next events of a replay, within `bytes` and the space of the outbox.
    fn step(
        &mut self,
        machine: &Machine,
        missed: &mut MissedEvents,
        bytes: usize,
    ) -> Result<(), DeletionForgotten> {
        let Self { client, outbox, traffic, event_progress, .. } = self;
        let is_late = missed.cause == CatchUpCause::Late;

        let mut count = 0;
        let mut sent_bytes = 0;
        let result = missed.replay.step(machine, bytes.min(outbox.space()), &mut |event: MissedEvent<'_>| {
            event_progress.has_new_deletion |= event.kind == EventKind::Deleted;

            // Another watch, or the same one set again, may have fired since the reconnect.
            if is_late && event.id.is_some_and(|id| client.watcher.has_sent(id)) {
                return;
            }

            let zxid = event.id.map_or(Zxid::ZERO, |id| id.zxid);
            let path_hash = path_hash(event.path);
            if event.is_withheld {
                client.catch_up.event_withheld();
                client.recorder.notice(client.session, NoticeKind::Withheld { zxid, path_hash });
            } else {
                let kind = event.kind;
                let is_unlisted = client.catch_up.unlisted.fire(kind, path_hash, Some(event.path));
                sent_bytes += outbox.push_event(event.id.map(|id| id.zxid), kind, event.path);
                traffic.event_encoded(SentEvent {
                    time: 0,
                    zxid,
                    path_hash,
                    kind,
                    is_missed: true,
                    is_unlisted,
                });
                if let Some(id) = event.id {
                    client.watcher.record_sent(id);
                }
                count += 1;
            }
        });

        if count > 0 {
            traffic.events_sent(count, sent_bytes);
            self.delivery_ack.event_encoded();
        }
        client.metrics.watches.replayed(missed.cause).inc_by(count as u64);
        result
    }

    /// Proposes the end of a session that has missed a deletion which no member knows any more.
    fn expire_session(&self) {
        let session = self.client.session;
        self.context.metrics.watches.incomplete_catch_ups.inc();
        self.context.recorder.notice(session, NoticeKind::DeletionForgotten);
        tracing::warn!(
            %session, peer = %self.client.address,
            "history does not cover all missed events: expiring the session, so that its client reads its znodes again"
        );
        self.context
            .consensus
            .propose(Proposal::ExpireSession { session, attachment: self.session.attachment });
    }

    /// Reports that the client has received only the last event of each znode between these zxids.
    fn report_condensed(
        &self,
        machine: &Machine,
        (since, until): (Zxid, Zxid),
        has_skipped_unconfirmed: bool,
    ) {
        let session = self.client.session;
        self.context.metrics.watches.condensed_catch_ups.inc();
        self.context.recorder.notice(session, NoticeKind::IncompleteCatchUp { since, until });

        if machine.predates_deletion_logs(since) {
            self.context.metrics.watches.incomplete_catch_ups.inc();
            tracing::warn!(
                %session, %since,
                "history does not cover all missed events: the client may lack deletions from before a \
                 migration or an upgrade. Let it read its znodes again"
            );
        } else if has_skipped_unconfirmed {
            self.context.metrics.watches.incomplete_catch_ups.inc();
            tracing::warn!(
                %session, %since,
                "history does not cover all missed events: some deletions were sent to the client before it \
                 reconnected, and cannot be repeated. If it was not reading then, let it read its znodes again"
            );
        }
    }
}
