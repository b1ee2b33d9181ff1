//! Builds the JSON bodies of the AdminServer's answers (`proto/protocol.md`, "AdminServer").
use node_config::{Config, PeerAddress, version, with_brackets};
use node_core::serving::Serving;
use node_telemetry::metrics;
use node_telemetry::stats::{ConnectionStats, Flush, Sizes};
use proto::Zxid;
use serde_json::{Map, Value, json};

use super::gauges;
use super::monitor::visit_metrics;
use super::report::{Report, last_min_max};

pub(super) fn configuration(config: &Config) -> Value {
    json!({
        "client_port": config.client_port(),
        "data_dir": config.consensus.data_dir.display().to_string(),
        "data_log_dir": config.consensus.log_dir.display().to_string(),
        "tick_time": millis(config.session.tick),
        "max_client_cnxns": config.clients.per_address,
        "min_session_timeout": millis(config.session.timeout_min),
        "max_session_timeout": millis(config.session.timeout_max),
        "server_id": config.member.get(),
        "client_port_listen_backlog": config.clients.backlog,
    })
}

pub(super) fn environment(report: &Report<'_>) -> Value {
    super::four_letter::text::environment(report)
        .into_iter()
        .map(|(key, value)| (key, Value::from(value)))
        .collect()
}

pub(super) fn leader(report: &Report<'_>) -> Value {
    let status = &report.status;
    let Some(leader) = status.leader else { return json!({ "is_leader": false }) };

    // The peer address from the leader's server line. A standalone server has none.
    let host = status.members.get(&leader).and_then(|(address, _)| address.rsplit_once(':'));
    json!({
        "is_leader": leader == report.config.member,
        "leader_id": leader.get(),
        "leader_ip": host.map_or("", |(host, _)| host),
    })
}

pub(super) fn monitor(report: &Report<'_>) -> Value {
    let mut body = Map::new();
    body.insert("version".to_owned(), Value::from(version::long()));
    body.insert("server_state".to_owned(), Value::from(report.mode()));
    body.extend(report.peer_state().map(|state| ("peer_state".to_owned(), Value::from(state))));

    visit_metrics(report, &mut |name, value| {
        let value = match value {
            gauges::GaugeValue::Integer(whole) => Value::from(whole),
            gauges::GaugeValue::Float(float) => Value::from(float),
        };
        body.insert(name.concat(), value);
    });
    Value::Object(body)
}

pub(super) fn server_stats(report: &Report<'_>) -> Value {
    let level = |name: &str| {
        report.samples.iter().find(|sample| sample.name == name).map_or(0, |sample| match sample.value {
            metrics::Value::Level(level) => level,
            _ => 0,
        })
    };
    let replies = sizes(report.replies);

    let mut body = json!({
        "version": version::long(),
        "read_only": report.serving == Serving::ReadOnly,
        "server_stats": {
            "packets_sent": report.packets_sent,
            "packets_received": report.packets_received,
            "fsync_threshold_exceed_count": report.slow_syncs,
            "client_response_stats": replies,
            "min_latency": report.latency.min,
            "avg_latency": report.latency.average,
            "max_latency": report.latency.max,
            "outstanding_requests": report.outstanding,
            "last_processed_zxid": report.zxid.get(),
            "data_dir_size": report.directories.data_bytes,
            "log_dir_size": report.directories.log_bytes,
            "server_state": report.mode(),
            "num_alive_client_connections": report.connection_count,
            "auth_failed_count": level("auth_failed_count"),
            "non_mtlsremote_conn_count": level("non_mtls_remote_conn_count"),
            "non_mtlslocal_conn_count": level("non_mtls_local_conn_count"),
            "uptime": millis(report.uptime),
            "provider_null": false,
        },
        "client_response": replies,
        "node_count": report.znode_count(),
    });

    if report.is_leader() {
        body["proposal_stats"] = sizes(report.proposals);
    }
    body
}

pub(super) fn stats(report: &Report<'_>) -> Value {
    let mut body = server_stats(report);
    [body["connections"], body["secure_connections"]] =
        plain_and_secure(report, |connection| Value::Object(connection_summary(connection)));
    body
}

pub(super) fn connections(report: &Report<'_>) -> Value {
    let full = |connection: &ConnectionStats| {
        let mut body = connection_summary(connection);
        let session = connection.session.as_ref();
        let [last, min, mean, max] = session.map_or([0; 4], |session| session.latency_ms);
        for (key, value) in [
            ("session_id", Value::from(session.map_or(0, |session| session.id.to_wire()))),
            ("last_operation", Value::from(session.map_or("NA", |session| session.last_op))),
            ("established", Value::from(connection.established_ms)),
            ("session_timeout", Value::from(session.map_or(0, |session| session.timeout_ms))),
            ("last_cxid", Value::from(session.and_then(|session| session.last_cxid).unwrap_or(-1))),
            (
                "last_zxid",
                Value::from(session.and_then(|session| session.last_zxid).map_or(-1, Zxid::to_wire)),
            ),
            ("last_response_time", Value::from(session.map_or(0, |session| session.last_response_ms))),
            ("last_latency", Value::from(last)),
            ("min_latency", Value::from(min)),
            ("avg_latency", Value::from(mean)),
            ("max_latency", Value::from(max)),
        ] {
            body.insert(key.to_owned(), value);
        }
        Value::Object(body)
    };

    let [plain, secure] = plain_and_secure(report, full);
    json!({ "connections": plain, "secure_connections": secure })
}

