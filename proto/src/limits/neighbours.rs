//! Limits what one client can take from the others.
use std::time::Duration;

/// Time for which a connection works through its backlog.
/// At the limit: it lets the other connections work, and waits behind those that have a backlog.
pub const CONNECTION_TURN: Duration = Duration::from_micros(200);

/// Bytes that count as a whole turn. Connections with large replies write no more at once, unless
/// one is alone.
pub const TURN_BYTES: usize = 512 << 10;

/// Cost of a write that enters the log at once: its bytes, times [`MULTI_COST_FACTOR`] for a multi.
/// Above it: the write needs room within [`LARGE_WRITES_COST_MAX`] while other sessions write.
pub const SMALL_WRITE_COST_MAX: usize = 16 << 10;

/// Applying many small operations takes this much longer than storing one value of their size.
pub const MULTI_COST_FACTOR: usize = 4;

/// Cost of the large writes of one member in flight; a single larger one is allowed.
/// At the limit: they wait in their connections, and small writes enter the log before them.
pub const LARGE_WRITES_COST_MAX: usize = 1 << 20;

/// Time for which a large write counts. On timeout: the next one follows, so that a slow disk or a
/// distant leader does not limit a member to one such write for each commit.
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
