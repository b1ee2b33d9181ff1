//! Writes the text answers of the four-letter words.
//!
//! Tools parse this output, so the names, order and separators match ZooKeeper's
//! (`proto/protocol.md`, "Four-letter words").
use std::fmt::{Display, Write as _};

use node_config::version;
use node_core::serving::Serving;
use node_telemetry::stats::ConnectionStats;
use proto::Zxid;

use crate::admin::gauges::GaugeValue;
use crate::admin::monitor::visit_metrics;
use crate::admin::report::{Latency, Report, last_min_max};

/// What ZooKeeper prints for a missing system property.
const MISSING_PROPERTY: &str = "<NA>";

/// `isyn`: `in sync`, or why a rolling restart must wait.
pub(super) fn isyn(checked: Result<(), String>) -> String {
    match checked {
        Ok(()) => "in sync\n".to_owned(),
        Err(reason) => format!("not in sync: {reason}\n"),
    }
}

/// `srvr`: version, statistics and mode.
pub(crate) fn srvr(report: &Report<'_>) -> String {
    format!("{}{}", header(report), statistics(report))
}

/// `stat`: like `srvr`, with all connections.
pub(crate) fn stat(report: &Report<'_>) -> String {
    let mut clients = String::new();
    for connection in &*report.connections {
        line(&mut clients, format_args!("{})", connection_prefix(connection)));
    }
    format!("{}Clients:\n{clients}\n{}", header(report), statistics(report))
}

/// `cons`: all connections with the statistics of their sessions.
pub(crate) fn cons(report: &Report<'_>) -> String {
    let mut text = String::new();
    for connection in &*report.connections {
        let Some(session) = &connection.session else {
            line(&mut text, format_args!("{})", connection_prefix(connection)));
            continue;
        };

        let [last, min, mean, max] = session.latency_ms;
        let cxid = session.last_cxid.map_or(String::new(), |cxid| format!(",lcxid={cxid:#x}"));
        line(
            &mut text,
            format_args!(
                "{},sid={},lop={},est={},to={}{cxid},lzxid={:#x},lresp={},\
                 llat={last},minlat={min},avglat={mean},maxlat={max})",
                connection_prefix(connection),
                session.id,
                session.last_op,
                connection.established_ms,
                session.timeout_ms,
                session.last_zxid.map_or(-1, Zxid::to_wire),
                session.last_response_ms,
            ),
        );
    }
    text + "\n"
}

/// The first part of a connection's line. The number in brackets is the interest set of its socket:
/// 1 (read) for clients, 0 for connections with a four-letter word.
fn connection_prefix(connection: &ConnectionStats) -> String {
    let ConnectionStats { address, queued, received, sent, .. } = connection;
    let interest_ops = u8::from(!connection.is_four_letter_word);
    format!(" /{address}[{interest_ops}](queued={queued},recved={received},sent={sent}")
}

fn header(report: &Report<'_>) -> String {
    let mut text = format!("Zookeeper version: {}\n", version::long());
    if report.serving == Serving::ReadOnly {
        line(&mut text, "READ-ONLY mode; serving only read-only clients");
    }
    text
}

fn statistics(report: &Report<'_>) -> String {
    let Latency { min, max, .. } = report.latency;
    let mut text = String::new();
    line(&mut text, format_args!("Latency min/avg/max: {min}/{}/{max}", average(report)));
    line(&mut text, format_args!("Received: {}", report.packets_received));
    line(&mut text, format_args!("Sent: {}", report.packets_sent));
    line(&mut text, format_args!("Connections: {}", report.connection_count));
    line(&mut text, format_args!("Outstanding: {}", report.outstanding));
    line(&mut text, format_args!("Zxid: {}", report.zxid));
    line(&mut text, format_args!("Mode: {}", report.mode()));
    line(&mut text, format_args!("Node count: {}", report.znode_count()));

    if report.is_leader() {
        let [last, min, max] = last_min_max(report.proposals);
        line(&mut text, format_args!("Proposal sizes last/min/max: {last}/{min}/{max}"));
    }
    text
}

