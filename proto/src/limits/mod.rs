//! Defines every limit of the server, each with the consequence of reaching it.
//!
//! Each entry says what is limited, then what happens:
//! * "At the limit" is the consequence of too many items or bytes;
//! * "On timeout" is the consequence of too much time.
//!
//! A limit that an operator can set names its configuration key; the value here is its default.
//! `MAX` is the largest allowed value, unless the entry says otherwise.

mod client_memory;
mod console;
mod disk;
mod liveness;
mod neighbours;
mod state_machine;
mod watches;

use std::time::Duration;

pub use client_memory::*;
pub use console::*;
pub use disk::*;
pub use liveness::*;
pub use neighbours::*;
pub use state_machine::*;
pub use watches::*;

// --- client connections: connect and disconnect --------------------------------------------------

/// Time from accepting a connection to its connect request, and again until it has its session.
/// A longer `syncLimit` extends the second wait.
/// On timeout: the server closes the connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after the kernel refused to accept a connection, usually for lack of file descriptors.
/// Meanwhile: new connections wait in the kernel's backlog.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// File descriptors that client connections leave to the log, the state, other members and
/// operators; half of the process's limit if that is less.
/// At the limit: the server closes further connections at once, as at `maxCnxns`.
pub const RESERVED_FILES: usize = 512;

/// Time without a leader during which new connections wait for one. Most elections take less.
/// On timeout: the server closes the connection, and the client tries another member.
pub const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time without a leader before a member enters read-only mode, if `readonlymode.enabled` is set.
/// Most elections take less; ZooKeeper waits as long.
/// On timeout: the server disconnects the clients that accept a read-only session, and they
/// reconnect.
pub const READ_ONLY_MODE_DELAY: Duration = Duration::from_secs(2);

/// Time for a client to receive the replies sent before the server ends its connection.
/// On timeout: the server closes the socket, and the rest is lost.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for requests in flight to finish when the member shuts down.
/// On timeout: the server disconnects their clients without a reply.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// TLS handshakes that wait or are in progress. Key: `netty.server.outstandingHandshake.limit`.
/// At the limit: the server closes the new connection. Counted in `tls_handshake_exceeded`.
pub const TLS_HANDSHAKES_MAX: usize = 16_384;

/// Connections to the peer port that have not made a call as a member yet.
/// At the limit: the oldest is closed, so that other programs cannot keep members out.
pub const PEER_PENDING_CONNECTIONS_MAX: usize = 64;

/// Time from the handshake to such a call. On timeout: the connection is closed.
pub const PEER_FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Duration of a handshake between members. At the limit: the connection is closed.
pub const PEER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes of audit lines that wait for the disk. At the limit: the lines of further transactions are
/// dropped. Counted in `corral_audit_lines_lost`.
pub const AUDIT_BUFFER_BYTES_MAX: usize = 64 << 20;

// --- client connections: requests ----------------------------------------------------------------

/// Bytes of one request, without its length prefix. Key: `jute.maxbuffer`.
/// At the limit: the server closes the connection without a reply, as ZooKeeper does.
pub const REQUEST_BYTES_MAX: usize = 0xf_ffff;

/// Bytes read from a socket at once. At the limit: the rest waits in the kernel.
pub const SOCKET_READ_BYTES_MAX: usize = 64 << 10;

/// Requests of one connection that were received and not answered.
/// At the limit: the server stops reading the socket.
pub const PIPELINE_REQUESTS_MAX: usize = 1_000;

/// Bytes of those requests. At the limit: as for [`PIPELINE_REQUESTS_MAX`].
pub const PIPELINE_BYTES_MAX: usize = 8 << 20;

/// Reads of one connection that are answered while the state machine is locked once.
/// At the limit: the rest takes the lock again, so that a deep pipeline does not delay writes.
pub const READS_PER_LOCK_MAX: usize = 64;

/// Names of a long list of children that are encoded while the state machine is locked once.
/// At the limit: the read takes the lock again.
pub const CHILDREN_PER_LOCK_MAX: usize = 8_192;

