//! Queries the state of ZooKeeper's servers, the *old servers*, on their client ports.
//!
//! It uses `srvr`, the only four-letter word that all versions allow by default.
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use futures_util::future::join_all;
use node_config::ZooKeeperConfig;
use node_remote::send_word;
use proto::MemberId;
use proto::server_line::{ServerLine, is_wildcard, with_brackets};

use super::record::OldServer;

/// The timeout of one query.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// The client port of a server whose configuration names none.
const DEFAULT_CLIENT_PORT: u16 = 2181;

/// What `srvr` shows about the program at an old address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServerState {
    /// Nothing listens.
    Closed,
    /// The port is for TLS, or there is no answer.
    Unknown,
    /// A server of ZooKeeper or a member of Corral that has no leader.
    NotServing,
    /// A member of Corral has taken over the address.
    Corral,
    /// ZooKeeper accepts writes there.
    Serving { version: String, is_leader: bool, epoch: u64 },
}

impl ServerState {
    pub(super) async fn at(address: &str) -> Self {
        match send_word("srvr", address, ANSWER_WAIT).await {
            Ok(answer) => Self::parse(&answer),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Self::Closed,
            Err(_) => Self::Unknown,
        }
    }

    /// The state at the first of a server's addresses that is open.
    pub(super) async fn at_any(addresses: &[String]) -> Self {
        let states = join_all(addresses.iter().map(|address| Self::at(address))).await;
        states.into_iter().find(|state| *state != Self::Closed).unwrap_or(Self::Closed)
    }

    fn parse(answer: &str) -> Self {
        let value = |name| answer.lines().find_map(|line| line.strip_prefix(name));
        let version = value("Zookeeper version: ").unwrap_or_default();
        match value("Mode: ") {
            _ if version.contains("-corral-") => Self::Corral,
            Some("read-only") => Self::NotServing,
            Some(mode) => Self::Serving {
                version: version.chars().take_while(|c| c.is_ascii_digit() || *c == '.').collect(),
                is_leader: mode == "leader",
                epoch: value("Zxid: 0x").and_then(|zxid| u64::from_str_radix(zxid, 16).ok()).unwrap_or(0)
                    >> 32,
            },
            None if answer.contains("not currently serving") => Self::NotServing,
            None => Self::Unknown,
        }
    }
}

/// A server of ZooKeeper that accepts writes.
#[derive(Debug)]
pub(super) struct ServingServer {
    pub(super) address: String,
    pub(super) epoch: u64,
}

/// The server with the highest epoch among those that accept writes.
pub(super) async fn find_serving(servers: &BTreeMap<MemberId, OldServer>) -> Option<ServingServer> {
    let questions = servers.values().flat_map(|server| &server.addresses).map(|address| async move {
        let ServerState::Serving { epoch, .. } = ServerState::at(address).await else { return None };
        Some(ServingServer { address: address.clone(), epoch })
    });
    join_all(questions).await.into_iter().flatten().max_by_key(|server| server.epoch)
}

/// The voters that do not serve. A voter that does not answer is not included.
pub(super) async fn voters_down(servers: &BTreeMap<MemberId, OldServer>) -> BTreeSet<MemberId> {
    let questions = servers.iter().filter(|(_, server)| server.is_voter).map(|(id, server)| async move {
        let state = ServerState::at_any(&server.addresses).await;
        matches!(state, ServerState::Closed | ServerState::NotServing).then_some(*id)
    });
    join_all(questions).await.into_iter().flatten().collect()
}

/// The id in the `myid` of the server with this configuration.
pub(super) fn id_of(server: &ZooKeeperConfig) -> Option<MemberId> {
    fs::read_to_string(server.data_dir.join("myid")).ok()?.trim().parse().ok()
}

/// The client address of this server, if it runs on this host.
pub(super) async fn running_at(server: &ZooKeeperConfig) -> Option<String> {
    let line = id_of(server).and_then(|id| server.servers.get(&id)).and_then(|line| line.client.as_ref());
    let port = server.client_port().or(line.map(|client| client.port))?;
    let host = server.text("clientPortAddress").or(line.map(|client| client.host.as_str()));
    let host = host.filter(|host| !is_wildcard(host)).unwrap_or("127.0.0.1");

    // Binding fails if the address is not local. A copied `zoo.cfg` may name another host, whose
    // server does not own these files.
    UdpSocket::bind((host, 0)).ok()?;
    let address = format!("{}:{port}", with_brackets(host));
    let state = ServerState::at(&address).await;
    (state != ServerState::Closed && state != ServerState::Corral).then_some(address)
}

/// The addresses at which the client port of the server with this `line` may be reachable.
///
/// For `zoo1:2888:3888;front1:2182`, these are `zoo1:2182` and `front1:2182`. `port` and
/// `bound_host` are `clientPort` and `clientPortAddress`, which apply if the line names neither.
pub(super) fn client_addresses(
    line: &ServerLine,
    port: Option<u16>,
    bound_host: Option<&str>,
) -> Vec<String> {
    let client = line.client.as_ref().or(line.secure.as_ref());
    let quorum_host = line.address().host.as_str();
    let client_host = client.map(|client| client.host.as_str());
    let port = client.map(|client| client.port).or(port).unwrap_or(DEFAULT_CLIENT_PORT);
    let with_port = |host: &str| format!("{}:{port}", with_brackets(host));

    // A wildcard means the server on this host, whose client port may be bound to one address.
    if is_wildcard(quorum_host)
        && let Some(host) = client_host.into_iter().chain(bound_host).find(|host| !is_wildcard(host))
    {
        return vec![with_port(host)];
    }

    // A loopback address is skipped, because it would lead to this host.
    let second_host =
        client_host.filter(|host| *host != quorum_host && !is_wildcard(host) && !is_loopback(host));
    [quorum_host].into_iter().chain(second_host).map(with_port).collect()
}

/// Whether a host name is `localhost` or a loopback address.
pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_zookeeper_with_a_quorum_counts_as_serving() {
        let follower = ServerState::Serving { version: "3.4.6".to_owned(), is_leader: false, epoch: 3 };
        for (answer, expected) in [
            ("Zookeeper version: 3.4.6-1569965\nZxid: 0x300000007\nMode: follower\n", follower),
            ("Zookeeper version: 3.9.5\nMode: read-only\n", ServerState::NotServing),
            ("Zookeeper version: 3.9.5-corral-0.1.0\nMode: leader\n", ServerState::Corral),
            ("This ZooKeeper instance is not currently serving requests\n", ServerState::NotServing),
            ("", ServerState::Unknown),
        ] {
            assert_eq!(ServerState::parse(answer), expected, "{answer}");
        }
    }

    #[test]
    fn client_port_is_also_tried_at_its_own_host() {
        for (client, expected) in [
            ("", "zoo1:2199"),
            (";2182", "zoo1:2182"),
            (";127.0.0.1:2182", "zoo1:2182"),
            (";front1:2182", "zoo1:2182 front1:2182"),
        ] {
            let line = ServerLine::parse(&format!("zoo1:2888:3888{client}")).unwrap();
            assert_eq!(client_addresses(&line, Some(2199), Some("10.0.0.2")).join(" "), expected);
        }
        let own = ServerLine::parse("0.0.0.0:2888:3888").unwrap();
        assert_eq!(client_addresses(&own, None, Some("10.0.0.2")), ["10.0.0.2:2181"]);
    }
}
