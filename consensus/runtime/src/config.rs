//! Defines the configuration of a member: identity, directories, timeouts, limits.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use machine::{EntryFlags, FeatureLevel};
use proto::MemberId;

use proto::server_list::ServerList;

/// Configuration of one member.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's id.
    pub member: MemberId,
    /// Random number drawn when the process starts. It distinguishes this run of the member from
    /// others.
    pub boot: u64,
    /// The server lines at the start, which a standalone server lacks. A reload does not change
    /// them: a running member has its lines in `Consensus::lines`.
    pub servers: ServerList,
    /// Where to listen for peers, as `host:port`; `None` for a standalone member.
    pub listen: Option<String>,
    /// Directory of the state.
    pub data_dir: PathBuf,
    /// Directory of the log.
    pub log_dir: PathBuf,
    /// Heartbeat and election timeouts.
    pub timeouts: ElectionTimeouts,
    /// Granularity of session deadlines.
    pub tick: Duration,
    /// The shortest session timeout that this member grants.
    pub session_timeout_min: Duration,
    /// The time allowed for slow work, such as an fsync or a catch-up: `syncLimit` ticks.
    pub sync_limit: Duration,
    /// How much of the log is kept.
    pub retention: LogRetention,
    /// Delay after each fsync of the log (`corral.syncDelayMs`), to simulate a slower disk in
    /// benchmarks. Otherwise zero.
    pub sync_delay: Duration,
    /// Settings that this member stamps into log entries while it leads. They should be the same on
    /// all members.
    pub entry_flags: EntryFlags,
    /// Removal of container and TTL znodes.
    pub container_cleanup: ContainerCleanup,
    /// Estimated memory limit for the replicated state, in bytes; `None` for no limit. Above it
    /// a leader rejects writes that add data. It should be the same on all members.
    pub state_bytes_max: Option<u64>,
    /// Which feature levels this member supports and allows.
    pub feature_levels: FeatureLevelConfig,
    /// Free bytes that the disks should keep; 0 for none. If most voters have less, the leader
    /// rejects writes that add data.
    pub disk_reserve: u64,
}

/// When the ensemble may raise its feature level, the number that selects the rules by which
/// entries are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevelConfig {
    /// The newest level that this member supports. Only simulations of an upgrade set anything
    /// other than [`FeatureLevel::NEWEST`].
    pub newest: FeatureLevel,
    /// The highest level to which a leader may raise the ensemble without an operator's request.
    /// It always goes up to [`FeatureLevel::OLDEST_SERVED`].
    pub allowed: u32,
    /// How long all members must have supported a level before the leader uses it. Until then, the
    /// previous release can be started again.
    pub raise_after: Duration,
    /// The version of this build, which the member reports with its levels.
    pub release: &'static str,
}

impl Default for FeatureLevelConfig {
    fn default() -> Self {
        Self {
            newest: FeatureLevel::NEWEST,
            allowed: u32::MAX,
            raise_after: Duration::from_secs(24 * 60 * 60),
            release: env!("CARGO_PKG_VERSION"),
        }
    }
}

/// Heartbeat and election timeouts.
#[derive(Clone, Copy, Debug)]
pub struct ElectionTimeouts {
    /// Interval between the heartbeats of an idle leader.
    pub heartbeat: Duration,
    /// Shortest election timeout.
    pub election_min: Duration,
    /// Longest election timeout.
    pub election_max: Duration,
}

impl Default for ElectionTimeouts {
    /// For members in one data centre: a failed leader is replaced in less than half a second.
    /// Followers wait for `election_max`, then for a random time between the two timeouts.
    fn default() -> Self {
        Self {
            // The lease of `election_max` must outlast one missed heartbeat.
            heartbeat: Duration::from_millis(90),
            election_min: Duration::from_millis(120),
            election_max: Duration::from_millis(200),
        }
    }
}

impl ElectionTimeouts {
    /// The time within which a nearby leader must reconnect after its connection has broken: 15 ms
    /// by default.
    pub fn reconnect(self) -> Duration {
        self.election_min / 8
    }

    /// Extends the timeouts if messages are slow. An election takes a round trip for the pre-vote
    /// and one for the vote, and half of one until the voters receive the first heartbeat. A
    /// candidate that has not won within `election_min` starts again, so with shorter timeouts no
    /// candidate would ever win.
    pub fn fit(self, round_trip: Duration) -> Self {
        let election_min = self.election_min.max(round_trip * ROUND_TRIPS_PER_ELECTION);
        // The random spread between candidates must grow too.
        let spread = self.election_max.saturating_sub(self.election_min);
        let election_max = self.election_max.max(election_min + spread.max(election_min / 2));
        Self { heartbeat: self.heartbeat, election_min, election_max }
    }
}

/// Removal of empty containers and expired TTL znodes by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContainerCleanup {
    /// Interval between two searches.
    pub check_interval: Duration,
    /// How many znodes may be removed in a minute.
    pub per_minute_max: u32,
    /// Milliseconds after which a container that never had a child is removed; 0 for never.
    pub never_used_ms: i64,
}

impl ContainerCleanup {
    /// The pause between two deletions. It keeps a burst of them from delaying clients' writes.
    pub fn deletion_interval(&self) -> Duration {
        Duration::from_secs(60) / self.per_minute_max.max(1)
    }
}

impl Default for ContainerCleanup {
    /// The defaults of ZooKeeper 3.9.
    fn default() -> Self {
        Self { check_interval: Duration::from_secs(60), per_minute_max: 10_000, never_used_ms: 0 }
    }
}

/// How much of the log is kept. An entry carries all transactions that were waiting when it was
/// written.
#[derive(Clone, Copy, Debug)]
pub struct LogRetention {
    /// Number of entries after which the state on disk is flushed, so that the log before it can be
    /// purged.
    pub snapshot_every: u64,
    /// Number of entries kept before that point, for members that were down for a short time. Fewer
    /// are kept if their replay would take longer than a snapshot.
    pub keep: u64,
    /// Size limit of the log in bytes, which overrides the two numbers above. When it is exceeded
    /// the state is flushed at once and the log is cut to half of the limit. A member that needs
    /// older entries receives a snapshot.
    pub bytes_max: u64,
}

impl Default for LogRetention {
    fn default() -> Self {
        Self { snapshot_every: 100_000, keep: 100_000, bytes_max: 1 << 30 }
    }
}

impl Config {
    /// The voters at the start.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.servers.voters_or(self.member)
    }
}

/// Number of round trips that an election must have time for.
const ROUND_TRIPS_PER_ELECTION: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_timeouts_grow_with_round_trip() {
        let of = |round_trip| {
            let ElectionTimeouts { heartbeat, election_min, election_max } =
                ElectionTimeouts::default().fit(Duration::from_millis(round_trip));
            [heartbeat, election_min, election_max].map(|time| time.as_millis())
        };
        assert_eq!(of(1), [90, 120, 200]);
        assert_eq!(of(35), [90, 120, 200]);
        assert_eq!(of(50), [90, 150, 230]);
        assert_eq!(of(200), [90, 600, 900]);
    }
}
