//! Completes the addresses that users give with the default ports.

/// The prefix of an address that needs TLS.
pub(super) const HTTPS: &str = "https://";

/// Appends ZooKeeper's default port 2181 to an address without a port.
pub(super) fn with_client_port(address: &str) -> String {
    with_port(address, 2181)
}

/// Appends the AdminServer's default port 8080 to an address without a port.
pub(super) fn with_admin_port(address: &str) -> String {
    match address.strip_prefix(HTTPS) {
        Some(rest) => format!("{HTTPS}{}", with_admin_port(rest)),
        None => with_port(address.trim_start_matches("http://").trim_end_matches('/'), 8080),
    }
}

fn with_port(address: &str, port: u16) -> String {
    let is_bare_v6 = address.parse::<std::net::Ipv6Addr>().is_ok();
    let lacks_port = address.ends_with(']') || !address.contains(':');
    match (is_bare_v6, lacks_port) {
        (true, _) => format!("[{address}]:{port}"),
        (false, true) => format!("{address}:{port}"),
        (false, false) => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_optional() {
        for (given, expected) in [
            ("zoo1", "zoo1:2181"),
            ("zoo1:99", "zoo1:99"),
            ("::1", "[::1]:2181"),
            ("[::1]", "[::1]:2181"),
            ("[::1]:99", "[::1]:99"),
        ] {
            assert_eq!(with_client_port(given), expected);
        }
        assert_eq!(with_admin_port("https://zoo1/"), "https://zoo1:8080");
        assert_eq!(with_admin_port("http://zoo1:99"), "zoo1:99");
    }
}
