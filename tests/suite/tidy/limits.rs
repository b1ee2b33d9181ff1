//! Generates the manual's tables of limits and of memory from `proto::limits`.
//!
//! `make bless` rewrites the tables. Any other run compares them with the pages.

use harness::manual::check_generated_part;
use proto::limits;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The memory of the member that the sizing table takes as its example.
const EXAMPLE_MEMORY_MIB: u64 = 1_024;

// These figures are estimates for planning, so the server has no constants for them.
const PROGRAM_MIB: u64 = 90;
const CONNECTION_KIB: u64 = 48;
const TLS_CONNECTION_KIB: u64 = 100;

/// The buffers of all connections together, as a multiple of the pool for replies.
const CLIENT_POOLS: u64 = 7;

/// The memory that must be left for connections, whatever else is at its limit.
const CONNECTIONS_MIB_MIN: u64 = 15;

#[test]
fn documentation_lists_every_limit_for_clients() {
    let head = "| limit | value | above it |\n|---|---|---|\n";
    let table = [head, &request_limits(), &connection_limits(), &watch_limits()].concat();
    check_generated_part("docs/reference/limits.md", &table);
}

#[test]
fn documentation_lists_every_part_of_the_memory() {
    check_generated_part("docs/reference/sizing.md", &sizing_table());
}

#[test]
fn worst_case_fits_the_memory_at_every_size() {
    for memory in (EXAMPLE_MEMORY_MIB..64 << 10).step_by(16) {
        let used = PeakMemory::with_default_limit(memory).sum();
        assert!(used + CONNECTIONS_MIB_MIN <= memory, "{used} of {memory} MiB");
    }
}

fn request_limits() -> String {
    format!(
        "| request size, `jute.maxbuffer` | {request} | as in ZooKeeper, the connection is closed, so its other \
         requests fail with `ConnectionLoss`, and a `LeaderLatch` steps down |\n\
         | reply to a multiRead | {multi_read} | the connection is closed |\n\
         | bytes of a path × its levels | {path} | `BadArguments` (-8) |\n\
         | entries that `auth` stands for | {acl} in one ACL, and {all_acls} in one request \
         | `InvalidACL` (-114) |\n\
         | znodes that one multi counts for quotas | {quota}, but the first subtree may have any size \
         | [`SystemError` (-1)](#the-error-at-a-limit) |\n",
        request = size(limits::REQUEST_BYTES_MAX as u64),
        multi_read = size(limits::MULTI_READ_BYTES_MAX as u64),
        path = size(limits::ANCESTOR_PATH_BYTES_MAX as u64),
        acl = count(limits::AUTH_ACL_ENTRIES_MAX),
        all_acls = count(limits::AUTH_ACL_ENTRIES_PER_REQUEST_MAX),
        quota = count(limits::QUOTA_ZNODES_PER_MULTI_MAX),
    )
}

fn connection_limits() -> String {
    format!(
        "| credentials | {credentials} in one request. A connection can have {identities} identities, \
         with {identity_bytes} in total | the credentials give no identity, and the session continues |\n\
         | unanswered requests of a connection | {requests}, or {request_bytes} \
         | the member stops reading from the connection |\n\
         | writes in flight at a member, while several sessions write \
         | about {writes}, or the member's part of `globalOutstandingLimit` \
         | the writes beyond a connection's equal share wait |\n\
         | bytes that a client can send in one round trip \
         | what a socket buffer of {window} holds. The first {wide_min} connections of a member that \
         send much are exempt until they close, or up to {wide_max} with a higher \
         [memory limit](sizing.md#memory-limit) \
         | the client waits, which slows large writes from another region |\n\
         | time for which a member does not read a connection, for lack of buffer memory \
         | the session timeout | the connection is closed. If slow uploads fill their buffers too, a client \
         with a large write can time out earlier, and reconnects with its session |\n",
        credentials = size(limits::CREDENTIALS_BYTES_MAX as u64),
        identities = count(limits::IDENTITIES_MAX),
        identity_bytes = size(limits::IDENTITIES_BYTES_MAX as u64),
        requests = count(limits::PIPELINE_REQUESTS_MAX),
        request_bytes = size(limits::PIPELINE_BYTES_MAX as u64),
        writes = size(limits::WRITES_IN_FLIGHT_BYTES_MAX as u64),
        // The kernel doubles the size that the server asks for.
        window = size(2 * limits::CLIENT_RECEIVE_BUFFER_BYTES as u64),
        wide_min = limits::CLIENT_POOL_BYTES_MIN as usize / limits::POOL_BYTES_PER_WIDE_WINDOW,
        wide_max = limits::CLIENT_POOL_BYTES_MAX as usize / limits::POOL_BYTES_PER_WIDE_WINDOW,
    )
}

