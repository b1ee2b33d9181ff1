//! Defines the scenarios of the comparison and their goals.

use serde::{Deserialize, Serialize};

/// A scenario. The command line and the results call it a row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// Name on the command line and in the results.
    pub(crate) id: &'static str,
    /// Description in the report.
    pub(crate) description: &'static str,
    pub(crate) workload: Workload,
    /// Operation that CPU time is divided by, as the report names it.
    pub(crate) cpu_unit: &'static str,
    /// Whether the scenario waits for disk syncs, so that sync delays matter.
    pub(crate) waits_for_syncs: bool,
    pub(crate) goals: &'static [Goal],
}

/// How a scenario is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Workload {
    /// With a workload of `corral bench`.
    Bench {
        workload: &'static str,
        connections: u32,
        depth: u32,
        /// Operation whose latency and rate are reported, as the results of `corral bench` name it.
        reported: &'static str,
        /// Operation that CPU time is divided by.
        cpu_operation: &'static str,
    },
    /// Memory of many znodes, and restart time of a member with them.
    LargeTree { znodes: u32 },
    /// Memory of many watches.
    ManyWatches { sessions: u32, per_session: u32 },
    /// Writes, one at a time, while another client writes this many bytes at a time as fast as it
    /// can.
    LargeWriter { connections: u32, bytes: usize },
    /// Writes while members with empty disks join and receive this many znodes.
    MemberJoin { connections: u32, depth: u32, znodes: u32 },
    /// Writes with a follower whose syncs take this much longer.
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
    /// Rate as a fraction of the rate without the disturbance.
    RateKept,
    /// Median latency divided by the one without the disturbance.
    P50Times,
    /// 99th percentile of the latency divided by the one without the disturbance.
    P99Times,
}

/// A goal for one figure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    pub(crate) figure: Figure,
    pub(crate) target: GoalTarget,
    pub(crate) bound: Bound,
}

/// The value that a goal applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GoalTarget {
    /// Median of Corral divided by that of ZooKeeper.
    Ratio,
    /// Median of Corral.
    CorralMedian,
}

/// The limit of a goal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

impl Bound {
    /// Whether a value meets the goal.
    pub(crate) fn is_met_by(self, value: f64) -> bool {
        match self {
            Self::AtMost(bound) => value <= bound,
            Self::AtLeast(bound) => value >= bound,
        }
    }
}

const THIRD: f64 = 1.0 / 3.0;

/// Number of znodes in the scenarios with a large tree.
const TREE_ZNODES: u32 = 1_460_000;

const fn ratio_goal(figure: Figure, bound: Bound) -> Goal {
    Goal { figure, target: GoalTarget::Ratio, bound }
}

const fn corral_goal(figure: Figure, bound: Bound) -> Goal {
    Goal { figure, target: GoalTarget::CorralMedian, bound }
}

const P99_GOAL: Goal = ratio_goal(Figure::P99Us, Bound::AtMost(THIRD));

const fn rate_goal(times: f64) -> Goal {
    ratio_goal(Figure::Rate, Bound::AtLeast(times))
}

const fn bench_workload(
    workload: &'static str,
    connections: u32,
    depth: u32,
    reported: &'static str,
) -> Workload {
    Workload::Bench { workload, connections, depth, reported, cpu_operation: reported }
}

const fn fanout_workload(connections: u32) -> Workload {
    Workload::Bench {
        workload: "fanout",
        connections,
        depth: 1,
        reported: "last told",
        cpu_operation: "told",
    }
}

