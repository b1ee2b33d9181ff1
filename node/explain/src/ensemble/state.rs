//! Collects the state that a member reports about itself for `corral status`.
//!
//! The queried member requests a [`MemberState`] from every member as JSON. The field names are
//! part of that format. A field that the previous release does not send takes its default.
use std::collections::BTreeMap;

use consensus::Role;
use machine::Millis;
use node_config::{LocalHost, unapplied_edits, version};
use node_core::context::ServerContext;
use node_core::serving::Serving;
use node_core::stuck_work::{self, WorkKind};
use node_telemetry::metrics::process;
use node_telemetry::recorder::series::{MemberEvent, MemberEventKind, Second, WriteStage};
use proto::limits::MEMBER_EVENTS_SHOWN;
use proto::{MemberId, Zxid};
use serde::{Deserialize, Serialize};

/// The number of seconds over which the current metrics are averaged.
pub(super) const RECENT_SECONDS: usize = 10;

/// What a member knows about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberState {
    // Role.
    pub(super) role: String,
    /// The plaintext client port, or else the TLS port.
    pub(super) client_port: Option<u16>,
    /// The leader, as far as this member knows.
    pub(super) leader: Option<MemberId>,
    pub(super) term: u64,
    /// Whether the leader changed within the last [`RECENT_SECONDS`].
    pub(super) has_new_leader: bool,

    // The process.
    pub(super) uptime_ms: i64,
    /// The resident set size.
    pub(super) process_bytes: Option<u64>,
    pub(super) process_cpu_seconds: Option<f64>,

    // Readiness.
    /// On the leader: the members that do not respond.
    pub(super) silent: Vec<MemberId>,
    /// The milliseconds since each peer last answered the request for its metrics.
    pub(super) answer_ages: BTreeMap<MemberId, Millis>,
    pub(super) serves_writes: bool,
    /// Whether the member has lacked a committed entry for longer than `syncLimit`.
    pub(super) is_lagging: bool,
    /// Blocked operations, each with its age in milliseconds.
    pub(super) overdue: Vec<(WorkKind, i64)>,
    /// Whether the member can count towards a quorum.
    pub(super) is_fit: bool,
    /// Whether the member has a new log, and has not finished voter recovery.
    pub(super) lacks_vote: bool,
    /// Whether the member neither serves nor stands for election.
    pub(super) is_excluded: bool,
    /// Why the member cannot serve or vote, and the remedy.
    #[serde(rename = "hindrance")]
    pub(super) not_ready_reason: Option<(String, String)>,
    /// A member of another ensemble that sends requests to this one, and whose id is unknown here.
    pub(super) foreign_caller: Option<MemberId>,
    pub(super) receives_snapshot: bool,
    pub(super) is_draining: bool,

    // The configuration.
    /// The keys that should be equal on all members.
    pub(super) shared_keys: BTreeMap<String, String>,
    /// The keys that were edited in `zoo.cfg` since the start.
    pub(super) edited_keys: Vec<String>,
    /// Whether the server lines were edited, but not reloaded.
    pub(super) needs_reload: bool,
    /// The peers that do not answer at their new addresses, with the addresses that stay in use.
    pub(super) kept_addresses: Vec<(MemberId, String)>,
    /// The members that its server lines list as voters, but that have no vote in its log.
    pub(super) joining: Vec<MemberId>,
    /// On the leader: why the server lines have no effect, and the remedy.
    pub(super) change_obstacle: Option<(String, String)>,

    // The state and its resources.
    pub(super) zxid: Zxid,
    pub(super) version: String,
    pub(super) feature_level: u32,
    pub(super) connections: usize,
    /// The size of the replicated state in bytes, and its limit.
    pub(super) memory: u64,
    pub(super) memory_max: Option<u64>,
    pub(super) disk_free: Option<u64>,
    pub(super) is_disk_low: bool,
    pub(super) is_disk_full: bool,
    /// Whether it has recently disconnected a watcher for lack of memory.
    pub(super) rejects_watches: bool,

    // Lost or diverged data.
    /// Whether the member knows of members with different data.
    pub(super) members_differ: bool,
    /// The peers whose logs have diverged from this member's.
    #[serde(rename = "other_history")]
    pub(super) diverged_peers: Vec<MemberId>,
    /// The members whose digest differs from the majority's.
    pub(super) other_data: Vec<MemberId>,
    /// Whether the member has moved a diverged log aside.
    pub(super) has_history_aside: bool,
    /// The data directories that the member has moved aside.
    #[serde(rename = "folders_aside")]
    pub(super) directories_aside: Vec<String>,
    /// Whether a majority of the voters has lost its logs, so that the member waits for an
    /// operator.
    pub(super) is_majority_lost: bool,
    pub(super) id: MemberId,
    /// Whether the ZooKeeper ensemble that Corral has replaced serves again.
    pub(super) zookeeper_serves: bool,

    // Certificates, backups and metrics.
    /// The time until the first of its certificates expires.
    pub(super) certificate_seconds_left: Option<i64>,
    pub(super) has_faulty_certificates: bool,
    /// When a backup was last taken from this member.
    pub(super) last_backup: Option<Millis>,
    /// The mean round-trip time to each peer, in microseconds.
    pub(super) round_trips: Vec<(MemberId, f32)>,
    /// Whether the recorder is on. Otherwise there are no metrics.
    pub(super) is_recording: bool,
    /// A summary of the last [`RECENT_SECONDS`].
    pub(super) recent: Second,
    /// The baseline: the median duration of a write and of each stage in the hour before.
    pub(super) usual: Second,
    /// The member's latest events, newest first.
    pub(super) events: Vec<MemberEvent>,
}

