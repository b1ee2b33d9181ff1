//! Builds a report with fixed values for tests.
use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{DiskStatus, Role, Status};
use machine::{StateStats, WatchKind};
use node_config::{Config, LocalHost};
use node_core::serving::Serving;
use node_telemetry::metrics::{CatchUpCause, Metrics};
use node_telemetry::stats::{ConnectionStats, Flush, SessionStats, Sizes, Stats};
use proto::{MemberId, SessionId, Zxid};

use super::action::TRACE_MASK;
use super::host::{DirectorySizes, HostStats, OpenFiles};
use super::report::{Latency, Report, on_demand};

/// A configuration with these additional lines. All files are read before the directory is deleted.
pub(super) fn config(lines: &str) -> Config {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("zoo.cfg");
    let data = directory.path().display();
    std::fs::write(directory.path().join("myid"), "2\n").expect("myid");
    std::fs::write(&file, format!("dataDir={data}\nclientPort=2182\ntickTime=2000\n{lines}"))
        .expect("zoo.cfg");

    let mut config = node_config::load(&file, &LocalHost).expect("a configuration").config;
    config.consensus.data_dir = "/var/lib/corral".into();
    config.consensus.log_dir = "/var/log/corral".into();
    // The default depends on the memory of the host.
    config.consensus.state_bytes_max = Some(1 << 30);
    lines.clone_into(&mut config.text);
    config
}

/// The configuration of member 2 of three.
pub(super) fn ensemble() -> Config {
    config("server.1=zoo1:2888:3888\nserver.2=zoo2:2889:3889\nserver.3=zoo3:2890:3890\n")
}

/// Metrics in which each Corral-specific one has a distinct value.
fn metrics() -> Metrics {
    let metrics = Metrics::default();
    metrics.counts.connection_rejected.inc_by(3);
    for millis in [1, 2, 3, 40] {
        metrics.summaries.fsynctime.record_duration(Duration::from_millis(millis));
    }

    let watches = &metrics.watches;
    watches.armed_of(WatchKind::Data).inc_by(10);
    watches.armed_of(WatchKind::Child).inc_by(2);
    watches.events_fired.inc_by(13);
    watches.replayed(CatchUpCause::Late).inc_by(14);
    watches.condensed_catch_ups.inc_by(21);
    watches.incomplete_catch_ups.inc_by(15);
    watches.updates.inc_by(16);
    watches.updated_watches.inc_by(17);
    watches.unreplicated_watches.set(18);
    watches.left_out.inc_by(19);
    watches.refused.inc_by(20);
    watches.over_quota(true).inc_by(21);

    metrics.large_replies.inc_by(22);
    metrics.writes_rejected.inc_by(23);
    metrics.members_differ.set(1);
    metrics
}

/// A report of a member with this configuration and role.
pub(super) fn report(config: &Config, role: Role) -> Report<'_> {
    let members = [1, 2, 3].map(|id| (MemberId::new(id), (format!("zoo{id}:2888"), true)));
    Report {
        config,
        serving: Serving::ReadWrite,
        status: Status {
            stall: None,
            role,
            leader: Some(MemberId::new(2)),
            leaderless_since: None,
            term: 4,
            purged: 24,
            cluster_id: None,
            recovered: true,
            lagging: false,
            vote_recovered: true,
            members: BTreeMap::from(members),
            server_lines: BTreeMap::new(),
            excluded: false,
            responding: 2,
            followers_in_sync: 2,
            observers_in_sync: 0,
            stopped: false,
            ..Status::default()
        },
        lines: config.consensus.servers.clone(),
        members_version: 0,
        zxid: Zxid::new(0x2a),
        state_stats: StateStats {
            znodes: 17,
            ephemerals: 3,
            data_bytes: 4096,
            sessions: 5,
            state_bytes: 9_280,
            watches: 31,
            watches_bytes: 32,
            watchers: 33,
            watched_paths: 34,
            history_changes: 35,
            history_bytes: 36,
        },
        feature_level: 37,
        supported_feature_level: (role == Role::Leader).then_some(38),
        drop_chance: 0.25,
        local_sessions: 0,
        client_buffer_bytes: 0,
        backup_age_seconds: 60,
        near_limits: on_demand(Vec::new),
        watches: 11,
        samples: on_demand(|| [metrics().samples(), Stats::new(Default::default()).samples()].concat()),
        corral_samples: on_demand(|| metrics().corral_samples()),
        connection_count: 2,
        connections: on_demand(|| {
            vec![
                ConnectionStats {
                    address: "127.0.0.1:40112".parse().expect("an address"),
                    queued: 0,
                    received: 12,
                    sent: 13,
                    session: Some(SessionStats {
                        id: SessionId::from_wire(0x200_0001_06bf_0000),
                        timeout_ms: 30_000,
                        last_op: "GETD",
                        last_cxid: Some(10),
                        last_zxid: Some(Zxid::new(0x2a)),
                        last_response_ms: 60_500,
                        latency_ms: [1, 0, 2, 25],
                    }),
                    established_ms: 1_700_000_000_123,
                    silent: Duration::from_millis(500),
                    is_four_letter_word: false,
                    uses_tls: false,
                },
                ConnectionStats {
                    address: "[::1]:40113".parse().expect("an address"),
                    queued: 2,
                    received: 1,
                    sent: 0,
                    session: None,
                    established_ms: 1_700_000_060_000,
                    silent: Duration::ZERO,
                    is_four_letter_word: true,
                    uses_tls: false,
                },
            ]
        }),
        packets_received: 1200,
        packets_sent: 1300,
        slow_syncs: 7,
        outstanding: 2,
        latency: Latency { min: 0, average: 0.333_333_3, max: 25 },
        proposals: Some(Sizes { last: 90, min: 32, max: 1024 }),
        replies: Some(Sizes { last: 16, min: 16, max: 93 }),
        uptime: Duration::from_secs(61),
        leader_uptime: Some(Duration::from_secs(60)),
        last_flush: Some(Flush { zxid: Zxid::new(0x29), wall: 1_700_000_000_999 }),
        trace_mask: TRACE_MASK,
        disk: DiskStatus { free_bytes: Some(5 << 30), is_low: false, is_full: false },
        directories: on_demand(|| DirectorySizes { data_bytes: 1000, log_bytes: 2000 }),
        files: on_demand(|| OpenFiles { count: 42, max: 1024 }),
        host: on_demand(|| HostStats {
            host_name: "zoo2".to_owned(),
            os_name: "Linux".to_owned(),
            os_arch: "amd64".to_owned(),
            os_version: "6.1.0".to_owned(),
            user: "1000".to_owned(),
            home: "/".to_owned(),
            working_directory: "/".to_owned(),
            cpu_seconds: 1.5,
            memory_bytes: 30 << 20,
            memory_free_bytes: 100 << 20,
            memory_max_bytes: 2000 << 20,
        }),
    }
}
