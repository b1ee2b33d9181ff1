//! Parses and formats the `server.N` lines, which list the members of the ensemble.
//!
//! They appear in `zoo.cfg`, in `/zookeeper/config` and in reconfiguration requests.
use std::fmt;

/// The value of a `server.N` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerLine {
    /// Addresses for the other members. ZooKeeper tries all of them; here only the first is used.
    /// Never empty.
    addresses: Vec<PeerAddress>,
    /// Whether the member is an observer, which does not vote.
    pub observer: bool,
    /// Address for clients, if the line has one.
    pub client: Option<ClientAddress>,
    /// Address for clients that use TLS, if the line has one.
    pub secure: Option<ClientAddress>,
}

/// One address of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// Host name or IP address. IPv6 has no brackets here.
    pub host: String,
    /// Port for all traffic between members.
    pub peer_port: u16,
    /// Port for ZooKeeper's elections. Not used here.
    pub election_port: u16,
}

/// Address for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientAddress {
    /// Host name or IP address; `0.0.0.0` for all interfaces. IPv6 has no brackets here.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl ServerLine {
    /// Parses `host:port:port[:participant|observer][;[host:]port[;[host:]port]]`. Further
    /// addresses follow after `|`.
    ///
    /// # Errors
    /// The problem, as text that can follow "server.1: ".
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parts = text.split(';').map(str::trim);
        let peers = parts.next().unwrap_or_default();
        let client = parts.next().map(client_address).transpose()?.flatten();
        let secure = parts.next().map(client_address).transpose()?.flatten();
        if parts.next().is_some() {
            return Err("more than two client addresses; remove all after the second".to_owned());
        }

        let mut addresses = Vec::new();
        let mut observer = None;
        for address in peers.split('|') {
            let (address, role) = peer_address(address.trim())?;
            addresses.push(address);
            observer = role.or(observer);
        }
        Ok(Self { addresses, observer: observer.unwrap_or(false), client, secure })
    }

    /// Returns the address that is used.
    pub fn address(&self) -> &PeerAddress {
        &self.addresses[0]
    }

    /// Returns all addresses. The first one is used.
    pub fn addresses(&self) -> &[PeerAddress] {
        &self.addresses
    }
}

impl PeerAddress {
    /// Returns `host:port` for the other members.
    pub fn host_and_port(&self) -> String {
        format!("{}:{}", with_brackets(&self.host), self.peer_port)
    }

    /// Whether the host means all interfaces, so that other members cannot connect to it.
    pub fn is_wildcard(&self) -> bool {
        is_wildcard(&self.host)
    }
}

/// Whether the host is the unspecified address, which means all interfaces.
pub fn is_wildcard(host: &str) -> bool {
    host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_unspecified())
}

impl fmt::Display for ServerLine {
    /// Formats the line as `/zookeeper/config` contains it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, address) in self.addresses.iter().enumerate() {
            let separator = if index == 0 { "" } else { "|" };
            let PeerAddress { host, peer_port, election_port } = address;
            write!(f, "{separator}{}:{peer_port}:{election_port}", with_brackets(host))?;
        }
        f.write_str(if self.observer { ":observer" } else { ":participant" })?;
        match (&self.client, &self.secure) {
            (Some(client), None) => write!(f, ";{client}"),
            (Some(client), Some(secure)) => write!(f, ";{client};{secure}"),
            (None, Some(secure)) => write!(f, ";;{secure}"),
            (None, None) => Ok(()),
        }
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", with_brackets(&self.host), self.port)
    }
}

/// Returns the host in the form that can precede a colon and a port.
pub fn with_brackets(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// Parses `host:port:port[:role]`. The role is `Some(true)` for an observer.
fn peer_address(text: &str) -> Result<(PeerAddress, Option<bool>), String> {
    let (host, rest) = split_host(text)?;
    let mut fields = rest.split(':').map(str::trim);
    let (Some(peer), Some(election)) = (fields.next(), fields.next()) else {
        return Err(format!("`{text}` is not of the form host:port:port"));
    };

    let role = match fields.next().map(str::to_ascii_lowercase).as_deref() {
        None => None,
        Some("participant") => Some(false),
        Some("observer") => Some(true),
        Some(other) => return Err(format!("unknown role `{other}`; use participant or observer")),
    };
    if fields.next().is_some() {
        return Err(format!("`{text}` has too many fields; put an IPv6 address in brackets"));
    }

    let address = PeerAddress { host, peer_port: port(peer)?, election_port: port(election)? };
    if address.peer_port == address.election_port {
        return Err(format!(
            "port {} is used twice; the two ports of a member must differ",
            address.peer_port
        ));
    }
    Ok((address, role))
}

/// Parses `[host:]port`, or nothing.
fn client_address(text: &str) -> Result<Option<ClientAddress>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let (host, number) = if text.contains(':') { split_host(text)? } else { ("0.0.0.0".to_owned(), text) };
    Ok(Some(ClientAddress { host, port: port(number)? }))
}

