//! Names the kinds of faults that can be injected.

use std::fmt;
use std::str::FromStr;

use anyhow::{Result, bail};

/// A kind of fault. [`fmt::Display`] and [`FromStr`] use the names of the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A member is killed (SIGKILL) and restarted at once.
    Kill,
    /// A member is killed and restarted after a while.
    KillAndWait,
    /// A member is frozen (SIGSTOP), sometimes for longer than the session timeout.
    Freeze,
    /// A member is isolated, and neither end notices. Half of the time it is the leader.
    Isolate,
    /// A member's connections with the others are closed, and new ones are refused.
    Disconnect,
    /// The ensemble is partitioned into two groups, one of which has a majority.
    Partition,
    /// A member receives data from the others, but its own data does not reach all or one of them,
    /// or the reverse.
    OneWay,
    /// The ensemble is partitioned into two groups, and one member reaches both.
    BridgedPartition,
    /// The leader is isolated while the replies to its last entries are in flight. These replies
    /// arrive when another leader has acknowledged a write, and before any news of that leader.
    LateReplies,
    /// A member is restarted on a disk with slow fsyncs, until its next restart.
    SlowDisk,
    /// A member is stopped (SIGTERM) and restarted. Half of the time it is the leader.
    Restart,
    /// All members are stopped and restarted in turn.
    RollingRestart,
    /// All members are killed at the same time and restarted.
    KillAll,
    /// A member's disk is full, or writes or fsyncs of its log or state fail, until the member
    /// exits. Then the disk is repaired and the member restarted. Needs
    /// [`with_disk_faults`](crate::EnsembleOptions::with_disk_faults).
    DiskFailure,
    /// A member is killed while it writes its log, so that the last record is incomplete. All
    /// acknowledged records are complete.
    IncompleteRecord,
    /// One bit of a member's log or state flips before its restart. The member refuses to start, is
    /// recovered and restarted. It serves clients if nothing reads that bit.
    DiskCorruption,
    /// A member loses its disk and is restarted with the same id and address.
    DiskLoss,
    /// The wall clock of one member or of all jumps forward or back, by seconds to days. Needs
    /// [`with_clock_shifts`](crate::EnsembleOptions::with_clock_shifts).
    ClockShift,
    /// A member loses its disk and is replaced by a new one with the same id and another address.
    /// Or it is removed and added again with its data. The members must not connect through
    /// [relays](crate::EnsembleOptions::with_relays), because the log holds one address of a member
    /// for all others. Their configuration needs
    /// [`RECONFIG_CONFIG_LINES`](super::RECONFIG_CONFIG_LINES).
    Reconfiguration,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 19] = [
        Self::Kill,
        Self::KillAndWait,
        Self::Freeze,
        Self::Isolate,
        Self::Disconnect,
        Self::Partition,
        Self::OneWay,
        Self::BridgedPartition,
        Self::LateReplies,
        Self::SlowDisk,
        Self::Restart,
        Self::RollingRestart,
        Self::KillAll,
        Self::DiskFailure,
        Self::IncompleteRecord,
        Self::DiskCorruption,
        Self::DiskLoss,
        Self::ClockShift,
        Self::Reconfiguration,
    ];

    /// Whether the fault needs [relays](crate::EnsembleOptions::with_relays) between the members.
    pub fn needs_relays(self) -> bool {
        matches!(
            self,
            Self::Isolate
                | Self::Disconnect
                | Self::Partition
                | Self::OneWay
                | Self::BridgedPartition
                | Self::LateReplies
        )
    }

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::KillAndWait => "kill-long",
            Self::Freeze => "freeze",
            Self::Isolate => "cut-off",
            Self::Disconnect => "tear",
            Self::Partition => "halves",
            Self::OneWay => "one-way",
            Self::BridgedPartition => "bridge",
            Self::LateReplies => "late-replies",
            Self::SlowDisk => "slow-disk",
            Self::Restart => "leave",
            Self::RollingRestart => "rolling",
            Self::KillAll => "kill-all",
            Self::DiskFailure => "broken-disk",
            Self::IncompleteRecord => "torn-record",
            Self::DiskCorruption => "damage",
            Self::DiskLoss => "lost-disk",
            Self::ClockShift => "clock",
            Self::Reconfiguration => "members",
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for FaultKind {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<Self> {
        match Self::ALL.into_iter().find(|kind| kind.name() == name) {
            Some(kind) => Ok(kind),
            None => {
                bail!("unknown fault `{name}`; use one of {}", Self::ALL.map(Self::name).join(", "))
            }
        }
    }
}
