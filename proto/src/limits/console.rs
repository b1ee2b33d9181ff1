//! Defines the limits of the recorder, of explanations and of the console.
//!
//! * The *recorder* keeps a member's recent past in memory, as *records*.
//! * The *archive* keeps the rare records on disk too. They belong to *groups*, by kind and by
//!   path, and a full archive drops records from the groups that hold the most.
//! * An *explanation* is an *answer* to a *question* of `corral explain`, or of the *console*, the
//!   member's web interface.

use std::time::Duration;

/// Bytes of all records of a member: `corral.recorderMiB`. At the limit: the oldest records of a
/// kind are dropped, and answers about that time say "unknown".
pub const RECORDER_BYTES: u64 = 60 << 20;

/// Age up to which the archive keeps a record that has its share of the space. Older records stay
/// until the archive is full.
pub const ARCHIVE_AGE: Duration = Duration::from_hours(7 * 24);

/// Period in which new records enter the archive and its file. A crash loses those of one period.
pub const ARCHIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Deletions and ACL changes of one period that the archive takes from a group which has more than
/// its share. At the limit: a new one replaces an earlier one.
pub const ARCHIVE_FREQUENT_RECORDS_MAX: usize = 4;

/// Time after a failure of the archive's file until the next attempt.
pub const ARCHIVE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Time for which a member that stops waits for the archive's file. On timeout: the newest records
/// are lost.
pub const ARCHIVE_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a member that stops waits for the file of its other records. On timeout: they
/// are lost.
pub const RECORDS_SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connections, events, stalls and refusals that a member reports about one session. At the limit:
/// it reports the newest, and says since when they are complete.
pub const SESSION_REPORT_RECORDS_MAX: usize = 64;

/// Sessions that one request asks another member about. At the limit: further requests follow, so
/// that no reply holds up replication.
pub const SESSIONS_PER_QUESTION_MAX: usize = 500;

/// Watchers of one path that an answer judges. At the limit: the answer says `partial`.
pub const JUDGED_WATCHERS_MAX: usize = 20_000;

/// Records of one kind that a member reports about all watchers of a path together. At the limit:
/// it reports the newest of each, so that verdicts about older changes become "unknown".
pub const WATCHER_RECORDS_MAX: usize = 30_000;

/// Events that the record of a connection keeps. At the limit: older ones can only be inferred.
pub const RECORDED_EVENTS_PER_CONNECTION_MAX: usize = 32;

/// Characters of a connection's user names in a record. At the limit: the rest is cut off.
pub const RECORDED_USERS_CHARS_MAX: usize = 128;

/// Watches, and ephemeral znodes, of an ended session that are known by path. At the limit: the
/// others are only counted.
pub const ENDED_SESSION_PATHS_MAX: usize = 16;

/// The path of one in this many reads is recorded.
pub const READS_PER_SAMPLE: u64 = 64;

/// Seconds for which a member keeps its time series.
pub const SERIES_SECONDS_MAX: usize = 3_600;

/// Points of a line in a plot, roughly. Longer spans have more seconds in each point.
pub const PLOT_POINTS: i64 = 180;

/// Delay of a timer on the threads for clients from which it counts as a stall. The cause is a
/// pause of the process, or anything that blocks these threads.
pub const STALL_MIN: Duration = Duration::from_millis(500);

/// Period of the timer that detects pauses of the process.
pub const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Delay of that timer above which the process was paused. A pause that is shorter than the period
/// and this delay together may count as time of the sync or the apply that it interrupts.
pub const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Events of members that the overview shows.
pub const MEMBER_EVENTS_SHOWN: usize = 12;

/// Time after an expiry in which a client may set its watches again. On timeout: it counts as a
/// client that probably keeps stale data.
pub const STALE_CLIENT_DELAY: Duration = Duration::from_secs(60);

/// Rows of a page, unless the question names a number.
pub const PAGE_ROWS: usize = 200;

/// Rows that a question may ask for. At the limit: status 400.
pub const PAGE_ROWS_MAX: usize = 1_000;

/// Bytes of a znode's data that a page shows at first, and that a form edits.
pub const DATA_SHOWN_BYTES: usize = 64 << 10;

/// Bytes that gzipped data may decompress to. At the limit: it is shown compressed.
pub const UNPACKED_BYTES_MAX: usize = 4 << 20;

/// Items that an answer reads under one lock of the replica. At the limit: it releases the lock.
pub const ITEMS_PER_LOCK_MAX: usize = 1_024;

/// Znodes that the size of a subtree counts. At the limit: the answer says `partial`.
pub const ITEMS_PER_SEARCH_MAX: usize = 1 << 20;

/// Children of one lock, and changes of one path, that an answer reads. At the limit: the answer
/// says `partial`, or "unknown".
pub const LOCK_CHILDREN_MAX: usize = 10_000;

/// Changes from which `corral top` computes the rates of paths. At the limit: the rates are those
/// of a shorter time.
pub const TOP_CHANGES_MAX: usize = 1 << 16;

/// Time for another member's part of an answer. On timeout: the answer names it as missing. It is
/// also the time for the leader to confirm the state. On timeout: the state counts as old.
pub const INSPECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Questions of other members that a member answers at once. At the limit: further ones wait.
pub const INSPECTIONS_MAX: usize = 8;

/// Requests of the console that a member answers at once, so that probes and backups get through.
/// At the limit: status 429.
pub const CONSOLE_REQUESTS_MAX: usize = 8;

/// Questions on the client ports that a member answers at once. At the limit: status 429.
pub const CLIENT_QUESTIONS_MAX: usize = 2;

/// Bytes of such a question. At the limit: status 414.
pub const CLIENT_QUESTION_BYTES_MAX: usize = 8 << 10;
