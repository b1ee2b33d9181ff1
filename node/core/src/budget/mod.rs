//! Bounds the memory of all client connections of a member together.
//!
//! A limit for each connection is not enough, because there may be thousands. A fixed share for
//! each would be too small for a value of one megabyte. So requests, replies and events each have a
//! [`Pool`]. They are separate, because a request must be able to get its reply while other
//! requests fill their pool.
//!
//! A connection has an [`Account`] in each pool, and four rules decide what it gets:
//!
//! 1. **A small allowance is always free.** Pings, locks and small values wait for nobody.
//! 2. **Memory that only adds speed needs a pool with much room**: a deep pipeline, or a large
//!    buffer. Such memory never fills a pool, so those who wait cannot block each other.
//! 3. **A large request or reply waits for its turn** while its pool is exhausted ([`turns`]). The
//!    client is only slowed, and keeps its session meanwhile.
//! 4. **A connection that holds more than its share of an exhausted pool is closed** if its client
//!    makes no progress. Events cannot wait, so they may overdraw their pool, and the longest
//!    queues are closed then. These clients keep their sessions, and catch up when they return.
//!
//! Memory that connections share counts once: a large value in many replies ([`shared_chunks`]),
//! and an event for many watchers.

mod account;
mod bulk_lane;
mod pool;
mod shared_chunks;
mod turns;

use std::sync::Arc;

pub(crate) use account::Account;
pub(crate) use bulk_lane::{BulkLane, BulkTurn};
pub(crate) use pool::{Charge, Pool};
use proto::limits::{CLIENT_POOL_BYTES_MAX, CLIENT_POOL_BYTES_MIN, CLIENT_POOL_DIVISOR};
pub(crate) use shared_chunks::SharedCharge;

/// The pools of one member.
#[derive(Debug, Default)]
pub struct ClientBudget {
    /// Requests, from the socket until they are answered.
    pub(crate) requests: Arc<Pool>,
    /// Replies and missed events, until the socket has taken them.
    pub replies: Arc<Pool>,
    /// Live events in mailboxes.
    pub events: Arc<Pool>,
    /// The records with which a catch-up sends no event twice.
    pub(crate) catch_ups: Arc<Pool>,
    /// The CPU time for long work.
    pub(crate) bulk_lane: BulkLane,
}

impl ClientBudget {
    /// Creates the pools for a member with this `corral.memoryMaxMiB`, in bytes.
    pub fn new(state_bytes_max: Option<u64>) -> Self {
        let bytes = state_bytes_max.unwrap_or(u64::MAX) / CLIENT_POOL_DIVISOR;
        Self::with_pool_bytes(bytes.clamp(CLIENT_POOL_BYTES_MIN, CLIENT_POOL_BYTES_MAX) as usize)
    }

    /// Creates pools of this size. That for requests is twice as large.
    pub(crate) fn with_pool_bytes(bytes: usize) -> Self {
        let pool = |limit| Arc::new(Pool::new(limit));
        Self {
            requests: pool(2 * bytes),
            replies: pool(bytes),
            events: pool(bytes),
            catch_ups: pool(bytes),
            bulk_lane: BulkLane::default(),
        }
    }

    /// The bytes that all pools count at present.
    pub fn used(&self) -> usize {
        self.requests.used() + self.replies.used() + self.events.used() + self.catch_ups.used()
    }
}

#[cfg(test)]
mod tests;
