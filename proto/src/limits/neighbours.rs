//! Limits what one client can take from the others.
//!
//! A *pool* is a limit that all connections of a member share, and a connection's *equal share* is
//! the part of it that it may take without waiting.

use std::time::Duration;

/// The time slice for which a connection works through its backlog.
/// At the limit: it lets the other connections work, and waits behind those that have a backlog.
pub const CONNECTION_TIME_SLICE: Duration = Duration::from_micros(200);

/// Bytes of the writes that the connections of one member have in flight while several sessions
/// write; the last write may exceed it. Half of it stands for `globalOutstandingLimit` writes.
/// At the limit: a write beyond its connection's equal share waits in the pool's queue.
pub const WRITES_IN_FLIGHT_BYTES_MAX: usize = 768 << 10;

/// Bytes of writes that each connection may always have in flight. Above it: they count in
/// [`WRITES_IN_FLIGHT_BYTES_MAX`].
pub const SMALL_WRITE_BYTES_MAX: usize = 2 << 10;

/// Applying many small operations takes this much longer than storing one value of their size.
pub const MULTI_COST_FACTOR: usize = 4;

/// Time for which the bytes of a write count. On timeout: the next write follows, so that a slow
/// disk or a distant leader does not limit a member to one large write for each commit.
pub const LARGE_WRITE_HOLD_MAX: Duration = Duration::from_millis(50);

/// Memory above the limit for the clients that have added little.
/// At the limit: all writes that add data are rejected.
pub const MEMORY_RESERVE_BYTES: u64 = 16 << 20;

/// Znodes whose creator is remembered near the memory limit.
/// At the limit: a deletion is credited to the client that deletes.
pub const RESERVE_ZNODES_MAX: usize = 200_000;

/// The part of `jute.maxbuffer`, or of the range of a sequence counter, at which a warning begins.
pub const NEAR_LIMIT_PERCENT: u64 = 80;

/// Znodes that such warnings name. At the limit: the others follow when these have shrunk.
pub const NEAR_LIMIT_ZNODES_MAX: usize = 10;

/// Bytes of a value or list. Below it: there is no warning, however low `jute.maxbuffer` is.
pub const EXTENT_BYTES_MIN: usize = 4 << 10;

// --- requests that are refused at a limit --------------------------------------------------------

/// Refusals in a row that a connection receives without delay.
/// At the limit: it receives one in each [`REFUSAL_INTERVAL`], so that its retries are no busy
/// loop.
pub const PROMPT_REFUSALS_MAX: u32 = 100;

/// See [`PROMPT_REFUSALS_MAX`].
pub const REFUSAL_INTERVAL: Duration = Duration::from_millis(50);

/// Longest pause between two refusals. The replies behind them wait too.
/// On timeout: all refusals that are ready are sent together.
pub const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(1);
