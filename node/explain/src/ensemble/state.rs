//! Reports the state of this member to the one that answers an operator.
use consensus::Role;
use machine::Millis;
use node_config::version;
use node_core::context::ServerContext;
use node_core::serving::Serving;
use node_core::stuck_work::{self, WorkKind};
use node_telemetry::metrics::process;
use node_telemetry::recorder::series::{MemberEvent, MemberEventKind, Second, WriteStage};
use proto::limits::MEMBER_EVENTS_SHOWN;
use proto::{MemberId, Zxid};
use serde::{Deserialize, Serialize};

/// The number of seconds that count as now.
pub(super) const RECENT_SECONDS: usize = 10;

/// What a member knows about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberState {
    pub(super) role: String,
    /// The plain port, or else that for TLS.
    pub(super) client_port: Option<u16>,
    pub(super) leader: Option<MemberId>,
    pub(super) term: u64,
    /// Whether its leader has replaced another one within [`RECENT_SECONDS`].
    pub(super) has_new_leader: bool,
    pub(super) uptime_ms: Option<i64>,
    pub(super) process_bytes: Option<u64>,
    pub(super) process_cpu_seconds: Option<f64>,
    /// On the leader: the members that do not respond.
    pub(super) silent: Vec<MemberId>,
    pub(super) serves_writes: bool,
    pub(super) is_lagging: bool,
    /// Work that hangs, with its age in milliseconds.
    pub(super) overdue: Vec<(WorkKind, i64)>,
    /// Whether a quorum can rely on it. Older builds do not report it.
    pub(super) is_fit: Option<bool>,
    pub(super) lacks_vote: bool,
    pub(super) is_excluded: bool,
    /// What keeps it from serving or voting, and the remedy. Older builds do not report it.
    #[serde(rename = "hindrance")]
    pub(super) not_ready_reason: Option<(String, String)>,
    /// A member of another ensemble that calls it, and whose id its own ensemble lacks.
    pub(super) foreign_caller: Option<MemberId>,
    pub(super) receives_snapshot: bool,
    pub(super) is_draining: bool,
    pub(super) zxid: Zxid,
    pub(super) version: String,
    pub(super) feature_level: u32,
    pub(super) connections: usize,
    pub(super) memory: u64,
    pub(super) memory_max: Option<u64>,
    pub(super) disk_free: Option<u64>,
    pub(super) is_disk_low: bool,
    pub(super) is_disk_full: bool,
    pub(super) rejects_watches: bool,
    pub(super) members_differ: bool,
    /// The peers in which it has found another history.
    #[serde(rename = "other_history")]
    pub(super) diverged_peers: Vec<MemberId>,
    /// The members whose digest is not that of the majority.
    pub(super) other_data: Vec<MemberId>,
    pub(super) has_history_aside: bool,
    /// The directories with data that it has given up. Older builds do not report them.
    #[serde(rename = "folders_aside")]
    pub(super) directories_aside: Vec<String>,
    pub(super) is_majority_lost: bool,
    pub(super) id: MemberId,
    pub(super) zookeeper_serves: bool,
    pub(super) certificate_seconds_left: Option<i64>,
    pub(super) has_faulty_certificates: bool,
    /// When a backup from it was last saved. Older builds do not report it.
    pub(super) last_backup: Option<Millis>,
    /// In microseconds.
    pub(super) round_trips: Vec<(MemberId, f32)>,
    /// Whether it has figures.
    pub(super) is_recording: bool,
    /// The last [`RECENT_SECONDS`].
    pub(super) recent: Second,
    /// The second with the median duration of a sync and of each other stage, in the hour before.
    pub(super) usual: Second,
    pub(super) events: Vec<MemberEvent>,
}