impl MemberState {
    /// Collects the state. It lists no connections and no znodes, so it is cheap.
    pub(crate) fn of(context: &ServerContext) -> Self {
        let ServerContext { config, consensus, metrics, .. } = context;
        let status = consensus.status().borrow().clone();
        let disk = consensus.disk_status();
        let (zxid, memory, level) =
            consensus.read(|machine| (machine.last_zxid(), machine.state_bytes(), machine.feature_level()));
        let certificates: Vec<_> = metrics.certificates.lock().values().copied().collect();

        let series = context.recorder.series();
        let seconds: Vec<Second> = series.seconds.iter().copied().collect();
        let recently = runtime::wall() - 1_000 * (RECENT_SECONDS as i64 + 1);
        let leaders =
            series.events.iter().filter(|event| matches!(event.kind, MemberEventKind::Leader { .. }));
        // The first leader after a start is not a change.
        let started = context.recorder.started;
        let has_new_leader =
            leaders.filter(|event| event.time >= started).skip(1).any(|event| event.time >= recently);
        let events = series.events.iter().rev().take(MEMBER_EVENTS_SHOWN).copied().collect();
        let answer_ages =
            series.last_answers.iter().map(|(id, time)| (*id, runtime::wall() - time)).collect();
        drop(series);

        let lines = consensus.lines();
        let (edited_keys, needs_reload) = unapplied_edits(config, &lines, &LocalHost);
        let is_joining =
            |id: &MemberId| lines.0.get(id).is_some_and(|line| !line.observer) && !status.is_voter(*id);
        let joining = status.members.keys().copied().filter(is_joining).collect();

        let of_earlier_runs = seconds.partition_point(|second| second.time < started);
        let (earlier, recent) =
            seconds.split_at(seconds.len().saturating_sub(RECENT_SECONDS).max(of_earlier_runs));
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
                .map(|listen| listen.port),
            leader: status.leader,
            term: status.term,
            has_new_leader,
            uptime_ms: context.started.elapsed().as_millis() as i64,
            process_bytes: Some(process::resident_bytes()),
            process_cpu_seconds: Some(process::cpu_seconds()),
            silent: status.silent.iter().copied().collect(),
            answer_ages,
            serves_writes: *context.serving.borrow() == Serving::ReadWrite && status.recovered,
            is_lagging: status.lagging,
            overdue: stuck_work::overdue(context)
                .iter()
                .map(|(kind, age)| (*kind, age.as_millis() as i64))
                .collect(),
            is_fit: consensus.is_fit(),
            lacks_vote: !status.vote_recovered,
            is_excluded: status.excluded,
            not_ready_reason: status
                .not_ready()
                .map(|(effect, reason)| (format!("{effect}: {reason}"), reason.remedy().to_owned())),
            is_majority_lost: status.is_majority_lost(),
            foreign_caller: consensus.foreign_caller().filter(|id| !status.members.contains_key(id)),
            receives_snapshot: consensus.receives_snapshot(),
            is_draining: context.drain.is_on(),
            shared_keys: config.shared_keys.clone(),
            edited_keys,
            needs_reload,
            kept_addresses: consensus.kept_addresses().into_iter().collect(),
            joining,
            change_obstacle: consensus
                .change_obstacle()
                .map(|obstacle| (obstacle.to_string(), obstacle.remedy().to_owned())),
            zxid,
            version: version::corral().to_owned(),
            feature_level: level.number(),
            connections: context.registry.len(),
            memory,
            memory_max: config.consensus.state_bytes_max,
            disk_free: disk.free_bytes,
            is_disk_low: disk.is_low,
            is_disk_full: disk.is_full,
            rejects_watches: context.watches.has_evicted_recently(),
            members_differ: status.members_differ(),
            diverged_peers: status.diverged_peers.into_iter().collect(),
            other_data: status.other_data.into_iter().collect(),
            has_history_aside: metrics.histories_aside.get() > 0,
            directories_aside: metrics.directories_aside.lock().clone(),
            id: config.member,
            zookeeper_serves: metrics.zookeeper_serves.get() == 1,
            certificate_seconds_left: certificates.iter().map(|certificate| certificate.seconds_left).min(),
            has_faulty_certificates: certificates.iter().any(|certificate| certificate.is_faulty),
            last_backup: *metrics.last_backup.lock(),
            round_trips: consensus
                .mean_round_trips()
                .into_iter()
                .map(|(id, round_trip)| (id, round_trip.as_micros() as f32))
                .collect(),
            is_recording: context.recorder.is_on(),
            recent: Second::summary(recent),
            usual: medians(earlier),
            events,
        }
    }

    /// Whether the member uses at least 90% of its memory limit.
    pub(super) fn lacks_memory(&self) -> bool {
        self.memory_max.is_some_and(|max| self.memory * 100 / max.max(1) >= 90)
    }

    /// Whether a log fsync or the Raft thread is blocked, so that the member cannot be part of a
    /// quorum.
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

/// The median durations of writes and their stages, ignoring seconds without a measurement.
fn medians(seconds: &[Second]) -> Second {
    let median = |value: &dyn Fn(&Second) -> f32| {
        let mut values: Vec<f32> = seconds.iter().map(value).filter(|micros| *micros > 0.0).collect();
        values.sort_unstable_by(f32::total_cmp);
        values.get(values.len() / 2).copied().unwrap_or_default()
    };

    let stages = std::array::from_fn(|stage| median(&|second| second.stages[stage]));
    Second { write_mean: median(&|second| second.write_mean), stages, ..Second::default() }
}
