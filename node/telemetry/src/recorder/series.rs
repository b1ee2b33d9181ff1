//! Records one row of metrics per second, and the rare events of this member.
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use machine::Millis;
use proto::MemberId;
use proto::limits::SERIES_SECONDS_MAX;
use serde::{Deserialize, Serialize};

use super::ring::{HeapSize, Ring};

/// The metrics of one second. Counts refer to this member's clients, and durations are in
/// microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Second {
    /// The end of the second.
    pub time: Millis,
    /// The number of reads.
    pub reads: f32,
    /// The number of writes.
    pub writes: f32,
    /// The number of watch events.
    pub events: f32,
    /// Writes of any member's clients that were rejected for lack of memory or disk space.
    pub rejected: f32,
    /// The number of open connections.
    pub connections: f32,
    /// Bytes of the replicated state.
    pub memory: f32,
    /// The median latency of reads.
    pub read_median: f32,
    /// The p99 latency of reads.
    pub read_p99: f32,
    /// The median latency of writes.
    pub write_median: f32,
    /// The p99 latency of writes.
    pub write_p99: f32,
    /// The mean latency of writes.
    pub write_mean: f32,
    /// The mean duration of each [`WriteStage`], or 0 if there was none.
    pub stages: [f32; WriteStage::COUNT],
    /// The longest delay of the timer that detects pauses of the process.
    pub timer_delay: f32,
    /// The mean time for which a thread waited for a CPU, once it was ready to run.
    pub cpu_wait: f32,
}

/// A stage of a write's latency. Each stage is measured on the clock of a single member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteStage {
    /// From the write's arrival until the connection proposes it.
    Connection,
    /// On the leader, until the write is put into a log entry.
    Batch,
    /// On the leader, until that entry is committed and applied.
    Commit,
    /// One fsync of the log, excluding process pauses.
    Fsync,
    /// One apply of committed entries, excluding process pauses.
    Apply,
}

impl WriteStage {
    const COUNT: usize = 5;
}

/// The total microseconds and the number of measurements for each stage.
#[derive(Debug, Default)]
pub struct StageTimes([[AtomicU64; 2]; WriteStage::COUNT]);

impl StageTimes {
    /// Adds a measurement.
    pub fn add(&self, stage: WriteStage, took: Duration) {
        let [sum, count] = &self.0[stage as usize];
        sum.fetch_add(took.as_micros() as u64, Relaxed);
        count.fetch_add(1, Relaxed);
    }

    /// Returns the mean of each stage since the last call, and resets the sums.
    pub fn take_means(&self) -> [f32; WriteStage::COUNT] {
        self.0
            .each_ref()
            .map(|[sum, count]| sum.swap(0, Relaxed) as f32 / count.swap(0, Relaxed).max(1) as f32)
    }
}

/// A rare event of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEvent {
    /// When it happened.
    pub time: Millis,
    /// What has happened.
    pub kind: MemberEventKind,
}

/// The kinds of [`MemberEvent`]. Durations end at the time of the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberEventKind {
    /// The process has started.
    Started,
    /// The member has learned of a leader.
    Leader {
        /// The member that leads.
        leader: MemberId,
        /// Its term.
        term: u64,
    },
    /// The member has lost its leader.
    LeaderLost,
    /// A snapshot has replaced the state.
    SnapshotInstalled,
    /// An fsync of the log was slow. The name is serialized, so it cannot change.
    SlowSync {
        /// The duration in milliseconds.
        millis: i64,
    },
    /// An apply was slow.
    SlowApply {
        /// The duration in milliseconds.
        millis: i64,
    },
    /// The threads that serve clients did not run, because they were blocked or the process was
    /// paused.
    Stalled {
        /// The duration in milliseconds.
        millis: i64,
    },
    /// Another member did not answer just after the session of one of its clients had expired. Only
    /// stored archives contain this.
    PeerSilent {
        /// The member that it concerns.
        member: MemberId,
    },
    /// The disk is low on space.
    DiskLow,
    /// The leader has begun to reject writes that add data.
    RejectsWrites,
    /// The member has handed over leadership on purpose.
    HandsOver(HandOver),
}