/// All scenarios, in the order of the report.
pub(crate) const SCENARIOS: [Scenario; 16] = [
    Scenario {
        id: "set-1",
        description: "set, 1 client, one at a time",
        workload: bench_workload("write", 1, 1, "set"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        goals: &[ratio_goal(Figure::P50Us, Bound::AtMost(0.7)), P99_GOAL],
    },
    Scenario {
        id: "set-32",
        description: "set, 32 connections, one at a time",
        workload: bench_workload("write", 32, 1, "set"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        goals: &[rate_goal(3.0), P99_GOAL],
    },
    Scenario {
        id: "set-32x16",
        description: "set, 32 connections, 16 in flight",
        workload: bench_workload("write", 32, 16, "set"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        goals: &[rate_goal(5.0), P99_GOAL],
    },
    Scenario {
        id: "create-32x16",
        description: "create, 32 connections, 16 in flight",
        workload: bench_workload("create", 32, 16, "create"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        goals: &[rate_goal(5.0), P99_GOAL],
    },
    Scenario {
        id: "get-32",
        description: "get, 32 connections, one at a time",
        workload: bench_workload("read", 32, 1, "get"),
        cpu_unit: "requests",
        waits_for_syncs: false,
        goals: &[rate_goal(3.0), P99_GOAL],
    },
    Scenario {
        id: "get-32x16",
        description: "get, 32 connections, 16 in flight",
        workload: bench_workload("read", 32, 16, "get"),
        cpu_unit: "requests",
        waits_for_syncs: false,
        goals: &[rate_goal(8.0), P99_GOAL],
    },
    Scenario {
        id: "mixed-32x4",
        description: "90 % get and 10 % set, 32 connections, 4 in flight",
        workload: bench_workload("mixed", 32, 4, "all"),
        cpu_unit: "requests",
        waits_for_syncs: true,
        goals: &[rate_goal(6.0), P99_GOAL],
    },
    Scenario {
        id: "told-1000",
        description: "one change sent to 1,000 watchers, until the last one has it",
        workload: fanout_workload(1_000),
        cpu_unit: "notifications",
        waits_for_syncs: true,
        goals: &[ratio_goal(Figure::P50Us, Bound::AtMost(0.25))],
    },
    Scenario {
        id: "told-5000",
        description: "one change sent to 5,000 watchers, until the last one has it",
        workload: fanout_workload(5_000),
        cpu_unit: "notifications",
        waits_for_syncs: true,
        goals: &[ratio_goal(Figure::P50Us, Bound::AtMost(0.25))],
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
        goals: &[rate_goal(5.0)],
    },
    Scenario {
        id: "tree",
        description: "1.46 million znodes of 100 bytes, and the restart of a member",
        workload: Workload::LargeTree { znodes: TREE_ZNODES },
        cpu_unit: "znodes",
        waits_for_syncs: false,
        goals: &[
            ratio_goal(Figure::Resident, Bound::AtMost(THIRD)),
            corral_goal(Figure::ResidentPerZnode, Bound::AtMost(400.0)),
            ratio_goal(Figure::RestartMs, Bound::AtMost(THIRD)),
        ],
    },
    Scenario {
        id: "idle-5000",
        description: "5,000 idle sessions",
        workload: Workload::Bench {
            workload: "idle",
            connections: 5_000,
            depth: 1,
            reported: "all",
            cpu_operation: "all",
        },
        cpu_unit: "requests",
        waits_for_syncs: false,
        goals: &[
            ratio_goal(Figure::Resident, Bound::AtMost(THIRD)),
            ratio_goal(Figure::Cpus, Bound::AtMost(THIRD)),
        ],
    },
    Scenario {
        id: "watches",
        description: "1,000,000 watches, 10,000 in each of 100 sessions",
        workload: Workload::ManyWatches { sessions: 100, per_session: 10_000 },
        cpu_unit: "watches",
        waits_for_syncs: false,
        goals: &[
            ratio_goal(Figure::Resident, Bound::AtMost(THIRD)),
            ratio_goal(Figure::CpuPerMillion, Bound::AtMost(THIRD)),
        ],
    },
    Scenario {
        id: "beside",
        description: "set, 4 clients, one at a time, while another client has 1,000 sets of 10 kB in flight",
        workload: Workload::LargeWriter { connections: 4, bytes: 10_000 },
        cpu_unit: "requests",
        waits_for_syncs: true,
        goals: &[
            corral_goal(Figure::P50Times, Bound::AtMost(3.0)),
            ratio_goal(Figure::P50Us, Bound::AtMost(THIRD)),
        ],
    },
    Scenario {
        id: "join",
        description: "set, 32 connections, 16 in flight, while members join and receive 1.46 million znodes",
        workload: Workload::MemberJoin { connections: 32, depth: 16, znodes: TREE_ZNODES },
        cpu_unit: "requests",
        waits_for_syncs: false,
        goals: &[
            corral_goal(Figure::RateKept, Bound::AtLeast(0.8)),
            corral_goal(Figure::P99Times, Bound::AtMost(2.0)),
        ],
    },
    Scenario {
        id: "slow",
        description: "set, 32 connections, 16 in flight, with a follower whose syncs take 50 ms longer",
        workload: Workload::SlowDisk { connections: 32, depth: 16, delay_ms: 50 },
        cpu_unit: "requests",
        waits_for_syncs: false,
        goals: &[],
    },
];

/// Returns the scenario with this name.
pub(crate) fn find(id: &str) -> Option<&'static Scenario> {
    SCENARIOS.iter().find(|scenario| scenario.id == id)
}

impl Workload {
    /// Returns the same scenario, reduced to a size for tests.
    pub(crate) fn small(self) -> Self {
        match self {
            Self::Bench { workload, connections, depth, reported, cpu_operation } => {
                Self::Bench { workload, connections: connections.min(20), depth, reported, cpu_operation }
            }
            Self::LargeTree { .. } => Self::LargeTree { znodes: 2_000 },
            Self::ManyWatches { .. } => Self::ManyWatches { sessions: 10, per_session: 200 },
            Self::LargeWriter { connections, .. } => Self::LargeWriter { connections, bytes: 1_000 },
            Self::MemberJoin { connections, depth, .. } => {
                Self::MemberJoin { connections, depth, znodes: 20_000 }
            }
            Self::SlowDisk { .. } => self,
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

    #[test]
    fn goal_bounds_are_inclusive() {
        assert!(Bound::AtMost(0.7).is_met_by(0.7) && !Bound::AtMost(0.7).is_met_by(0.71));
        assert!(Bound::AtLeast(5.0).is_met_by(5.0) && !Bound::AtLeast(5.0).is_met_by(4.99));
    }
}