/// Bytes of long lists of children that a member keeps encoded; a single larger list is allowed.
/// At the limit: the list that was not read for the longest time is encoded again at its next read.
pub const LISTINGS_BYTES_MAX: usize = 16 << 20;

/// Reads of one connection that wait between its writes in flight, for their answer during apply.
/// At the limit: the next write waits until the reads before it are answered.
pub const INTERLEAVED_READS_MAX: usize = 256;

/// Estimated bytes of their replies, based on the state when the next write is proposed.
/// At the limit: as for [`INTERLEAVED_READS_MAX`].
pub const INTERLEAVED_REPLY_BYTES_MAX: usize = 4 << 20;

/// Estimated bytes of the reply to one multiRead. One megabyte could request fifty gigabytes.
/// At the limit: the server closes the connection.
pub const MULTI_READ_BYTES_MAX: usize = 32 << 20;

/// Bytes of a multiRead on the port for ClickHouse Keeper's protocol, unless `jute.maxbuffer` is
/// larger. There ClickHouse joins up to 65,409 reads that it sends one by one to ZooKeeper. All
/// other requests are refused above `jute.maxbuffer`. At the limit: ClickHouse refuses the request
/// itself.
pub const KEEPER_REQUEST_BYTES_MAX: usize = 16 << 20;

/// Estimated bytes of the reply to such a multiRead, or to a list, without the data of znodes. Each
/// child that a list examines counts as [`LISTED_CHILD_BYTES`] at least.
/// At the limit: the request fails with BadArguments (-8).
pub const KEEPER_REPLY_BYTES_MAX: usize = 128 << 20;

/// See [`KEEPER_REPLY_BYTES_MAX`], which therefore allows a million children.
pub const LISTED_CHILD_BYTES: usize = 128;

/// Bytes of that data. They are not copied before they are sent, and a frame ends at 2 GiB.
/// At the limit: as for [`KEEPER_REPLY_BYTES_MAX`].
pub const KEEPER_DATA_BYTES_MAX: usize = 1_536 << 20;

// --- client connections: authentication ----------------------------------------------------------

/// Identities that one connection can authenticate.
/// At the limit: further credentials give no identity, and the connection stays.
pub const IDENTITIES_MAX: usize = 128;

/// Bytes of those identities: each write carries them into the log. At the limit: as for
/// [`IDENTITIES_MAX`].
pub const IDENTITIES_BYTES_MAX: usize = 16 << 10;

/// Bytes of the credentials in one auth request, such as a name with its password.
/// At the limit: as for [`IDENTITIES_MAX`].
pub const CREDENTIALS_BYTES_MAX: usize = 16 << 10;

/// Bytes of one token of DIGEST-MD5: the maximum that RFC 2831 allows for a response.
/// At the limit: authentication fails, as with a wrong password.
pub const SASL_TOKEN_BYTES_MAX: usize = 4_096;

/// Bytes of one Kerberos token. A ticket of Active Directory lists all groups of its user.
/// At the limit: as for [`SASL_TOKEN_BYTES_MAX`].
pub const KERBEROS_TOKEN_BYTES_MAX: usize = 64 << 10;

/// Kerberos tokens in the queue of the process that checks them.
/// At the limit: further connections wait, each with one token.
pub const KERBEROS_QUEUE_MAX: usize = 1_024;

/// Time in which that process must check one token.
/// On timeout: it is replaced, and the token is tried again.
pub const KERBEROS_TIMEOUT: Duration = Duration::from_secs(2);

/// Time in which that process must load its library and read the keytab.
/// On timeout: the member does not start. Later, as for [`KERBEROS_TIMEOUT`].
pub const KERBEROS_START_TIMEOUT: Duration = Duration::from_secs(10);

// --- AdminServer, four-letter words and metrics --------------------------------------------------

/// Connections to the AdminServer, and as many to the metrics port.
/// At the limit: the oldest idle or slow connection is closed. Without one, new connections wait.
pub const ADMIN_CONNECTIONS_MAX: usize = 64;

