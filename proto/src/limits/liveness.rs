//! Defines the limits that distinguish a slow member from a dead one.

use std::time::Duration;

/// Time that Raft or apply may wait for a disk while a majority has much faster disks, that the
/// thread of Raft may be blocked, and that a follower's calls to its leader may stay unanswered.
/// On timeout: the member stops serving clients. A leader hands over.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Factor by which the disks of a majority must be faster for [`STALL_TIMEOUT`].
/// Below it: the ensemble needs the slow member, whose fsync then gets `syncLimit`.
pub const FASTER_DISK_FACTOR: u32 = 4;

/// Age from which unfinished work is reported, such as an fsync or a write of the audit log.
/// On timeout: the member logs a warning, and `corral status` names the work.
pub const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// Recurring delay of a member's messages that the other members adapt to.
/// Above it: they presume a member dead once it is silent for twice this time.
pub const PEER_DELAY_MAX: Duration = Duration::from_secs(1);

/// Heartbeats to one member that are not answered yet. At the limit: the leader sends no more.
pub const HEARTBEATS_IN_FLIGHT_MAX: usize = 64;

/// Time in which a peer's host must acknowledge some of the bytes that were sent to it.
/// On timeout: the member closes the connection, and opens a new one for the next call.
pub const PEER_PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Time in which a peer's process must answer a keep-alive request, or any call on a connection. It
/// notices a dead peer behind a proxy. On timeout: as for [`PEER_PROGRESS_TIMEOUT`].
pub const PEER_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Unsent bytes in the socket of a connection to a peer. A keep-alive request queues behind them,
/// so a link needs about 200 kbit/s. At the limit: further bytes wait in the process.
pub const PEER_UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Time for which a leader that has handed over does not stand for election.
/// On timeout: it stands like any other voter, because it may have the only complete log.
pub const HANDOVER_PAUSE: Duration = Duration::from_secs(2);

/// Time for which a started member waits for the last commit of each voter, from its first contact
/// with a candidate or a leader. On timeout: it presumes the silent voters dead.
pub const COMMIT_PROBE_TIMEOUT: Duration = Duration::from_millis(700);
