//! Defines the limits of watches, and of the events that reconnected clients have missed.
//!
//! A *watch update* is a log entry that replicates a client's new and removed watches. A *list* is
//! the `setWatches` requests in which a client names its watches after a reconnect. The *history*
//! has the recent changes, from which missed events are computed. See `docs/internals/watches.md`.

use std::time::Duration;

// --- watches of the clients of one member --------------------------------------------------------

/// Memory that watches and their queued events have while a snapshot arrives, in addition to what
/// the data leaves of `corral.memoryMaxMiB`: that limit divided by this. At other times, they have
/// what the data leaves of twice the limit.
/// At the limit: the connection with the most watches is closed, and keeps its session. Counted in
/// `corral_watches_refused_total`.
pub const CLIENT_WATCHES_DIVISOR: u64 = 4;

/// The part of that memory which the watches must leave to the event queues: `corral.memoryMaxMiB`
/// divided by this. The queues also get whatever else the watches leave.
/// At the limit: the largest queue drops its oldest events, and the connections that still need
/// them are closed. Counted in `corral_slow_clients_closed_total`.
pub const EVENT_QUEUES_DIVISOR: u64 = 16;

/// Memory of the event queues without a memory limit. At the limit: as for
/// [`EVENT_QUEUES_DIVISOR`].
pub const EVENT_QUEUES_BYTES_MAX: u64 = 1 << 30;

/// Memory of the replicated watches, up to which a member replicates one-shot watches:
/// `corral.memoryMaxMiB` divided by this. One connection may have as much as is left of it.
/// At the limit: as for [`super::WATCHES_PER_SESSION_MAX`].
pub const REPLICATED_WATCHES_DIVISOR: u64 = 8;

/// Memory of the replicated watches, up to which a member accepts persistent watches:
/// `corral.memoryMaxMiB` divided by this. They stay on all members while their client is away, so
/// no disconnect could free them. One connection may have as much as is left of it.
/// At the limit: `addWatch` fails with `corral.limitError`. Counted in
/// `corral_watches_refused_total`.
pub const PERSISTENT_WATCHES_DIVISOR: u64 = 2;

/// Memory for watches that each connection has beyond these limits: about fifty watches. So the
/// client of a lock can wait for it, whatever other clients watch.
pub const CONNECTION_WATCH_BYTES_MIN: u64 = 8 << 10;

/// Memory for the records of sent events: that for the watches of an empty member divided by this.
/// At the limit: as for [`SENT_EVENTS_REMEMBERED_MAX`].
pub const SENT_EVENTS_DIVISOR: u64 = 32;

/// For how long `corral status` reports that a member has closed a connection for its watches.
pub const WATCH_EVICTION_REPORTED: Duration = Duration::from_secs(60);

/// New and removed watches of one connection that are not yet replicated to all members.
/// At the limit: the server starts no further request of this client.
pub const PENDING_WATCH_CHANGES_MAX: usize = 65_536;

/// Bytes of the paths of those watches. At the limit: as for [`PENDING_WATCH_CHANGES_MAX`].
pub const PENDING_WATCH_CHANGES_BYTES_MAX: usize = 8 << 20;

/// Watch updates in a row that a connection, or a whole member, proposes without delay.
/// At the limit: see [`WATCH_UPDATE_DELAY_MAX`].
pub const PROMPT_WATCH_UPDATES_MAX: u32 = 16;

/// Time after which the connection earns one more prompt update. A member earns one after each
/// [`WATCH_UPDATE_DELAY_MAX`].
pub const PROMPT_WATCH_UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which further updates wait for a write, or for other watches, to share an fsync with.
/// On timeout: they are proposed. Until then, a kill of the member loses the one-shot watches of a
/// client that does not list them when it reconnects.
pub const WATCH_UPDATE_DELAY_MAX: Duration = Duration::from_millis(50);

/// New and removed watches in one update to all members.
/// At the limit: the rest goes into the next update.
pub const WATCH_CHANGES_PER_UPDATE_MAX: usize = 1_024;