/// Time for the TLS handshake and the head of a request at those ports.
/// On timeout: the server closes the connection.
pub const ADMIN_HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Time without a request after which a connection counts as idle at [`ADMIN_CONNECTIONS_MAX`].
pub const ADMIN_IDLE_AFTER: Duration = Duration::from_millis(200);

/// Time after which a connection with a request counts as slow there, unless it carries a backup.
pub const ADMIN_SLOW_AFTER: Duration = Duration::from_secs(3);

/// Time for one AdminServer request or four-letter word, until the client has the whole response.
/// On timeout: the server closes the connection.
pub const ADMIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for a client to receive a backup. Meanwhile the state on disk keeps all records that were
/// overwritten or deleted since the backup began.
/// On timeout: the server closes the connection.
pub const BACKUP_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Backups that a member sends at once. Each takes a thread and about 8 MiB.
/// At the limit: status 429.
pub const CONCURRENT_BACKUPS_MAX: usize = 4;

/// Bytes of the head of a request, and of what is read or written at once.
/// At the limit: status 431.
pub const ADMIN_BUFFER_BYTES_MAX: usize = 128 << 10;

/// Listings of all watches, sessions or connections in memory at once. One takes about 24 bytes for
/// each watch; the paths are shared with the watch table.
/// At the limit: the next listing waits.
pub const CONCURRENT_LISTINGS_MAX: usize = 2;

/// Watches, or ephemeral znodes, that a listing reads while the state machine is locked once.
/// At the limit: the rest takes the lock again, so that writes are not delayed. A listing therefore
/// does not show the state of a single moment.
pub const LISTING_WATCHES_PER_LOCK_MAX: usize = 1_024;

/// Bytes of a listing that are formatted before they are sent.
/// At the limit: the rest is formatted when these are sent.
pub const LISTING_CHUNK_BYTES: usize = 64 << 10;

/// Time for a member to compute the digest of its state at a marker in the log. Less than
/// [`ADMIN_REQUEST_TIMEOUT`], so that the response can report the timeout.
/// On timeout: the member is reported without a digest.
pub const DIGEST_TIMEOUT: Duration = Duration::from_secs(50);

/// Digests that a member remembers.
/// At the limit: it forgets the oldest, and reports that it has none for that marker.
pub const DIGESTS_KEPT_MAX: usize = 8;

/// Quotas that are read for the metrics, while the state machine is locked once.
/// At the limit: the metrics leave out the rest.
pub const QUOTA_METRICS_MAX: usize = 4_096;

/// Top-level znodes with read and write metrics of their own.
/// At the limit: further top-level znodes have none.
pub const NAMESPACES_MEASURED_MAX: usize = 256;

/// Bytes of the name of such a znode, or of one with a quota. The metrics repeat it in many lines.
/// At the limit: the znode has no metrics of its own.
pub const NAMESPACE_BYTES_MAX: usize = 255;

// --- writes on their way to the log --------------------------------------------------------------

/// Transactions in one message to the leader.
/// At the limit: the rest goes into the next message of the same stream.
pub const FORWARD_TRANSACTIONS_MAX: usize = 256;

/// Bytes of those transactions; a single larger one is allowed. At the limit: as for
/// [`FORWARD_TRANSACTIONS_MAX`].
pub const FORWARD_BYTES_MAX: usize = 256 << 10;

/// Transactions queued at the leader.
/// At the limit: the leader stops reading the streams that bring them.
pub const SEQUENCER_QUEUE_MAX: usize = 16_384;

/// Bytes of the large ones among them. At the limit: as for [`SEQUENCER_QUEUE_MAX`].
pub const SEQUENCER_QUEUE_BYTES_MAX: usize = 64 << 20;

/// Bytes from which a transaction counts as large. A queue full of smaller ones stays within
/// [`SEQUENCER_QUEUE_BYTES_MAX`] too.
pub const LARGE_TRANSACTION_BYTES: usize = SEQUENCER_QUEUE_BYTES_MAX / SEQUENCER_QUEUE_MAX;

/// Transactions in one log entry.
/// At the limit: the rest waits for the next entry.
pub const BATCH_TRANSACTIONS_MAX: usize = 1_024;

