//! Defines the scenarios of the comparison.

use serde::{Deserialize, Serialize};

use crate::workloads::stale_reads::Pair;
use crate::workloads::tls::TlsLoad;

/// A scenario. The command line and the results call it a row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// Name on the command line and in the results.
    pub(crate) id: &'static str,
    /// Description in the tables.
    pub(crate) description: &'static str,
    pub(crate) workload: Workload,
    /// Operation that CPU time is divided by, as the tables name it.
    pub(crate) cpu_unit: &'static str,
    /// Whether the scenario waits for fsyncs, so that fsync delays matter.
    pub(crate) waits_for_syncs: bool,
    /// The figures that the tables show.
    pub(crate) figures: &'static [Figure],
}

/// How a scenario is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Workload {
    /// With a workload of `corral bench`.
    Bench {
        workload: &'static str,
        connections: u32,
        /// Requests in flight on each connection.
        depth: u32,
        /// Operation whose latency and rate are reported, as the results of `corral bench` name it.
        reported: &'static str,
        /// Operation that CPU time is divided by.
        cpu_operation: &'static str,
    },
    /// The workload `fanout`, with watchers on three voters and on these observers.
    FanoutWithObservers { connections: u32, observers: usize },
    /// Clients that use TLS.
    Tls(TlsLoad),
    /// One write or `sync` at a time, with this round-trip time between the members.
    SingleWrites { round_trip_ms: u64 },
    /// Reads right after a write at another member, with this round-trip time between them.
    StaleReads { round_trip_ms: u64 },
    /// The workload `read`. Corral has `corral.linearizableReads`, and ZooKeeper may be stale.
    LinearizableReads { connections: u32, depth: u32 },
    /// Pauses of writers when the leader is killed.
    LeaderKills { kills: usize },
    /// Memory of many znodes, and restart time of a member with them.
    LargeTree { znodes: u32 },
    /// Memory of many watches.
    ManyWatches { sessions: u32, per_session: u32 },
    /// Expired sessions and memory after a failover.
    ManySessions { sessions: usize },
    /// Writes while members with empty disks join and receive this many znodes.
    MemberJoin { connections: u32, depth: u32, znodes: u32 },
    /// Writes with a follower whose fsyncs take this much longer.
    SlowDisk { connections: u32, depth: u32, delay_ms: u32 },
}

/// A measured value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Figure {
    /// Operations per second.
    Rate,
    /// Latencies in microseconds.
    P50Us,
    P99Us,
    /// CPU time of all members per million operations, in seconds.
    CpuPerMillion,
    /// Mean number of cores that all members use together.
    Cpus,
    /// Mean number of cores that the load generator uses. If it uses as many as it has threads, it
    /// is the bottleneck.
    LoadCpus,
    /// Resident memory of the largest member, in bytes.
    Resident,
    /// The same, divided by the number of znodes.
    ResidentPerZnode,
    /// Time from the start of a member until it accepts sessions, in milliseconds.
    RestartMs,
    /// Number of sessions that expired.
    Expired,
    /// Time from a kill until all sessions are connected and have their watches, in milliseconds.
    ReconnectMs,
    /// Rate as a fraction of the rate without the disturbance.
    RateKept,
    /// 99th percentile of the latency divided by the one without the disturbance.
    P99Times,
    /// Mean time of a single write, in microseconds.
    FollowerWriteUs,
    LeaderWriteUs,
    /// Mean time of a single `sync`, in microseconds.
    FollowerSyncUs,
    LeaderSyncUs,
    /// Times without an acknowledged write after a kill of the leader, in milliseconds.
    PauseMs,
    LongestPauseMs,
    LeaderClientPauseMs,
    /// Number of connections to the other members that broke.
    Disconnects,
    /// Fraction of the reads that miss the write which another member has just answered.
    #[serde(untagged)]
    Stale(Pair),
}

/// Number of znodes in the scenarios with a large tree.
const TREE_ZNODES: u32 = 1_460_000;

const SPEED: &[Figure] = &[Figure::Rate, Figure::P50Us, Figure::P99Us];
const SINGLE_WRITES: &[Figure] =
    &[Figure::FollowerWriteUs, Figure::LeaderWriteUs, Figure::FollowerSyncUs, Figure::LeaderSyncUs];
const FAILOVER: &[Figure] = &[Figure::Expired, Figure::ReconnectMs, Figure::Resident];

/// A workload of `corral bench` whose CPU time is divided by the reported operation.
const fn bench_workload(
    workload: &'static str,
    connections: u32,
    depth: u32,
    reported: &'static str,
) -> Workload {
    Workload::Bench { workload, connections, depth, reported, cpu_operation: reported }
}

/// One change sent to many watchers. In the results of `corral bench`, `told` is the event of one
/// watcher, and `last told` that of the last one.
const fn fanout_workload(connections: u32) -> Workload {
    Workload::Bench {
        workload: "fanout",
        connections,
        depth: 1,
        reported: "last told",
        cpu_operation: "told",
    }
}