/// Why a leader handed over leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandOver {
    /// An operator has named a successor.
    Asked,
    /// The leader is being drained.
    Drained,
    /// The leader is being stopped.
    Stopped,
}

/// The last hour of this member's metrics and events.
#[derive(Debug)]
pub struct Series {
    /// The metrics of each second.
    pub seconds: Ring<Second>,
    /// What has happened to this member.
    pub events: Ring<MemberEvent>,
    /// Copies of the other voters' metrics, so that a voter can still be plotted after it has died.
    pub peers: BTreeMap<MemberId, Ring<Second>>,
    /// When each other member last answered the request for its metrics.
    pub last_answers: BTreeMap<MemberId, Millis>,
    /// The size of each peer's ring.
    peer_bytes: usize,
}

impl Series {
    /// Creates empty rings. `budget_bytes` is the part of the recorder's memory that they may use:
    /// up to 1/2 for this member's metrics, 1/8 for those of each peer, and 1/32 for the events.
    pub(super) fn new(budget_bytes: usize) -> Self {
        let hour_bytes = SERIES_SECONDS_MAX * size_of::<Second>();
        Self {
            seconds: Ring::new(hour_bytes.min(budget_bytes / 2)),
            events: Ring::new(budget_bytes / 32),
            peers: BTreeMap::new(),
            last_answers: BTreeMap::new(),
            peer_bytes: hour_bytes.min(budget_bytes / 8),
        }
    }

    /// Appends metrics of another member. They must be newer than those added before.
    pub fn add_peer_seconds(&mut self, peer: MemberId, seconds: Vec<Second>) {
        let ring = self.peers.entry(peer).or_insert_with(|| Ring::new(self.peer_bytes));
        seconds.into_iter().for_each(|second| ring.push(second));
    }
}

impl Second {
    /// The mean duration of a stage in microseconds.
    pub const fn stage(&self, stage: WriteStage) -> f32 {
        self.stages[stage as usize]
    }

    /// Aggregates several seconds. Counts are averaged, durations are averaged over the seconds
    /// that have any, and p99 values and delays take the maximum.
    pub fn summary(seconds: &[Self]) -> Self {
        let values = |value: &dyn Fn(&Self) -> f32| Vec::from_iter(seconds.iter().map(value));
        let mean_of =
            |values: Vec<f32>| values.iter().fold(0.0, |sum, value| sum + value) / values.len().max(1) as f32;
        let mean = |value: &dyn Fn(&Self) -> f32| mean_of(values(value));
        let max = |value: &dyn Fn(&Self) -> f32| values(value).into_iter().fold(0.0, f32::max);
        let duration = |value: &dyn Fn(&Self) -> f32| {
            mean_of(values(value).into_iter().filter(|micros| *micros > 0.0).collect())
        };

        Self {
            time: seconds.last().map_or(0, |last| last.time),
            reads: mean(&|second| second.reads),
            writes: mean(&|second| second.writes),
            events: mean(&|second| second.events),
            rejected: mean(&|second| second.rejected),
            connections: mean(&|second| second.connections),
            memory: mean(&|second| second.memory),
            read_median: duration(&|second| second.read_median),
            read_p99: max(&|second| second.read_p99),
            write_median: duration(&|second| second.write_median),
            write_p99: max(&|second| second.write_p99),
            write_mean: duration(&|second| second.write_mean),
            stages: std::array::from_fn(|stage| duration(&|second| second.stages[stage])),
            timer_delay: max(&|second| second.timer_delay),
            cpu_wait: duration(&|second| second.cpu_wait),
        }
    }
}

impl HeapSize for Second {
    const HAS_HEAP: bool = false;

    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for MemberEvent {
    const HAS_HEAP: bool = false;

    fn heap_bytes(&self) -> usize {
        0
    }
}
