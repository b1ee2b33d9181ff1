//! Collects the member state that four-letter words, AdminServer commands and metrics report.
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use consensus::{DiskStatus, Role, Status};
use machine::StateStats;
use node_config::Config;
use node_core::context::ServerContext;
use node_core::serving::Serving;
use node_core::stuck_work;
use node_telemetry::metrics::{Sample, round_trips};
use node_telemetry::stats::{ConnectionStats, Flush, Sizes, quota};
use proto::server_line::ServerLine;
use proto::server_list::ServerList;
use proto::{MemberId, Zxid};

use super::host::{DirectorySizes, HostStats, OpenFiles};
use crate::admin::AdminState;

/// What ZooKeeper answers when it is not serving clients.
pub(super) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// A part of a [`Report`] that is costly, and so is collected only if the answer uses it.
pub(crate) type OnDemand<'a, T> = LazyCell<T, Box<dyn FnOnce() -> T + 'a>>;

pub(super) fn on_demand<'a, T>(collect: impl FnOnce() -> T + 'a) -> OnDemand<'a, T> {
    LazyCell::new(Box::new(collect))
}

/// The state of a member at the time of an operator's request.
#[derive(Debug)]
pub(crate) struct Report<'a> {
    /// The configuration of this member.
    pub(crate) config: &'a Config,
    /// Whether this member serves clients.
    pub(crate) serving: Serving,
    /// State of this member in the ensemble.
    pub(crate) status: Status,
    /// The server lines of this member, as of its last reload.
    pub(crate) lines: ServerList,
    /// Version of the member list.
    pub(crate) members_version: i64,
    /// The last applied zxid.
    pub(crate) zxid: Zxid,
    /// Statistics of the replicated state.
    pub(crate) state_stats: StateStats,
    /// The feature level of the replicated state.
    pub(crate) feature_level: u32,
    /// On the leader: the newest feature level that all members support.
    pub(crate) supported_feature_level: Option<u32>,
    /// Probability that a new connection is rejected, from 0 to 1.
    pub(crate) drop_chance: f64,
    /// Local sessions, which only this member knows.
    pub(crate) local_sessions: usize,
    /// Bytes that connection buffers have charged to their memory budget.
    pub(crate) client_buffer_bytes: usize,
    /// Seconds since a backup from this member was last saved, or since its first start if there
    /// was none.
    pub(crate) backup_age_seconds: u64,
    /// The znodes that are near a limit, worst first.
    pub(crate) near_limits: OnDemand<'a, Vec<machine::NearLimit>>,
    /// Watches of this member's clients. As in ZooKeeper, a persistent watch that is not recursive
    /// counts twice.
    pub(crate) watches: usize,
    /// Metrics with ZooKeeper's names.
    pub(crate) samples: OnDemand<'a, Vec<Sample>>,
    /// Metrics that ZooKeeper does not have.
    pub(crate) corral_samples: OnDemand<'a, Vec<Sample>>,
    /// All connections of this member, including those without a session and those with a
    /// four-letter word.
    pub(crate) connections: OnDemand<'a, Vec<ConnectionStats>>,
    /// Their number.
    pub(crate) connection_count: usize,
    /// Packets received from clients since the start.
    pub(crate) packets_received: u64,
    /// Packets sent to clients since the start, including notifications.
    pub(crate) packets_sent: u64,
    /// Fsyncs of the log that took longer than `fsync.warningthresholdms`.
    pub(crate) slow_syncs: u64,
    /// Requests that were received but not yet answered.
    pub(crate) outstanding: u64,
    /// Request latencies since the start.
    pub(crate) latency: Latency,
    /// Sizes of proposals by this member as the leader; `None` before the first one.
    pub(crate) proposals: Option<Sizes>,
    /// Sizes of responses; `None` before the first one.
    pub(crate) replies: Option<Sizes>,
    /// How long the process has been running.
    pub(crate) uptime: Duration,
    /// On the leader: the time since it became the leader.
    pub(crate) leader_uptime: Option<Duration>,
    /// The latest flush of the state to disk since the start, if any.
    pub(crate) last_flush: Option<Flush>,
    /// ZooKeeper's trace mask.
    pub(crate) trace_mask: i64,
    /// The free space of the disks.
    pub(crate) disk: DiskStatus,
    /// The size of the state and the log on disk.
    pub(crate) directories: OnDemand<'a, DirectorySizes>,
    /// The files and sockets of the process.
    pub(crate) files: OnDemand<'a, OpenFiles>,
    /// Data about the process and its host.
    pub(crate) host: OnDemand<'a, HostStats>,
}