/// Splits text after the host and its colon.
fn split_host(text: &str) -> Result<(String, &str), String> {
    let split = match text.strip_prefix('[') {
        Some(rest) => rest.split_once("]:"),
        None => text.split_once(':'),
    };
    match split {
        Some(("", _)) => Err(format!("`{text}` has no host")),
        Some((host, rest)) => Ok((host_name(host.trim())?, rest)),
        None => Err(format!("`{text}` has no port")),
    }
}

/// Validates a host. The lines are stored as text, so a line end or separator in a host would be
/// read as another member.
fn host_name(host: &str) -> Result<String, String> {
    if host.is_empty()
        || host.contains(|character: char| character.is_control() || " =,;|".contains(character))
    {
        return Err(format!("`{}` is not a valid host name", host.escape_debug()));
    }
    Ok(host.to_owned())
}

fn port(text: &str) -> Result<u16, String> {
    text.parse().map_err(|_| format!("`{text}` is not a valid port"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, expected: &str) {
        let read = match ServerLine::parse(line) {
            Ok(line) => line.to_string(),
            Err(message) => message,
        };
        assert_eq!(read, expected, "parsed from `{line}`");
    }

    #[test]
    fn parses_all_forms() {
        check("zoo1:2888:3888", "zoo1:2888:3888:participant");
        check("zoo1:2888:3888:observer", "zoo1:2888:3888:observer");
        check("zoo1:2888:3888:PARTICIPANT", "zoo1:2888:3888:participant");
        check("zoo1:2888:3888;2181", "zoo1:2888:3888:participant;0.0.0.0:2181");
        check("zoo1:2888:3888:participant;10.0.0.1:2181", "zoo1:2888:3888:participant;10.0.0.1:2181");
        check("zoo1:2888:3888;2181;2182", "zoo1:2888:3888:participant;0.0.0.0:2181;0.0.0.0:2182");
        check("zoo1:2888:3888;;2182", "zoo1:2888:3888:participant;;0.0.0.0:2182");
        check("[::1]:2888:3888;[::]:2181", "[::1]:2888:3888:participant;[::]:2181");
        check("a:2888:3888|b:2889:3889:observer;2181", "a:2888:3888|b:2889:3889:observer;0.0.0.0:2181");
    }

    #[test]
    fn explains_invalid_lines() {
        check("zoo1", "`zoo1` has no port");
        check("zoo1:2888", "`zoo1:2888` is not of the form host:port:port");
        check(":2888:3888", "`:2888:3888` has no host");
        check("a\nserver.1=b:2888:3888", r"`a\nserver.1=b` is not a valid host name");
        check("zoo1:2888:2888", "port 2888 is used twice; the two ports of a member must differ");
        check("zoo1:2888:38888888", "`38888888` is not a valid port");
        check("zoo1:2888:3888:leader", "unknown role `leader`; use participant or observer");
        check(
            "zoo1:2888:3888:observer:x",
            "`zoo1:2888:3888:observer:x` has too many fields; put an IPv6 address in brackets",
        );
        check("::1:2888:3888", "`::1:2888:3888` has no host");
        check("zoo1:2888:3888;x", "`x` is not a valid port");
        check("zoo1:2888:3888;1;2;3", "more than two client addresses; remove all after the second");
    }

    #[test]
    fn uses_the_first_of_several_addresses() {
        let line = ServerLine::parse("a:1:2|b:3:4").expect("a valid line");
        assert_eq!(line.address().host, "a");
        assert_eq!(line.addresses().len(), 2);
    }
}
