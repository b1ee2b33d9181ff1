//! Adapts openraft: its configuration, quorums, and the followers' progress.
//!
//! # What to check when openraft is upgraded
//!
//! Most of these assumptions can break without a compiler error.
//!
//! * Corral owns all timers. openraft neither starts elections nor sends heartbeats on a timer, and
//!   it times out no request: `config.rs`, `election/timer.rs`.
//! * So it never ends a leadership transfer that no voter accepts: `leader/transfer.rs`.
//! * The messages of a transfer bypass its leader lease: `election/openraft_overrides.rs`.
//! * It treats any vote that names this member as its own: `election/openraft_overrides.rs`.
//! * It assumes that a snapshot never ends in an earlier term than the log: `peer/server/mod.rs`.
//! * Its task may wait for the disk, so heartbeats bypass it: `peer/server/heartbeat.rs`.
//! * Its server metrics change with each append: `election/leadership.rs`.
//! * It reads ahead of apply without a limit on bytes, and uses `entries_stream` for nothing else:
//!   `log/store/read_ahead.rs` of [`storage`].
//! * Only a change of the voters ends a joint membership: `leader/reconfigure/mod.rs`.

pub(crate) mod config;
pub(crate) mod progress;
pub(crate) mod quorum;