/// Returns two lists: the connections without TLS, and those with TLS.
fn plain_and_secure(report: &Report<'_>, describe: impl Fn(&ConnectionStats) -> Value) -> [Value; 2] {
    [false, true].map(|uses_tls| {
        report
            .connections
            .iter()
            .filter(|connection| connection.uses_tls == uses_tls)
            .map(&describe)
            .collect()
    })
}

fn connection_summary(connection: &ConnectionStats) -> Map<String, Value> {
    let body = [
        ("remote_socket_address", Value::from(connection.address.to_string())),
        // 1 means that the server is waiting to read a request. It is 0 for a connection that sent
        // a four-letter word.
        ("interest_ops", Value::from(u8::from(!connection.is_four_letter_word))),
        ("outstanding_requests", Value::from(connection.queued)),
        ("packets_received", Value::from(connection.received)),
        ("packets_sent", Value::from(connection.sent)),
    ];
    body.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// The subset of Java's system properties that applies to Corral.
pub(super) fn system_properties(report: &Report<'_>) -> Value {
    let host = &report.host;
    json!({
        "os.name": host.os_name,
        "os.arch": host.os_arch,
        "os.version": host.os_version,
        "user.name": host.user,
        "user.home": host.home,
        "user.dir": host.working_directory,
        "file.separator": "/",
        "path.separator": ":",
        "line.separator": "\n",
    })
}

pub(super) fn last_snapshot(report: &Report<'_>) -> Value {
    match report.last_flush {
        Some(Flush { zxid, wall }) => {
            json!({ "zxid": format!("{:x}", zxid.to_wire()), "timestamp": wall / 1_000 })
        }
        None => json!({ "zxid": format!("{:x}", -1_i64), "timestamp": -1 }),
    }
}

pub(super) fn voting_view(report: &Report<'_>) -> Value {
    let voters = report.servers().iter().filter(|(_, line)| !line.observer).map(|(id, line)| {
        let peers = line.addresses().iter();
        let is_own = *id == report.config.member;
        let client = line.client.as_ref().map(ToString::to_string);
        let member = json!({
            "server_addresses": peers.clone().map(peer_address).collect::<Vec<_>>(),
            "election_addresses": peers.map(election_address).collect::<Vec<_>>(),
            "client_address": client.or_else(|| is_own.then(|| client_address(report))).unwrap_or_default(),
            "learner_type": "participant",
        });
        (id.to_string(), member)
    });
    json!({ "current_config": voters.collect::<Map<String, Value>>() })
}

/// Maps the Raft state to ZooKeeper's protocol phases: `election` without a leader,
/// `synchronization` until this member has applied the entries that were committed while it had no
/// leader, then `broadcast`. ZooKeeper's `discovery` is part of Raft's election.
pub(super) fn zab_state(report: &Report<'_>) -> Value {
    let config = report.config;
    let line = report.servers().get(&config.member);
    let Some(line) = line.filter(|_| !config.standalone) else {
        return json!({ "voting": false, "zabstate": "" });
    };

    let status = &report.status;
    let state = match (status.leader, status.recovered) {
        (None, _) => "election",
        (Some(_), false) => "synchronization",
        (Some(_), true) => "broadcast",
    };
    let zxid = report.zxid.get();

    json!({
        "myid": config.member.get(),
        "is_leader": report.is_leader(),
        "quorum_address": addresses(line.addresses(), |address| address.peer_port),
        "election_address": addresses(line.addresses(), |address| address.election_port),
        "client_address": client_address(report),
        "voting": !line.observer,
        "last_zxid": report.zxid.to_string(),
        "zab_epoch": zxid >> 32,
        "zab_counter": zxid & 0xffff_ffff,
        "zabstate": state,
    })
}

/// A member's addresses, structured as in ZooKeeper's JSON. All are reported as reachable, because
/// Corral does not probe them.
fn addresses(all: &[PeerAddress], port: impl Fn(&PeerAddress) -> u16) -> Value {
    let address_text = |host: &str, port: u16| format!("{}:{port}", with_brackets(host));
    let addresses: Vec<String> = all.iter().map(|peer| address_text(&peer.host, port(peer))).collect();
    let one = addresses.first().cloned().unwrap_or_default();

    json!({
        "empty": addresses.is_empty(),
        "all_addresses": addresses,
        "wildcard_addresses": all.iter().map(|peer| address_text("0.0.0.0", port(peer))).collect::<Vec<_>>(),
        "all_ports": all.iter().map(port).collect::<Vec<_>>(),
        "all_host_strings": all.iter().map(|peer| peer.host.as_str()).collect::<Vec<_>>(),
        "reachable_address": one,
        "all_reachable_addresses": addresses,
        "all_reachable_addresses_or_all": addresses,
        "reachable_or_one": one,
        "one": one,
    })
}

fn peer_address(address: &PeerAddress) -> String {
    format!("{}:{}", with_brackets(&address.host), address.peer_port)
}

fn election_address(address: &PeerAddress) -> String {
    format!("{}:{}", with_brackets(&address.host), address.election_port)
}

fn client_address(report: &Report<'_>) -> String {
    let Some(listen) = &report.config.client_listen else { return String::new() };
    format!("{}:{}", with_brackets(&listen.host), listen.port)
}

fn sizes(sizes: Option<Sizes>) -> Value {
    let [last, min, max] = last_min_max(sizes);
    json!({ "last_buffer_size": last, "min_buffer_size": min, "max_buffer_size": max })
}

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
