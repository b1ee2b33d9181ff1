//! Admits requests to the log pool and the reply pool of the [budget](crate::overload::budget).
//!
//! A *pool* is a limit that all connections of the member share. The log pool limits the writes
//! in flight, and the reply pool the memory of unsent replies. Each function estimates the cost of
//! the next request in bytes, and asks its pool for room. A request without room waits.
//!
//! A client that the member [holds back](super::liveness) cannot be answered early with a ping, so
//! it must not wait for long. Once it is *overdue*, it gets one reply *on credit*, ahead of the
//! queue. A value in a reply costs nothing until a write replaces it, so the client's further
//! requests wait until that reply is sent, or until the queue would have admitted it. A fast client
//! thus never waits for slow ones, and a slow client waits only while it is receiving.
//!
//! The first request after a reconnect also pays for the *catch-up*: the search for the events
//! that the client's watches have missed.

use std::task::Waker;

use bytes::Buf;
use machine::{Machine, WatchKind};
use proto::OpCode;
use proto::limits::{
    CONNECTION_ALLOWANCE_BYTES, ENDING_ITEMS_MAX, MULTI_COST_FACTOR, WRITES_IN_FLIGHT_BYTES_MAX,
};
use proto::request::Read;
use tokio::time::Instant;

use super::{Connection, Outbox};
use crate::client::catch_up::Due;
use crate::client::client_state::ClientState;
use crate::client::pipeline::LocalRequest;

/// The cost in the log pool of each watch and ephemeral znode of a session that ends.
const ENDING_ITEM_BYTES: usize = WRITES_IN_FLIGHT_BYTES_MAX / ENDING_ITEMS_MAX;

/// Estimated memory of a catch-up for each watch.
const CATCH_UP_WATCH_BYTES: usize = 128;

impl Connection<'_> {
    /// Returns the cost of the next request in the log pool, or `None` if it must wait for room
    /// there. Anything but a write costs 0.
    pub(super) fn admit_to_log(&mut self) -> Option<usize> {
        let session = self.client.session;
        let Some((op, body_bytes)) = self.pipeline.first_write() else { return Some(0) };
        let bytes = match op {
            OpCode::Multi | OpCode::KeeperMulti => body_bytes * MULTI_COST_FACTOR,
            // When the instances of a service stop together, these remove millions of watches.
            OpCode::CloseSession => {
                self.context.consensus.read(|machine| machine.items_of_session(session)) * ENDING_ITEM_BYTES
            }
            _ => body_bytes,
        };

        // A session that writes alone delays nobody. Neither the end of a session nor a waiting
        // write is among the recent writes.
        let is_alone = || {
            op != OpCode::CloseSession
                && !self.log_share.has_waiters()
                && !self.context.recent_writers.others_wrote(session)
        };
        let is_admitted =
            self.log_share.has_room(bytes) || is_alone() || self.log_share.admit(bytes, &self.waker);
        is_admitted.then_some(bytes)
    }

    /// Stops counting the writes that are answered, and the bytes of old ones.
    pub(super) fn release_log_share(&mut self, now: Instant) {
        self.log_share.release(self.pipeline.writes_in_flight(), self.pipeline.oldest_write(), now);
    }

    /// Runs the catch-up that must precede the next write or removal of a watch. Returns false if
    /// it must wait. The catch-up of any other request counts together with its reply.
    pub(super) fn admit_catch_up(&mut self) -> bool {
        if self.client.catch_up.has_begun() || !self.pipeline.needs_log_next() {
            return true;
        }

        let bytes = self.context.consensus.read(|machine| catch_up_bytes(machine, &self.client));
        let is_admitted = self.outbox.account.admit(bytes, &self.waker);
        if is_admitted {
            self.catch_up(Due::BeforeReply);
        }
        is_admitted
    }

    /// Ends the credit of a reply that is sent, or that the pool admits by now.
    pub(super) fn settle_credit(&mut self) {
        let Self { outbox, mailbox, waker, .. } = self;
        if outbox.is_on_credit {
            let unsent_bytes = mailbox.reply_bytes() + outbox.remaining();
            outbox.is_on_credit =
                unsent_bytes > CONNECTION_ALLOWANCE_BYTES && !outbox.account.admit(unsent_bytes, waker);
        }
    }

    /// Whether so many of the client's watches wait for replication that it may set no more.
    pub(super) fn waits_for_watches(&self) -> bool {
        let replicator = &self.client.watch_replicator;
        replicator.is_full()
            || (replicator.memory_bytes() > CONNECTION_ALLOWANCE_BYTES && !self.inbox.account.may_grow(0))
    }
}

/// Returns whether the budget allows building the reply to this request now, which may be on
/// credit if its client `is_overdue`.
pub(super) fn admit_reply(
    machine: &Machine,
    client: &ClientState,
    request: Option<&LocalRequest>,
    outbox: &mut Outbox,
    waker: &Waker,
    is_overdue: bool,
) -> bool {
    let pinned_bytes_min = outbox.pinned_bytes_min();
    let account = &mut outbox.account;
    if !account.pool().is_contended() {
        return true;
    }

    let mut is_pinned = false;
    let bytes = match request {
        Some(LocalRequest::Read(read)) => match machine.estimate_reply(read, client.session) {
            // The reply will only refer to the value in the tree, so it needs no memory now.
            bytes if matches!(read, Read::GetData { .. }) && bytes >= pinned_bytes_min => {
                is_pinned = true;
                if account.pool().admits_pinned_value() { 0 } else { bytes }
            }
            // The estimate assumes short names, so only the reply itself shows that it is small.
            bytes if account.pool().is_within_share(bytes) => {
                let reply = machine.read(read, client.session, client.as_identities());
                reply.map_or(0, |reply| reply.estimated_bytes())
            }
            bytes => bytes,
        },
        Some(LocalRequest::SetWatches(list)) => {
            WatchKind::lists(list).iter().map(|(_, paths)| paths.len() * CATCH_UP_WATCH_BYTES).sum()
        }
        Some(LocalRequest::Auth(_) | LocalRequest::Sasl(_)) => return true,
        _ => 0,
    };
    if account.admit(bytes + catch_up_bytes(machine, client), waker) {
        return true;
    }

    let needs_no_memory = is_pinned && client.catch_up.has_begun();
    outbox.is_on_credit = is_overdue && (needs_no_memory || !account.pool().is_overdrawn());
    outbox.is_on_credit
}

/// Estimates the memory for the search of the replicated watches, if that is still to come.
fn catch_up_bytes(machine: &Machine, client: &ClientState) -> usize {
    if client.catch_up.has_begun() {
        0
    } else {
        machine.watch_count_of(client.session) * CATCH_UP_WATCH_BYTES
    }
}
