//! Decides whether the plaintext client addresses of the server lines reach `/zookeeper/config`.
//!
//! Curator replaces its connect string with these addresses, and keeps its own only if there are
//! none. So a member that knows that some clients cannot use its address omits those of all
//! members: a partial list would move every client to the members that remain in it.
use std::collections::BTreeMap;
use std::net::IpAddr;

use proto::MemberId;
use proto::server_line::{ServerLine, is_wildcard};
use proto::server_list::ServerList;

use super::ClientTlsConfig;
use super::host::HostEnvironment;
use super::listen_address::{ListenAddress, is_same_host};

/// The server lines that a member with this `own` line and these client ports announces.
pub(super) fn lines_to_publish(
    servers: &BTreeMap<MemberId, ServerLine>,
    own: &ServerLine,
    plain: Option<&ListenAddress>,
    tls: Option<&ClientTlsConfig>,
    environment: &dyn HostEnvironment,
) -> ServerList {
    // A client with TLS can use the plaintext port only if that port accepts both.
    let suits_all_clients = tls.is_none_or(|tls| tls.unified);
    let is_usable =
        suits_all_clients && plain.is_some_and(|plain| is_reachable(&plain.host, own, environment));

    let mut lines = ServerList(servers.clone());
    if !is_usable {
        lines.0.values_mut().for_each(|line| line.client = None);
    }
    lines
}

/// Whether a client that follows this line reaches a port that listens on `listen_host`.
fn is_reachable(listen_host: &str, line: &ServerLine, environment: &dyn HostEnvironment) -> bool {
    if is_wildcard(listen_host) {
        return true;
    }

    let peer_host = &line.address().host;
    let is_loopback = |host: &str| {
        host.parse()
            .map_or_else(|_| environment.resolve(host), |address| vec![address])
            .iter()
            .any(IpAddr::is_loopback)
    };
    if is_loopback(listen_host) {
        // Only an ensemble on one machine has all its clients there.
        return is_loopback(peer_host);
    }

    // For a wildcard in the line, clients take the host of the peer address.
    let names_host = line.client.as_ref().is_some_and(|client| !is_wildcard(&client.host));
    names_host || is_wildcard(peer_host) || is_same_host(listen_host, peer_host, environment)
}
