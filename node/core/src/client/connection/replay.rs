//! Streams missed events from the history, as fast as the client reads them.
//!
//! A *replay* is a cursor into the history, which stands in for the events that a client has
//! missed. The connection reads it in *steps* of a limited number of bytes, each under one read
//! lock on the replica. After a step that leaves events over, it lets other connections run.

use machine::{Machine, MissedEvent};
use proto::Zxid;
use proto::limits::CONNECTION_TIME_SLICE;

use super::Connection;
use crate::client::close::ConnectionEnd;
use crate::session::mailbox::{CloseReason, MissedEvents};
use node_telemetry::metrics::CatchUpCause;
use node_telemetry::recorder::connections::{NoticeKind, path_hash};

/// The first step of a replay does not wait for a time slice, and is a whole step divided by this.
const FIRST_STEP_DIVISOR: usize = 8;

impl Connection<'_> {
    /// Takes the next step of a replay. Returns whether the replay is finished.
    pub(super) fn replay(&mut self, missed: &mut MissedEvents) -> Result<bool, ConnectionEnd> {
        let context = self.context;
        let divisor = if missed.has_begun { 1 } else { FIRST_STEP_DIVISOR };
        let bytes = context.budget.replay_step_bytes.div_ceil(divisor);
        context
            .consensus
            .read(|machine| self.step(machine, missed, bytes))
            .map_err(ConnectionEnd::ClosedByServer)?;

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
    ) -> Result<(), CloseReason> {
        if !machine.has_history() {
            return Err(CloseReason::NoHistory);
        }
        if missed.are_live() && missed.replay.lacks_history(machine) {
            return Err(CloseReason::BeyondHistory);
        }

        let Self { client, outbox, traffic, .. } = self;
        let is_first_step = !std::mem::replace(&mut missed.has_begun, true);
        if is_first_step && missed.cause == CatchUpCause::Late {
            // Other watches, or the same ones set again, have fired since the reconnect.
            missed.replay.skip(client.watcher.sent_events());
        }

        let mut count = 0;
        let mut sent_bytes = 0;
        missed.replay.step(machine, bytes.min(outbox.space()), &mut |event: MissedEvent<'_>| {
            let zxid = event.id.map_or(Zxid::ZERO, |id| id.zxid);
            if event.is_withheld {
                client.catch_up.event_withheld();
                client
                    .recorder
                    .notice(client.session, NoticeKind::Withheld { zxid, path_hash: path_hash(event.path) });
            } else {
                let is_missed = true;
                sent_bytes += outbox.push_event(event.id.map(|id| id.zxid), event.kind, event.path);
                traffic.event_encoded(zxid, event.kind, path_hash(event.path), is_missed);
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

        if let Some((since, until)) = missed.replay.possible_loss()
            && missed.replay.is_finished()
        {
            self.report_possible_loss(machine, since, until);
        }
        Ok(())
    }

    /// Reports that the history lacks changes between these zxids, so that events may be lost.
    fn report_possible_loss(&self, machine: &Machine, since: Zxid, until: Zxid) {
        let session = self.client.session;
        self.context.metrics.watches.incomplete_catch_ups.inc();
        self.context.recorder.notice(session, NoticeKind::IncompleteCatchUp { since, until });

        // No warning for zxids of an earlier epoch, the upper half of ZooKeeper's zxids: the
        // history never covers ZooKeeper's transactions.
        let is_same_epoch = since.get() >> 32 == machine.last_zxid().get() >> 32;
        if is_same_epoch {
            tracing::warn!(
                %session, %since,
                "history does not cover all missed events: persistent watches receive only those visible in the tree"
            );
        }
    }
}