/// Bytes of those transactions; a single larger one is allowed. At the limit: as for
/// [`BATCH_TRANSACTIONS_MAX`].
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// Log entries that the leader has proposed and not yet applied; one, near the memory limit.
/// At the limit: new transactions wait for the next entry.
pub const BATCHES_IN_FLIGHT_MAX: usize = 4;

/// Time for which the newest entry in flight holds the next one back, so that it grows.
/// On timeout: the leader proposes what waits, and counts the entries in flight by their bytes.
pub const BATCH_HOLD_MAX: Duration = Duration::from_millis(20);

/// Transactions that are applied while the state machine is locked once.
/// At the limit: the rest takes the lock again, after the reads that wait.
pub const APPLY_TRANSACTIONS_PER_LOCK_MAX: usize = 256;

/// Znodes and watches that they may touch on the thread of Raft, which takes about 4 ms.
/// Above it: another thread takes over Raft's tasks meanwhile, so that heartbeats go on.
pub const APPLY_BULK_ITEMS: usize = 4_000;

/// Time for which an apply locks the state machine; a single transaction may take longer.
/// On timeout: the reads that wait come first, and the rest is applied as above that limit.
pub const APPLY_LOCK_HOLD_MAX: Duration = Duration::from_millis(2);

/// Time that an apply waits for readers on the thread of Raft.
/// On timeout: as for [`APPLY_BULK_ITEMS`].
pub const APPLY_LOCK_WAIT: Duration = Duration::from_millis(1);

/// Time that a thread of the clients waits for an apply. On timeout: another thread takes over its
/// connections, which read their sockets and answer pings until the apply has ended.
pub const CLIENT_LOCK_WAIT: Duration = Duration::from_millis(10);

/// Length of a path whose watches are counted for [`APPLY_BULK_ITEMS`], in bytes.
/// Above it: a write to the path counts as exceeding that limit.
pub const APPLY_BULK_PATH_BYTES: usize = 1_024;

/// Time for which an apply has held the lock.
/// Above it: the member logs a warning, because its clients wait meanwhile.
pub const APPLY_WARNING_THRESHOLD: Duration = Duration::from_millis(100);

/// Watches and ephemeral znodes of the sessions whose end one member has in flight; a single larger
/// session is allowed. The end of a session is a short command, but removes all of them.
/// At the limit: further sessions end later, so that other writes enter the log in between.
pub const ENDING_ITEMS_MAX: usize = 16_384;

/// Container and TTL znodes that the leader checks while the state machine is locked once.
/// At the limit: the rest takes the lock again.
pub const REAPER_ZNODES_PER_LOCK_MAX: usize = 1_024;

/// Queries of one member for a read index that are not answered and applied yet.
/// At the limit: further reads share the next query, which waits for the end of an earlier one.
pub const READ_INDEXES_IN_FLIGHT_MAX: usize = 16;

/// Time for a read index, until the member has applied the log up to it.
/// On timeout: the caller learns that no leader is reachable. A client's request keeps waiting.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for a quorum to answer the heartbeats that confirm a read index, and for a new leader to
/// commit its first entry. On timeout: the member asks for a read index again.
pub const LEADERSHIP_PROOF_TIMEOUT: Duration = PEER_REPLY_TIMEOUT.saturating_mul(2);

/// Time by which the replicated clock may be ahead of the leader's clock, and so stand still.
/// Above it: the leader sets the replicated clock back, and logs a warning.
pub const CLOCK_AHEAD_MAX: Duration = Duration::from_secs(3);

// --- messages between members --------------------------------------------------------------------

/// Bytes of one message between members. It must hold the largest log entry, so that every
/// committed entry can be replicated; `jute.maxbuffer` is at most half of it.
/// At the limit: the message is rejected.
pub const PEER_MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Time for the lookup of a peer's host name, if an earlier lookup has succeeded.
/// On timeout: the member uses the last known addresses, and the late answer serves the next time.
pub const NAME_LOOKUP_WAIT: Duration = Duration::from_millis(100);