/// Bytes of paths in one such update; a single longer path is allowed. No log entry may exceed
/// [`super::PEER_MESSAGE_BYTES_MAX`].
/// At the limit: the rest goes into the next update.
pub const WATCH_UPDATE_BYTES_MAX: usize = 256 << 10;

// --- missed events of clients that reconnect -----------------------------------------------------

/// Bytes per second at which data is assumed to reach a client that stays connected.
/// Below it: persistent watches may lose the events that are still in buffers at a disconnect.
pub const DELIVERY_BYTES_PER_SECOND_MIN: u32 = 1 << 10;

/// Longest time that data is assumed to wait in buffers between the member and a connected client,
/// in addition to the session timeout.
/// Above it: persistent watches lose the events that are still in the buffers at a disconnect.
pub const DELIVERY_BACKLOG_MAX: Duration = Duration::from_secs(60);

/// Bytes that the buffers between the member and a client are assumed to hold. Linux lets a receive
/// buffer grow to 32 MiB, and the rest is for send buffers and a proxy. An event counts as received
/// once the socket has accepted this much after it, which bounds the repeats after a reconnect.
/// Above it: persistent watches lose the oldest events that are in the buffers at a disconnect.
pub const DELIVERY_BUFFER_BYTES_MAX: u64 = 48 << 20;

/// Bytes of missed events that a connection encodes under one lock; a longer event is allowed.
/// At the limit: it waits until its socket has taken them, and other connections have had a time
/// slice.
pub const CATCH_UP_STEP_BYTES: usize = 30 << 10;

/// The history divided by this is how far the replicated progress of a watcher may lag.
/// At the limit: its member confirms that an idle watcher has missed nothing, and reports how far
/// it has sent deletions to a busy one.
pub const WATCHER_PROGRESS_HISTORY_DIVISOR: u64 = 16;

/// Time for which a member collects such confirmations. On timeout: they become one transaction.
pub const IDLE_WATCHER_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest time between two reports of sent deletions. It must be much shorter than the time in
/// which the fastest writers fill the history. On timeout: the due reports become one transaction.
pub const SENT_DELETIONS_INTERVAL: Duration = Duration::from_millis(50);

/// Sessions in one of these transactions. At the limit: the rest goes into the next one.
pub const WATCHERS_PER_TRANSACTION_MAX: usize = 32_768;

/// Estimated bytes of the deletions below persistent watches that are kept after the history has
/// dropped them: about three million with sequential names.
/// At the limit: those that all their watchers have are forgotten. If that frees too little, the
/// path with the most deletions forgets its oldest, and a session that provably lacks them expires.
/// Counted in `corral_catch_ups_not_whole_total`.
pub const DELETIONS_BYTES_MAX: u64 = 64 << 20;

/// That limit divided by this is the least memory that is freed when it is reached.
pub const DELETIONS_FREED_DIVISOR: usize = 8;

/// Those deletions have at least this, plus what the history leaves of
/// [`super::HISTORY_BYTES_MAX`]. At the limit: as for [`DELETIONS_BYTES_MAX`].
pub const DELETIONS_BYTES_MIN: u64 = 16 << 20;

/// Estimated bytes of ZooKeeper's last deletions that a member keeps through a migration: about
/// 200,000 with sequential names.
/// At the limit: it forgets the oldest, and a persistent watch that has missed it gets no event.
pub const IMPORTED_DELETIONS_BYTES_MAX: usize = 4 << 20;

/// Events after a reconnect that a member remembers as sent, with 16 bytes each.
/// At the limit: a watch that is replicated late may send the further events again.
pub const SENT_EVENTS_REMEMBERED_MAX: usize = 1_024;

/// Bytes of encoded paths from which a setWatches request counts as full. Client libraries split
/// their lists at 128 KiB.
/// At the limit: the request is a part of a list. It does not replace the replicated watches by
/// itself, and its reply carries no newer zxid than the client sent.
pub const FULL_WATCH_LIST_BYTES: usize = 120 << 10;