fn watch_limits() -> String {
    format!(
        "| watches of a member's clients | the [memory that the data leaves](sizing.md#watches-and-events) \
         | the connection with the most watches is closed |\n\
         | unread events of persistent watches | the memory that the watches leave \
         | the connections that are furthest behind on the busiest path are closed, and catch up |\n\
         | replicated one-shot watches | {of_session} for one session. For all sessions, 1/{divisor} of the \
         [memory limit](sizing.md#memory-limit), and at most {of_all} \
         | as in ZooKeeper, further ones are lost if the client reconnects and does not list them |\n\
         | persistent watches | 1/{persistent_divisor} of the memory limit. One connection may take as much as \
         remains free for the others, and always about fifty watches | `addWatch` fails with [`SystemError` (-1)](#the-error-at-a-limit), \
         unless the session already has that watch |\n\
         | history of changes, for missed events | {changes} changes, or {change_bytes} \
         | a watcher receives [the last event of each znode](../../proto/protocol.md#145-beyond-the-history) |\n\
         | older deletions below persistent watches | {deletions}, or down to {deletions_min} if long paths \
         fill the history | the members forget the deletions that every watcher has received. If that \
         frees less than an eighth, the watched path with the most deletions forgets its oldest, and a \
         session that has missed those expires |\n",
        divisor = limits::REPLICATED_WATCHES_DIVISOR,
        persistent_divisor = limits::PERSISTENT_WATCHES_DIVISOR,
        of_session = count(limits::WATCHES_PER_SESSION_MAX),
        of_all = size(limits::WATCHES_BYTES_MAX),
        changes = count(limits::HISTORY_CHANGES_MAX),
        change_bytes = size(limits::HISTORY_BYTES_MAX),
        deletions = size(limits::DELETIONS_BYTES_MAX),
        deletions_min = size(limits::DELETIONS_BYTES_MIN),
    )
}

/// The parts of a member's peak memory. All sizes are in MiB.
struct PeakMemory {
    limit: u64,
    reserve: u64,
    second_state: u64,
    history: u64,
    buffers: u64,
    program: u64,
}

impl PeakMemory {
    fn with_default_limit(memory: u64) -> Self {
        let limit = node_config::default_memory_limit(memory * MIB) / MIB;
        let pool = (limit * MIB / limits::CLIENT_POOL_DIVISOR)
            .clamp(limits::CLIENT_POOL_BYTES_MIN, limits::CLIENT_POOL_BYTES_MAX);
        Self {
            limit,
            reserve: limits::MEMORY_RESERVE_BYTES / MIB,
            second_state: limit + limit / limits::CLIENT_WATCHES_DIVISOR,
            history: (limits::HISTORY_BYTES_MAX + limits::DELETIONS_BYTES_MIN) / MIB,
            buffers: CLIENT_POOLS * pool / MIB,
            program: PROGRAM_MIB + limits::RECORDER_BYTES / MIB,
        }
    }

    const fn sum(&self) -> u64 {
        self.limit + self.reserve + self.second_state + self.history + self.buffers + self.program
    }
}

fn sizing_table() -> String {
    let peak = PeakMemory::with_default_limit(EXAMPLE_MEMORY_MIB);
    let PeakMemory { limit, reserve, second_state, history, buffers, program } = peak;
    let remaining = EXAMPLE_MEMORY_MIB - peak.sum();
    let connections = remaining * MIB / (CONNECTION_KIB * KIB);

    format!(
        "| part | at most | with {memory} |\n|---|---|---:|\n\
         | znodes and sessions | `L` | {limit} MiB |\n\
         | the [reserve](#shared-ensembles) above the limit | {reserve} MiB | {reserve} MiB |\n\
         | [watches and events](#watches-and-events), together with a snapshot that arrives or with \
         writes that wait for the disks | `L + L / {watch_divisor}` | {second_state} MiB |\n\
         | the history of changes, and older deletions | {history} MiB | {history} MiB |\n\
         | [buffers of all connections](../repair/troubleshooting.md#slow-clients) \
         | about `{CLIENT_POOLS} × L / {pool_divisor}`, between {buffers_min} and {buffers_max} MiB \
         | {buffers} MiB |\n\
         | the program, its caches and the recorder of the default size | {program} MiB | {program} MiB |\n\
         \n\
         Each connection also takes {CONNECTION_KIB} KiB, or {TLS_CONNECTION_KIB} KiB with TLS.\n\
         With {memory}, the remaining {remaining} MiB hold about {rounded} connections without TLS.\n",
        memory = size(EXAMPLE_MEMORY_MIB * MIB),
        watch_divisor = limits::CLIENT_WATCHES_DIVISOR,
        pool_divisor = limits::CLIENT_POOL_DIVISOR,
        buffers_min = CLIENT_POOLS * limits::CLIENT_POOL_BYTES_MIN / MIB,
        buffers_max = CLIENT_POOLS * limits::CLIENT_POOL_BYTES_MAX / MIB,
        rounded = connections / 10 * 10,
    )
}

/// Formats bytes in the largest unit that divides them, such as "768 KiB".
fn size(bytes: u64) -> String {
    for (unit, name) in [(KIB * MIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")] {
        if bytes.is_multiple_of(unit) {
            return format!("{} {name}", bytes / unit);
        }
    }
    format!("{} bytes", count(usize::try_from(bytes).unwrap()))
}

/// Formats a number with commas, such as "65,536".
fn count(number: usize) -> String {
    if number < 1_000 {
        return number.to_string();
    }
    format!("{},{:03}", count(number / 1_000), number % 1_000)
}