impl<'a> Report<'a> {
    /// Collects the data. Holds the replica's lock for a short time.
    pub(crate) fn collect(context: &'a AdminState) -> Self {
        let ServerContext { config, stats, metrics, .. } = context.as_ref();
        let status = context.consensus.status().borrow().clone();
        let (zxid, state_stats, members_version, feature_level) = context.consensus.read(|machine| {
            let level = machine.feature_level().number();
            (machine.last_zxid(), machine.stats(), machine.member_list_version(), level)
        });

        let (packets_received, packets_sent) = stats.packets();
        let latency = stats.latency();
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);

        Self {
            config,
            serving: *context.serving.borrow(),
            status,
            lines: context.consensus.lines(),
            members_version,
            zxid,
            state_stats,
            feature_level,
            supported_feature_level: context.consensus.supported_feature_level(),
            drop_chance: context.throttle.drop_probability(),
            client_buffer_bytes: context.client_buffer_bytes(),
            backup_age_seconds: context.backup_age.seconds(),
            near_limits: on_demand(|| {
                context.consensus.read(|machine| machine.near_limits(config.clients.frame_bytes))
            }),
            local_sessions: context.registry.read_only_sessions(),
            watches: context.watches.len(),
            samples: on_demand(|| {
                let quotas = context.consensus.read(|machine| quota::samples(machine.quotas()));
                [metrics.samples(), stats.samples(), quotas].into_iter().flatten().collect()
            }),
            corral_samples: on_demand(|| {
                let mut samples = metrics.corral_samples();
                samples.push(round_trips(&context.consensus.round_trips()));
                samples.extend(stuck_work::samples(context));
                samples
            }),
            connections: on_demand(|| stats.connections()),
            connection_count: stats.connection_count(),
            packets_received,
            packets_sent,
            slow_syncs: stats.slow_syncs(),
            outstanding: stats.outstanding() as u64,
            latency: Latency {
                min: millis(latency.min),
                average: latency.average_ms,
                max: millis(latency.max),
            },
            proposals: stats.proposal_sizes(),
            replies: stats.reply_sizes(),
            uptime: stats.uptime(),
            leader_uptime: context.leadership.uptime(),
            last_flush: stats.last_flush(),
            trace_mask: context.trace_mask.load(Relaxed),
            disk: context.consensus.disk_status(),
            directories: on_demand(|| DirectorySizes::collect(config)),
            files: on_demand(OpenFiles::collect),
            host: on_demand(HostStats::collect),
        }
    }

    /// The number of znodes as ZooKeeper counts them: the root twice, as `/` and as the empty path.
    pub(super) const fn znode_count(&self) -> usize {
        self.state_stats.znodes + 1
    }

    /// ZooKeeper's name for the mode of this member.
    pub(super) fn mode(&self) -> &'static str {
        match self.status.role {
            _ if self.serving == Serving::ReadOnly => "read-only",
            _ if self.config.standalone => "standalone",
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Observer => "observer",
            Role::Looking => "leaderelection",
        }
    }

    /// ZooKeeper's name for the peer state; `None` for a standalone server.
    pub(super) fn peer_state(&self) -> Option<&'static str> {
        match self.status.role {
            _ if self.config.standalone => None,
            Role::Leader => Some("leading - broadcast"),
            Role::Follower => Some("following - broadcast"),
            Role::Observer => Some("observing - broadcast"),
            Role::Looking => Some("looking"),
        }
    }

    /// The server lines of the members, from the log if it contains them, otherwise from the
    /// configuration.
    pub(super) fn servers(&self) -> &BTreeMap<MemberId, ServerLine> {
        if self.status.server_lines.is_empty() { &self.lines.0 } else { &self.status.server_lines }
    }

    /// Whether this member is the leader of an ensemble.
    pub(super) fn is_leader(&self) -> bool {
        !self.config.standalone && self.status.role == Role::Leader
    }
}

/// Time from the receipt of a request to its response, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Latency {
    /// The shortest.
    pub(crate) min: u64,
    /// The mean.
    pub(crate) average: f64,
    /// The longest.
    pub(crate) max: u64,
}

/// The last, smallest and largest of some sizes in bytes; -1 for each if there is none yet.
pub(super) fn last_min_max(sizes: Option<Sizes>) -> [i64; 3] {
    let Some(Sizes { last, min, max }) = sizes else { return [-1; 3] };
    [last, min, max].map(|bytes| i64::try_from(bytes).unwrap_or(i64::MAX))
}
