//! Defines the limits that decide the outcome of a log entry.
//!
//! Builds with different values would diverge. To change one, make it a field of `Features` in
//! `consensus/machine/src/level.rs`.

/// Bytes of a znode's path, multiplied by its number of levels. This allows 1,400 levels of one
/// character, or 60 levels of a thousand. Each change of a znode visits the paths of all ancestors.
/// At the limit: the create fails with BadArguments (-8).
pub const ANCESTOR_PATH_BYTES_MAX: usize = 4 << 20;

/// Entries that the scheme `auth` adds to one ACL: one for each identity of the client.
/// At the limit: the request fails with InvalidACL (-114).
pub const AUTH_ACL_ENTRIES_MAX: usize = 4_096;

/// Entries that the scheme `auth` adds to all ACLs of one request. Without this limit a multi of
/// one megabyte could create gigabytes of ACLs. At the limit: as for [`AUTH_ACL_ENTRIES_MAX`].
pub const AUTH_ACL_ENTRIES_PER_REQUEST_MAX: usize = 65_536;

/// Bytes of the data in a `zookeeper_limits` or `zookeeper_stats` znode. ZooKeeper writes about a
/// hundred. Every write that the quota counts reads them.
/// At the limit: the znode counts as one without a quota.
pub const QUOTA_TEXT_BYTES_MAX: usize = 1_024;

/// Znodes that one multi can have counted for quotas. A new or removed quota counts its whole
/// subtree, and all members do nothing else meanwhile. The first such operation has no limit.
/// At the limit: the next such operation fails with `corral.limitError`, and the multi with it.
pub const QUOTA_ZNODES_PER_MULTI_MAX: usize = 1 << 20;

/// Znodes that the recursive removals of one transaction can delete.
/// At the limit: the removal fails with NotEmpty (-111), after which ClickHouse deletes the znodes
/// in parts.
pub const REMOVED_ZNODES_MAX: usize = 50_000;

/// The sum over these znodes of what [`ANCESTOR_PATH_BYTES_MAX`] limits for one.
/// At the limit: as for [`REMOVED_ZNODES_MAX`].
pub const REMOVED_PATH_BYTES_MAX: usize = 256 << 20;

/// Recent changes of znodes that the state machine remembers. This covers 40 seconds, the longest
/// session timeout with `tickTime=2000`, at 25,000 changes a second.
/// At the limit: it forgets the oldest transaction. A client that missed older events gets the
/// last one of each znode.
pub const HISTORY_CHANGES_MAX: usize = 1 << 20;

/// Estimated bytes of those changes. At the limit: as for [`HISTORY_CHANGES_MAX`].
pub const HISTORY_BYTES_MAX: u64 = 256 << 20;

/// Replicated watches of one session. From feature level 4 on, only one-shot watches are limited.
/// At the limit: only the member that serves the session knows further watches. If the session
/// moves, its client must send them again. Counted in `corral_watches_left_out_total`.
pub const WATCHES_PER_SESSION_MAX: usize = 1 << 17;

/// Estimated bytes of the replicated watches of all sessions: about four million watches. At the
/// limit: as for [`WATCHES_PER_SESSION_MAX`].
pub const WATCHES_BYTES_MAX: u64 = 512 << 20;

/// Tombstones of watches that one session removed after a reconnect.
/// At the limit: the oldest is forgotten. That watch returns if the member that served the session
/// earlier reports it late.
pub const WATCH_TOMBSTONES_PER_SESSION_MAX: usize = 1_024;

/// Estimated bytes of the tombstones of all sessions: about half a million. They also count towards
/// [`WATCHES_BYTES_MAX`]. At the limit: as for [`WATCH_TOMBSTONES_PER_SESSION_MAX`].
pub const WATCH_TOMBSTONES_BYTES_MAX: u64 = 64 << 20;

/// Reconnects of a session for which the state machine remembers the last zxid seen by the client.
/// At the limit: the oldest is forgotten. If watches set before it are replicated late, the client
/// may receive some of their events twice.
pub const RECONNECTS_REMEMBERED_MAX: usize = 8;