/// As [`NAME_LOOKUP_WAIT`], for the first attempt after a connection has broken. The followers give
/// their leader only a few more milliseconds to reconnect. On timeout: as with
/// [`NAME_LOOKUP_WAIT`].
pub const NAME_LOOKUP_WAIT_AT_RECONNECT: Duration = Duration::from_millis(3);

/// Calls whose callers gave up before this member processed them, because it had paused.
/// At the limit: the member closes the connection, and the other one opens it again.
pub const PEER_RESET_STREAMS_MAX: usize = 1_000;

/// Log entries in one append request to a follower.
/// At the limit: the rest goes into the next request.
pub const APPEND_ENTRIES_MAX: u64 = 1_024;

/// Bytes of those entries; a single larger one is allowed. At the limit: as for
/// [`APPEND_ENTRIES_MAX`].
pub const APPEND_BYTES_MAX: usize = 1 << 20;

/// Bytes of an entry that stays in memory while it waits for apply, behind up to 1,024 others.
/// At the limit: apply reads the entry from the log again.
pub const READ_AHEAD_ENTRY_BYTES_MAX: usize = 16 << 10;

/// Append requests of one stream that a follower has passed to Raft and not answered. Until then it
/// applies committed entries without waiting for its own disk.
/// At the limit: the follower stops reading the stream.
pub const APPENDS_IN_FLIGHT_MAX: usize = 4 * LOG_JOBS_PER_SYNC_MAX;

/// Bytes of their entries; a single larger request is allowed. At the limit: as for
/// [`APPENDS_IN_FLIGHT_MAX`].
pub const APPENDS_IN_FLIGHT_BYTES_MAX: usize = 4 * LOG_CACHE_BYTES_MAX;

/// Bytes of log lines that wait for standard error.
/// At the limit: further lines are dropped. Counted in `corral_log_lines_dropped`.
pub const LOG_OUTPUT_BYTES_MAX: usize = 4 << 20;

/// Subjects of one kind of repeated log line, such as members or exceeded quotas. Each is logged
/// once a minute.
/// At the limit: all further subjects share one line a second.
pub const LOG_LIMITER_SUBJECTS_MAX: usize = 64;

// --- elections and membership --------------------------------------------------------------------

/// Time for another member to answer a pre-vote request, a leadership transfer or a question about
/// the membership. The round trip between two members must be shorter. Heartbeats and reports of
/// sessions get `syncLimit`, if that is longer.
/// On timeout: the member counts as unreachable, and is called again.
pub const PEER_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a vote counts after its request. A member that may have lost votes with its disk
/// waits this long before it votes or acknowledges entries.
/// On timeout: the candidate asks that voter again, in the same term.
pub const VOTE_TIMEOUT_MAX: Duration = Duration::from_secs(3);

/// Time that a leader that hands over waits for a quorum, and then for another member to lead.
/// On timeout: it leaves anyway, and the others have to wait for an election timeout.
pub const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Time that a member that shuts down waits until its clients' writes are applied.
/// On timeout: it leaves. The writes may still be applied, but their clients get no reply.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for new voters to get in sync, and for voters that move to answer at their new addresses.
/// On timeout: the reconfiguration proceeds if a majority of the new voters is ready, and is
/// rejected otherwise.
pub const RECONFIG_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// Time that a leader waits until removed members have received the log up to their removal.
/// On timeout: their clients are disconnected without the last replies and events.
pub const MEMBER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for the leader to raise the feature level after an admin command.
/// On timeout: the request fails. A raise that is in the log already may still be applied.
pub const FEATURE_LEVEL_RAISE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for another member to report its term and log to a member that is new or has no leader.
/// On timeout: the member goes on without that report, and asks again later.
pub const LOG_STATE_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes that the variables in one script such as `java.env` may expand to.
/// Above it: the member does not start, and names the line.
pub const SHELL_EXPANSION_BYTES_MAX: usize = 4 << 20;

/// Connections that wait to be accepted at one port. Java's default of 50 is too small when all
/// clients of a failed member reconnect at once.
/// Above it: the kernel drops the request, and the caller repeats it after a second.
pub const LISTEN_BACKLOG: u32 = 1_024;
