//! Lets connections take turns by cost, so that a client which asks for little is served next.
//!
//! Two things are shared. The threads are shared by time: a connection that has worked for a while
//! without finishing waits in the bulk lane. The log is shared by size: it keeps the order of its
//! writes, so large ones wait before they enter it.
use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::limits::{
    CONNECTION_TURN, LARGE_WRITE_HOLD_MAX, LARGE_WRITES_COST_MAX, MULTI_COST_FACTOR, SMALL_WRITE_COST_MAX,
    TURN_BYTES,
};
use proto::{OpCode, Seq};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::{Connection, Inbox, Pass};
use crate::client::wait::completed;

/// The room that the large writes of one connection have in the log.
#[derive(Default)]
pub(super) struct WriteTurns<'a> {
    /// The place of its next write in the queue.
    waiting: Option<BoxFuture<'a, Option<SemaphorePermit<'a>>>>,
    /// The room for that write. It is lost unless the next pass proposes it.
    granted: Option<SemaphorePermit<'a>>,
    /// Its writes in flight, each with the time until which it counts.
    in_flight: VecDeque<(Seq, Instant, SemaphorePermit<'a>)>,
}

impl WriteTurns<'_> {
    /// Completes when the waiting write has room.
    pub(super) async fn granted(&mut self) {
        self.granted = completed(&mut self.waiting).await;
    }

    /// Notes a write that enters the log.
    pub(super) fn proposed(&mut self, seq: Seq) {
        self.waiting = None;
        self.in_flight
            .extend(self.granted.take().map(|room| (seq, Instant::now() + LARGE_WRITE_HOLD_MAX, room)));
    }

    /// When the oldest write stops counting.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.in_flight.front().map(|(_, until, _)| *until)
    }
}

impl Connection<'_> {
    /// Returns whether the next request is a large write that must wait for room.
    pub(super) fn waits_for_write_turn(&mut self) -> bool {
        let cost = match self.pipeline.first_write() {
            Some((OpCode::Multi | OpCode::KeeperMulti, bytes)) => bytes * MULTI_COST_FACTOR,
            write => write.map_or(0, |(_, bytes)| bytes),
        };
        let (context, turns) = (self.context, &mut self.write_turns);
        if cost <= SMALL_WRITE_COST_MAX || turns.granted.is_some() {
            return false;
        }
        let (room, cost) = (&context.budget.bulk_lane.large_writes, cost.min(LARGE_WRITES_COST_MAX) as u32);
        if turns.waiting.is_none() && context.recent_writers.others_wrote(self.client.session) {
            turns.granted = room.try_acquire_many(cost).ok();
            if turns.granted.is_none() {
                turns.waiting = Some(Box::pin(async move { room.acquire_many(cost).await.ok() }));
            }
        }
        turns.waiting.is_some()
    }

    /// Waits behind the other busy connections if this one has used up its turn.
    ///
    /// The rest of one reply is not a backlog, unless `is_dividing` says that it has rivals. Each
    /// wait wakes another thread, which would make a lone client's long list more expensive.
    pub(super) async fn take_turn(&mut self, inbox: &Inbox, is_dividing: bool) {
        let lane = &self.context.budget.bulk_lane;
        if !self.has_backlog(inbox) && !is_dividing && self.taken.is_empty() {
            self.busy_for = Duration::ZERO;
        } else if self.busy_for >= CONNECTION_TURN && self.bulk_turn.is_none() {
            // A replay may have a place already. A second one would wait for the first for ever.
            let turn = self.next_bulk_turn.take().unwrap_or_else(|| Box::pin(lane.turn()));
            (self.bulk_turn, self.busy_for) = (Some(turn.await), Duration::ZERO);
        }
    }

    /// Counts the time of a pass, and gives back what the connection no longer needs.
    pub(super) fn end_pass(&mut self, pass: Pass, inbox: &Inbox) {
        (self.bulk_turn, self.write_turns.granted) = (None, None);
        // The timer of a closing connection does not run.
        if self.close_deadline.is_some() {
            self.write_turns = WriteTurns::default();
        }
        let oldest = self.pipeline.oldest_write();
        let is_over =
            |(seq, until, _): &mut (Seq, Instant, _)| *until <= pass.now || oldest.is_none_or(|it| *seq < it);
        while self.write_turns.in_flight.pop_front_if(is_over).is_some() {}
        // A client without a backlog does not pay for the clock.
        if self.has_backlog(inbox) || self.outbox.space() == 0 {
            self.busy_for += pass.now.elapsed();
        }
    }

    /// Under load, the limit for all unanswered requests keeps most of a backlog in the inbox.
    fn has_backlog(&self, inbox: &Inbox) -> bool {
        self.pipeline.queued_count() > 0 || !inbox.buffer.is_empty()
    }

    /// Counts bytes that the socket has taken or given. The clock would count the wait for it too.
    pub(super) fn count_transfer(&mut self, bytes: usize) {
        self.busy_for +=
            Duration::from_nanos(CONNECTION_TURN.as_nanos() as u64 * bytes as u64 / TURN_BYTES as u64);
    }
}
