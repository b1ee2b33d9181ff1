//! Generates the manual's tables of limits and of memory from `proto::limits`.
//!
//! `make bless` rewrites the tables. Any other run compares them with the pages.

use harness::manual::check_generated_part;
use proto::limits;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The memory of the member that the sizing table takes as its example.
const EXAMPLE_MEMORY_MIB: u64 = 1_024;

/// The default of `corral.memoryMaxMiB` for that member, by `node/config/src/memory.rs`.
const EXAMPLE_LIMIT_MIB: u64 = EXAMPLE_MEMORY_MIB / 5;

// These figures are estimates for planning, so the server has no constants for them.
const PROGRAM_MIB: u64 = 90;
const CONNECTION_KIB: u64 = 48;
const TLS_CONNECTION_KIB: u64 = 100;

/// The buffers of all connections together, as a multiple of the pool for replies.
const CLIENT_POOLS: u64 = 8;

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

fn request_limits() -> String {
    format!(
        "| request size, `jute.maxbuffer` | {request} | the connection is closed |\n\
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
         | unread events of persistent watches | those of the last {changes} changes, or {change_bytes} \
         | the connection is closed |\n",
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
        changes = count(limits::HISTORY_CHANGES_MAX),
        change_bytes = size(limits::HISTORY_BYTES_MAX),
    )
}

fn watch_limits() -> String {
    format!(
        "| watches of a connection | 1/{divisor} of the [memory limit](sizing.md#memory-limit) \
         | `SystemError` (-1) |\n\
         | replicated watches | {of_session} for one session, and {of_all} for all sessions \
         | further watches are lost if the client reconnects and does not list them |\n\
         | history of changes, for missed events | {changes} changes, or {change_bytes} \
         | older events are [derived from the tree](../../proto/protocol.md#145-beyond-the-history) |\n\
         | znodes below recursive watches from which one reconnect derives events | {compared} \
         | the client misses the changes of the other znodes |\n",
        divisor = limits::CLIENT_WATCHES_DIVISOR * limits::CONNECTION_WATCHES_DIVISOR,
        of_session = count(limits::WATCHES_PER_SESSION_MAX),
        of_all = size(limits::WATCHES_BYTES_MAX),
        changes = count(limits::HISTORY_CHANGES_MAX),
        change_bytes = size(limits::HISTORY_BYTES_MAX),
        compared = count(limits::CATCH_UP_ZNODES_MAX),
    )
}

/// Lists the parts of a member's peak memory. All sizes are in MiB.
fn sizing_table() -> String {
    let limit = EXAMPLE_LIMIT_MIB;
    let second_copy = limit;
    let reserve = limits::MEMORY_RESERVE_BYTES / MIB;
    let history = limits::HISTORY_BYTES_MAX / MIB;
    let watches = limit / limits::CLIENT_WATCHES_DIVISOR;
    let program = PROGRAM_MIB + limits::RECORDER_BYTES / MIB;

    let buffers_min = CLIENT_POOLS * limits::CLIENT_POOL_BYTES_MIN / MIB;
    let buffers_max = CLIENT_POOLS * limits::CLIENT_POOL_BYTES_MAX / MIB;
    let buffers = (CLIENT_POOLS * limit / limits::CLIENT_POOL_DIVISOR).clamp(buffers_min, buffers_max);

    let used = limit + second_copy + reserve + history + watches + program + buffers;
    let remaining = EXAMPLE_MEMORY_MIB.checked_sub(used).expect("the parts fit into the example's memory");
    let connections = remaining * MIB / (CONNECTION_KIB * KIB);

    format!(
        "| part | at most | with {memory} |\n|---|---|---:|\n\
         | znodes, sessions and watches | `L` | {limit} MiB |\n\
         | the [reserve](#shared-ensembles) above the limit | {reserve} MiB | {reserve} MiB |\n\
         | a snapshot that arrives, or writes that wait for the disks | `L` | {second_copy} MiB |\n\
         | the history of changes | {history} MiB | {history} MiB |\n\
         | the local table of watches | `L / {watch_divisor}` | {watches} MiB |\n\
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
