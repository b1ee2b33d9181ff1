//! Defines the memory that the requests and replies of client connections may take.
//!
//! A *pool* is a memory limit that all connections of a member share. There is one for replies, one
//! for requests, and one for *uploads*: large requests that arrive slowly. A connection's *equal
//! share* is half of a pool, divided among the connections that use it. See
//! `docs/internals/memory.md`.

use std::time::Duration;

// --- all connections of a member -----------------------------------------------------------------

/// Bytes of the pool for replies: `corral.memoryMaxMiB` divided by this. The pools for requests and
/// for uploads are twice as large.
/// At the limit: a message beyond its connection's equal share waits in the pool's queue. Replies
/// that cannot wait may take as much again. A connection that is not read for its session timeout
/// because of such a wait is closed.
pub const CLIENT_POOL_DIVISOR: u64 = 24;

/// Smallest result of [`CLIENT_POOL_DIVISOR`].
pub const CLIENT_POOL_BYTES_MIN: u64 = 16 << 20;

/// Largest result of [`CLIENT_POOL_DIVISOR`], and the size without a memory limit.
pub const CLIENT_POOL_BYTES_MAX: u64 = 128 << 20;

/// The pool for replies divided by this is the number of sockets whose receive buffer may grow.
/// At the limit: further clients that send a lot get [`CLIENT_RECEIVE_BUFFER_BYTES`].
pub const POOL_BYTES_PER_WIDE_WINDOW: usize = 2 << 20;

/// Time in which a large request may arrive in the spare memory of the pool for requests.
/// On timeout: the rest of it queues for the upload pool, behind other slow clients.
pub const FAST_UPLOAD_TIMEOUT: Duration = Duration::from_millis(250);

/// Time in which a client must send or receive [`CLIENT_PROGRESS_BYTES_MIN`] of an unfinished
/// message. On timeout: its connection is stalled. If it holds more than its share of an exhausted
/// pool, the server closes it: at once if others wait and few large messages move, and otherwise
/// after two thirds of its session timeout. Counted in `corral_slow_clients_closed`.
pub const CLIENT_PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// See [`CLIENT_PROGRESS_TIMEOUT`].
pub const CLIENT_PROGRESS_BYTES_MIN: usize = 32 << 10;

// --- one connection ------------------------------------------------------------------------------

/// Bytes that each buffer of a connection has outside the pools, so that a client which asks for
/// little never waits for others. Above it: the rest counts in a pool.
pub const CONNECTION_ALLOWANCE_BYTES: usize = 8 << 10;

/// Bytes of replies and encoded events that wait until the socket takes them; a single larger
/// message is allowed. At the limit: the server answers no further request of this client, unless
/// the client may be blocked in a write of its own.
pub const SEND_BUFFER_BYTES_MAX: usize = 128 << 10;

/// Unsent bytes in a client's socket. The kernel would take 4 MiB, and counts them towards the
/// memory limit of a container. At the limit: further bytes wait in the process.
pub const CLIENT_UNSENT_BYTES_MAX: u32 = 64 << 10;

/// The receive buffer of a socket that may not grow (see [`POOL_BYTES_PER_WIDE_WINDOW`]). The
/// kernel doubles it. At the limit: further requests wait at the client.
pub const CLIENT_RECEIVE_BUFFER_BYTES: usize = 128 << 10;

/// Encrypted bytes that wait for a client's socket. At the limit: no more are encrypted.
pub const TLS_UNSENT_BYTES_MAX: usize = 32 << 10;