/// `mntr`: all metrics.
pub(crate) fn mntr(report: &Report<'_>) -> String {
    let mut text = String::new();
    let mut put = |key: &str, value: &dyn Display| line(&mut text, format_args!("zk_{key}\t{value}"));

    put("version", &version::long());
    put("server_state", &report.mode());
    if let Some(state) = report.peer_state() {
        put("peer_state", &state);
    }

    visit_metrics(report, &mut |name, value| {
        text.push_str("zk_");
        text.extend(name.iter().copied());
        let _ = writeln!(text, "\t{value}");
    });
    text
}

/// `conf`: the configuration.
pub(crate) fn conf(report: &Report<'_>) -> String {
    let config = report.config;
    let mut text = String::new();
    let mut put = |key: &str, value: &dyn Display| line(&mut text, format_args!("{key}={value}"));

    put("clientPort", &config.client_port());
    let secure = config.tls.as_ref().and_then(|tls| tls.listen.as_ref());
    put("secureClientPort", &secure.map_or(-1, |listen| i32::from(listen.port)));
    put("dataDir", &config.consensus.data_dir.display());
    put("dataDirSize", &report.directories.data_bytes);
    put("dataLogDir", &config.consensus.log_dir.display());
    put("dataLogSize", &report.directories.log_bytes);
    put("tickTime", &config.session.tick.as_millis());
    put("maxClientCnxns", &config.clients.per_address);
    put("minSessionTimeout", &config.session.timeout_min.as_millis());
    put("maxSessionTimeout", &config.session.timeout_max.as_millis());
    put("clientPortListenBacklog", &config.clients.backlog);
    put("serverId", &config.member);

    let Some(ensemble) = &config.ensemble else { return text };
    put("initLimit", &ensemble.init_limit);
    put("syncLimit", &ensemble.sync_limit);
    put("electionAlg", &3);

    let own = report.servers().get(&config.member);
    if let Some(own) = own {
        put("electionPort", &own.address().election_port);
        put("quorumPort", &own.address().peer_port);
    }
    put("peerType", &u8::from(own.is_some_and(|own| own.observer)));

    line(&mut text, "membership: ");
    for (id, server) in report.servers() {
        line(&mut text, format_args!("server.{id}={server}"));
    }
    let _ = write!(text, "version={:x}", report.members_version);
    text
}

/// `envi`: data about the process and its host.
pub(crate) fn envi(report: &Report<'_>) -> String {
    let mut text = "Environment:\n".to_owned();
    for (key, value) in environment(report) {
        line(&mut text, format_args!("{key}={value}"));
    }
    text
}

/// The contents of `envi` as key-value pairs, in ZooKeeper's order.
pub(crate) fn environment(report: &Report<'_>) -> Vec<(String, String)> {
    let host = &report.host;
    let mut all = vec![
        ("zookeeper.version".to_owned(), version::long()),
        ("host.name".to_owned(), host.host_name.clone()),
    ];

    for key in ["version", "vendor", "home", "class.path", "library.path", "io.tmpdir", "compiler"] {
        all.push((format!("java.{key}"), MISSING_PROPERTY.to_owned()));
    }

    for (key, value) in [
        ("os.name", &host.os_name),
        ("os.arch", &host.os_arch),
        ("os.version", &host.os_version),
        ("user.name", &host.user),
        ("user.home", &host.home),
        ("user.dir", &host.working_directory),
    ] {
        all.push((key.to_owned(), value.clone()));
    }

    for (key, bytes) in [
        ("os.memory.free", host.memory_free_bytes),
        ("os.memory.max", host.memory_max_bytes),
        ("os.memory.total", host.memory_bytes),
    ] {
        all.push((key.to_owned(), format!("{}MB", bytes >> 20)));
    }

    all
}

/// `dirs`: the size of the state and the log on disk.
pub(crate) fn dirs(report: &Report<'_>) -> String {
    format!(
        "datadir_size: {}\nlogdir_size: {}\n",
        report.directories.data_bytes, report.directories.log_bytes
    )
}

fn average(report: &Report<'_>) -> String {
    GaugeValue::Float(report.latency.average).to_string()
}

fn line(text: &mut String, line: impl Display) {
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{line}");
}