impl MemberState {
    /// Collects the state. It lists no connections and no znodes, so it is cheap.
    pub(crate) fn of(context: &ServerContext) -> Self {
        let ServerContext { config, consensus, metrics, .. } = context;
        let status = consensus.status().borrow().clone();
        let disk = consensus.disk_status();
        let (zxid, memory, level) =
            consensus.read(|it| (it.last_zxid(), it.state_bytes(), it.feature_level()));
        let certificates: Vec<_> = metrics.certificates.lock().values().copied().collect();
        let series = context.recorder.series();
        let seconds: Vec<Second> = series.seconds.iter().copied().collect();
        let recently = consensus::wall() - 1_000 * (RECENT_SECONDS as i64 + 1);
        let leaders = series.events.iter().filter(|it| matches!(it.kind, MemberEventKind::Leader { .. }));
        let has_new_leader = leaders.skip(1).any(|it| it.time >= recently);
        // An older release could not read a state with these.
        let events =
            series.events.iter().rev().filter(|it| !matches!(it.kind, MemberEventKind::HandsOver(_)));
        let events = events.take(MEMBER_EVENTS_SHOWN).copied().collect();
        drop(series);
        let (earlier, recent) = seconds.split_at(seconds.len().saturating_sub(RECENT_SECONDS));
        let role = match status.role {
            _ if config.standalone => "standalone",
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Observer => "observer",
            Role::Looking => "looking",
        };
        Self {
            role: role.to_owned(),
            client_port: config
                .client_listen
                .as_ref()
                .or(config.tls.as_ref().and_then(|tls| tls.listen.as_ref()))
                .map(|it| it.port),
            leader: status.leader,
            term: status.term,
            has_new_leader,
            uptime_ms: Some(context.started.elapsed().as_millis() as i64),
            process_bytes: Some(process::resident_bytes()),
            process_cpu_seconds: Some(process::cpu_seconds()),
            silent: status.silent.iter().copied().collect(),
            serves_writes: *context.serving.borrow() == Serving::ReadWrite && status.recovered,
            is_lagging: status.lagging,
            overdue: stuck_work::overdue(context)
                .iter()
                .map(|(kind, age)| (*kind, age.as_millis() as i64))
                .collect(),
            is_fit: Some(consensus.is_fit()),
            lacks_vote: !status.vote_recovered,
            is_excluded: status.excluded,
            not_ready_reason: status
                .not_ready()
                .map(|(effect, it)| (format!("{effect}: {it}"), it.remedy().to_owned())),
            is_majority_lost: status.is_majority_lost(),
            foreign_caller: consensus.foreign_caller().filter(|id| !status.members.contains_key(id)),
            receives_snapshot: consensus.receives_snapshot(),
            is_draining: context.drain.is_on(),
            zxid,
            version: version::corral().to_owned(),
            feature_level: level.number(),
            connections: context.registry.len(),
            memory,
            memory_max: config.consensus.state_bytes_max,
            disk_free: disk.free_bytes,
            is_disk_low: disk.is_low,
            is_disk_full: disk.is_full,
            rejects_watches: context.watches.rejects_watches(),
            members_differ: status.members_differ(),
            diverged_peers: status.diverged_peers.into_iter().collect(),
            other_data: status.other_data.into_iter().collect(),
            has_history_aside: metrics.histories_aside.get() > 0,
            directories_aside: metrics.directories_aside.lock().clone(),
            id: config.member,
            zookeeper_serves: metrics.zookeeper_serves.get() == 1,
            certificate_seconds_left: certificates.iter().map(|it| it.seconds_left).min(),
            has_faulty_certificates: certificates.iter().any(|it| it.is_faulty),
            last_backup: *metrics.last_backup.lock(),
            round_trips: consensus
                .round_trips()
                .into_iter()
                .map(|(id, it)| (id, it.as_micros() as f32))
                .collect(),
            is_recording: context.recorder.is_on(),
            recent: Second::summary(recent),
            usual: medians(earlier),
            events,
        }
    }

    /// Whether it uses nine tenths of its memory limit.
    pub(super) fn lacks_memory(&self) -> bool {
        self.memory_max.is_some_and(|max| self.memory * 100 / max.max(1) >= 90)
    }

    /// Whether its log hangs or its thread is blocked, so that no quorum can count on it.
    pub(super) fn is_stuck(&self) -> bool {
        self.overdue.iter().any(|(kind, _)| matches!(kind, WorkKind::LogSync | WorkKind::RaftThread))
    }

    /// The round trip to another member in microseconds.
    pub(super) fn round_trip(&self, to: MemberId) -> Option<f32> {
        self.round_trips.iter().find(|(id, _)| *id == to).map(|(_, micros)| *micros)
    }

    /// The mean duration of a stage in the last seconds, in microseconds.
    pub(super) const fn stage(&self, stage: WriteStage) -> f32 {
        self.recent.stage(stage)
    }
}

/// The medians of the durations of writes, over the seconds that have any.
fn medians(seconds: &[Second]) -> Second {
    let median = |value: &dyn Fn(&Second) -> f32| {
        let mut values: Vec<f32> = seconds.iter().map(value).filter(|micros| *micros > 0.0).collect();
        values.sort_unstable_by(f32::total_cmp);
        values.get(values.len() / 2).copied().unwrap_or_default()
    };
    let stages = std::array::from_fn(|stage| median(&|second| second.stages[stage]));
    Second { write_mean: median(&|second| second.write_mean), stages, ..Second::default() }
}
