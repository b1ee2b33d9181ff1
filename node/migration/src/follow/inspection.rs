//! Queries the running ZooKeeper servers for facts that their `zoo.cfg` does not show.
//!
//! This is part of the check before a switch. It asks each server for its version and settings,
//! reads the Java flags of the server on this host, and passes them to the [review](crate::review).
//! Each result is a [`Finding`] for the operator.
use std::collections::BTreeMap;
use std::net::UdpSocket;

use futures_util::future::join_all;
use node_config::{Config, ZooKeeperConfig};
use node_remote::send_word;
use proto::MemberId;
use tokio::net::lookup_host;

use super::process_flags;
use crate::old_servers::{ANSWER_WAIT, ServerState};
use crate::record::OldServer;
use crate::review::finding::{Finding, FindingKind};
use crate::review::{review_files, review_settings, review_start};

/// The releases whose formats and protocol are known.
const KNOWN_VERSIONS: [&str; 6] = ["3.4.", "3.5.", "3.6.", "3.7.", "3.8.", "3.9."];

/// Reviews versions, settings and addresses. `file` is ZooKeeper's `zoo.cfg`, and `new` is the
/// member's configuration. `publishes_client_ports` tells whether the server lines in
/// `/zookeeper/config` have client ports.
pub(super) async fn inspect(
    servers: &BTreeMap<MemberId, OldServer>,
    publishes_client_ports: bool,
    file: &ZooKeeperConfig,
    new: &Config,
) -> Vec<Finding> {
    // Prefer the flags of the running process to those in ZooKeeper's scripts.
    let process = process_flags::find(file);
    let old = process.as_ref().unwrap_or(file);
    let known = old.effective();
    let of_servers = join_all(servers.iter().map(|(id, server)| inspect_server(*id, server, &known, new)));
    let mut findings = of_servers.await.concat();

    // ZooKeeper still occupies its ports, which does not count against the member's start.
    let addresses = servers.values().flat_map(|server| &server.addresses);
    let ports = addresses.filter_map(|address| address.rsplit(':').next()?.parse().ok());
    let old_ports: Vec<u16> = ports.chain(old.ports()).chain(file.ports()).collect();
    findings.extend(review_start(new, &old_ports));

    findings.extend(review_files(old, new));
    if process.is_none() {
        findings.push(FindingKind::Note.with(
            "the Java flags of ZooKeeper's process were not seen: compare its JAAS file, `skipACL`, \
             `superDigest` and `jute.maxbuffer` yourself",
        ));
    }

    if !takes_over_an_address(servers, new).await {
        let mut text =
            "clients do not find Corral at ZooKeeper's addresses. Add the members to each connect \
                        string, or give them the old names after the switch"
                .to_owned();
        if publishes_client_ports {
            text += ". ZooKeeper's server lines have client ports, so Curator knows only those \
                     addresses: keep the names, or remove the client ports from those lines";
        }
        findings.push(FindingKind::NewAddress.with(text));
    }

    findings.sort();
    findings.dedup();
    findings
}

/// Reviews the version and the settings of one server. `known` has the settings to assume for it.
async fn inspect_server(
    id: MemberId,
    server: &OldServer,
    known: &BTreeMap<&str, &str>,
    new: &Config,
) -> Vec<Finding> {
    let name = format!("server {id} at {}", server.addresses.join(" or "));
    let ask_settings =
        join_all(server.addresses.iter().map(|address| send_word("conf", address, ANSWER_WAIT)));
    let (state, answers) = tokio::join!(ServerState::at_any(&server.addresses), ask_settings);

    // Most servers do not allow `conf`. For those, assume the settings of the file and of the local
    // process.
    let lines = answers.iter().flatten().flat_map(|answer| answer.lines());
    let settings = known.clone().into_iter().chain(lines.filter_map(|line| line.split_once('='))).collect();
    let mut findings = review_settings(&settings, new);

    findings.push(match state {
        ServerState::Serving { version, .. }
            if !KNOWN_VERSIONS.iter().any(|prefix| version.starts_with(prefix)) =>
        {
            FindingKind::Change.with(format!("{name} has the version {version}; only 3.4 to 3.9 are known"))
        }
        ServerState::Serving { version, is_leader, .. } => FindingKind::Fact
            .with(format!("{name}: version {version}{}", if is_leader { ", leader" } else { "" })),
        ServerState::Unknown => FindingKind::Note.with(format!(
            "{name} does not answer `srvr`, so no alarm is raised if it serves again after the switch"
        )),
        _ if server.is_voter => FindingKind::Change.with(format!(
            "{name} does not serve: start it. If it has another client port, add `;PORT` to its line in the \
             file of `corral.migrateFrom`"
        )),
        _ => FindingKind::Note.with(format!("{name}, an observer, does not serve")),
    });
    findings
}

/// Whether a ZooKeeper server runs on this host, with one of this member's client ports.
async fn takes_over_an_address(servers: &BTreeMap<MemberId, OldServer>, new: &Config) -> bool {
    let own = [new.client_listen.as_ref(), new.tls.as_ref().and_then(|tls| tls.listen.as_ref())];
    let lookups = servers.values().flat_map(|server| &server.addresses).map(lookup_host);
    let mut old_addresses = join_all(lookups).await.into_iter().flatten().flatten();
    old_addresses.any(|old| {
        let is_own_port = own.iter().flatten().any(|listen| listen.port == old.port());
        // Binding succeeds only if the address belongs to this host.
        is_own_port && UdpSocket::bind((old.ip(), 0)).is_ok()
    })
}