/// All scenarios, in the order of the tables.
pub(crate) const SCENARIOS: [Scenario; 31] = [
    Scenario {
        id: "set-1",
        description: "set, 1 client, one at a time",
        workload: bench_workload("write", 1, 1, "set"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SPEED,
    },
    Scenario {
        id: "set-32",
        description: "set, 32 connections, one at a time",
        workload: bench_workload("write", 32, 1, "set"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SPEED,
    },
    Scenario {
        id: "set-32x16",
        description: "set, 32 connections, 16 in flight",
        workload: bench_workload("write", 32, 16, "set"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SPEED,
    },
    Scenario {
        id: "create-32x16",
        description: "create, 32 connections, 16 in flight",
        workload: bench_workload("create", 32, 16, "create"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SPEED,
    },
    Scenario {
        id: "get-32",
        description: "get, 32 connections, one at a time",
        workload: bench_workload("read", 32, 1, "get"),
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: SPEED,
    },
    Scenario {
        id: "get-32x16",
        description: "get, 32 connections, 16 in flight",
        workload: bench_workload("read", 32, 16, "get"),
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: SPEED,
    },
    Scenario {
        id: "mixed-32x4",
        description: "90 % get and 10 % set, 32 connections, 4 in flight",
        workload: bench_workload("mixed", 32, 4, "all"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SPEED,
    },
    Scenario {
        id: "told-1000",
        description: "one change sent to 1,000 watchers, until the last one has it",
        workload: fanout_workload(1_000),
        cpu_unit: "notifications",
        waits_for_syncs: true,
        figures: &[Figure::P50Us, Figure::P99Us],
    },
    Scenario {
        id: "told-5000",
        description: "one change sent to 5,000 watchers, until the last one has it",
        workload: fanout_workload(5_000),
        cpu_unit: "notifications",
        waits_for_syncs: true,
        figures: &[Figure::P50Us, Figure::P99Us],
    },
    Scenario {
        id: "observers",
        description: "one change sent to 1,000 watchers on three voters and seven observers",
        workload: Workload::FanoutWithObservers { connections: 1_000, observers: 7 },
        cpu_unit: "notifications",
        waits_for_syncs: true,
        figures: &[Figure::P50Us, Figure::CpuPerMillion],
    },
    Scenario {
        id: "sessions-32",
        description: "sessions opened and closed, 32 at a time",
        workload: Workload::Bench {
            workload: "sessions",
            connections: 32,
            depth: 1,
            reported: "open",
            cpu_operation: "open",
        },
        cpu_unit: "sessions",
        waits_for_syncs: true,
        figures: SPEED,
    },
    Scenario {
        id: "latency-0",
        description: "members on loopback",
        workload: Workload::SingleWrites { round_trip_ms: 0 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SINGLE_WRITES,
    },
    Scenario {
        id: "latency-2",
        description: "2 ms between members",
        workload: Workload::SingleWrites { round_trip_ms: 2 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SINGLE_WRITES,
    },
    Scenario {
        id: "latency-40",
        description: "40 ms between members",
        workload: Workload::SingleWrites { round_trip_ms: 40 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: SINGLE_WRITES,
    },
    Scenario {
        id: "stale-0",
        description: "stale reads, members on loopback",
        workload: Workload::StaleReads { round_trip_ms: 0 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: &Pair::FIGURES,
    },
    Scenario {
        id: "stale-2",
        description: "stale reads, 2 ms between members",
        workload: Workload::StaleReads { round_trip_ms: 2 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: &Pair::FIGURES,
    },
    Scenario {
        id: "stale-40",
        description: "stale reads, 40 ms between members",
        workload: Workload::StaleReads { round_trip_ms: 40 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: &Pair::FIGURES,
    },
    Scenario {
        id: "linearizable-32",
        description: "get, 32 connections, one at a time, linearizable with Corral",
        workload: Workload::LinearizableReads { connections: 32, depth: 1 },
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: SPEED,
    },
    Scenario {
        id: "linearizable-32x16",
        description: "get, 32 connections, 16 in flight, linearizable with Corral",
        workload: Workload::LinearizableReads { connections: 32, depth: 16 },
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: SPEED,
    },
    Scenario {
        id: "tls-set-1",
        description: "TLS, set, 1 client, one at a time",
        workload: Workload::Tls(TlsLoad { is_write: true, connections: 1, depth: 1 }),
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: &[Figure::Rate, Figure::CpuPerMillion],
    },
    Scenario {
        id: "tls-set-32x16",
        description: "TLS, set, 32 connections, 16 at a time",
        workload: Workload::Tls(TlsLoad { is_write: true, connections: 32, depth: 16 }),
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: &[Figure::Rate, Figure::CpuPerMillion],
    },
    Scenario {
        id: "tls-get-32x16",
        description: "TLS, get, 32 connections, 16 at a time",
        workload: Workload::Tls(TlsLoad { is_write: false, connections: 32, depth: 16 }),
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: &[Figure::Rate, Figure::CpuPerMillion],
    },
    Scenario {
        id: "leader-kills",
        description: "five kills of the leader",
        workload: Workload::LeaderKills { kills: 5 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        figures: &[Figure::PauseMs, Figure::LongestPauseMs, Figure::LeaderClientPauseMs, Figure::Disconnects],
    },
    Scenario {
        id: "tree",
        description: "1.46 million znodes of 100 bytes, and the restart of a member",
        workload: Workload::LargeTree { znodes: TREE_ZNODES },
        cpu_unit: "znodes",
        waits_for_syncs: false,
        figures: &[Figure::Resident, Figure::ResidentPerZnode, Figure::RestartMs],
    },
    Scenario {
        id: "idle-1",
        description: "one idle session",
        workload: bench_workload("idle", 1, 1, "all"),
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: &[Figure::Resident, Figure::Cpus],
    },
    Scenario {
        id: "idle-5000",
        description: "5,000 idle sessions",
        workload: bench_workload("idle", 5_000, 1, "all"),
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: &[Figure::Resident, Figure::Cpus],
    },
    Scenario {
        id: "watches",
        description: "1,000,000 watches, 10,000 in each of 100 sessions",
        workload: Workload::ManyWatches { sessions: 100, per_session: 10_000 },
        cpu_unit: "watches",
        waits_for_syncs: false,
        figures: &[Figure::Resident, Figure::CpuPerMillion],
    },
    Scenario {
        id: "sessions-5000",
        description: "5,000 sessions with 10 watches each on five members, while the leader is killed",
        workload: Workload::ManySessions { sessions: 5_000 },
        cpu_unit: "sessions",
        waits_for_syncs: false,
        figures: FAILOVER,
    },
    Scenario {
        id: "sessions-50000",
        description: "50,000 sessions with 10 watches each on five members, while the leader is killed",
        workload: Workload::ManySessions { sessions: 50_000 },
        cpu_unit: "sessions",
        waits_for_syncs: false,
        figures: FAILOVER,
    },
    Scenario {
        id: "join",
        description: "set, 32 connections, 16 in flight, while members join and receive 1.46 million znodes",
        workload: Workload::MemberJoin { connections: 32, depth: 16, znodes: TREE_ZNODES },
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: &[Figure::RateKept, Figure::P99Times],
    },
    Scenario {
        id: "slow",
        description: "set, 32 connections, 16 in flight, with a follower whose syncs take 50 ms longer",
        workload: Workload::SlowDisk { connections: 32, depth: 16, delay_ms: 50 },
        cpu_unit: "requests",
        waits_for_syncs: false,
        figures: &[Figure::RateKept, Figure::P99Times],
    },
];

/// Returns the scenario with this name.
pub(crate) fn find(id: &str) -> Option<&'static Scenario> {
    SCENARIOS.iter().find(|scenario| scenario.id == id)
}

impl Scenario {
    /// Whether it measures the speed of an undisturbed ensemble. The other scenarios take minutes.
    pub(crate) fn measures_speed(&self) -> bool {
        match self.workload {
            Workload::Bench { workload, .. } => workload != "idle",
            Workload::FanoutWithObservers { .. }
            | Workload::Tls(_)
            | Workload::SingleWrites { .. }
            | Workload::StaleReads { .. }
            | Workload::LinearizableReads { .. } => true,
            _ => false,
        }
    }
}

impl Workload {
    /// Returns the same scenario, reduced to a size for tests.
    pub(crate) fn small(self) -> Self {
        match self {
            Self::Bench { workload, connections, depth, reported, cpu_operation } => {
                Self::Bench { workload, connections: connections.min(20), depth, reported, cpu_operation }
            }
            Self::FanoutWithObservers { .. } => Self::FanoutWithObservers { connections: 20, observers: 1 },
            Self::LargeTree { .. } => Self::LargeTree { znodes: 2_000 },
            Self::ManyWatches { .. } => Self::ManyWatches { sessions: 10, per_session: 200 },
            Self::ManySessions { .. } => Self::ManySessions { sessions: 50 },
            Self::MemberJoin { connections, depth, .. } => {
                Self::MemberJoin { connections, depth, znodes: 20_000 }
            }
            Self::LeaderKills { .. } => Self::LeaderKills { kills: 1 },
            Self::Tls(_)
            | Self::SingleWrites { .. }
            | Self::StaleReads { .. }
            | Self::LinearizableReads { .. }
            | Self::SlowDisk { .. } => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn scenario_names_are_unique() {
        let ids: BTreeSet<&str> = SCENARIOS.iter().map(|scenario| scenario.id).collect();
        assert_eq!(ids.len(), SCENARIOS.len());
        assert_eq!(find("set-1").map(|scenario| scenario.description), Some("set, 1 client, one at a time"));
        assert!(find("set").is_none());
    }
}
