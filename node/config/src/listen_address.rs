//! Combines the keys of a client port with the client address in the member's server line.
use proto::server_line::is_wildcard;

use super::ClientAddress;
use super::error::ConfigError;
use super::host::HostEnvironment;
use super::settings::Settings;

/// The keys of a port and its address.
pub(super) type PortAndAddressKeys = [&'static str; 2];

/// The address set by these keys, or by `line`, the matching part of the member's own server line.
/// `None` if neither is set.
///
/// # Errors
/// The two contradict each other, or there is an address without a port.
pub(super) fn listen_address(
    settings: &Settings,
    [port_key, address_key]: PortAndAddressKeys,
    line: Option<&ClientAddress>,
    environment: &dyn HostEnvironment,
) -> Result<Option<ListenAddress>, ConfigError> {
    let port = settings.number(port_key, 0..=u16::MAX)?;
    let host = settings.host(address_key);

    let conflict = |key: &str, configured_there: &str| {
        let configured_here = settings.text(key).unwrap_or("");
        let message =
            format!("`{key}` is {configured_here}, but this member's server line has {configured_there}");
        ConfigError::at(settings.location(key), message)
    };

    match (port, line) {
        (None, None) if host.is_some() => Err(ConfigError::at(
            settings.location(address_key),
            format!("`{address_key}` needs `{port_key}`"),
        )),
        (None, None) => Ok(None),
        (Some(port), None) => Ok(Some(ListenAddress { host: host.unwrap_or("0.0.0.0").to_owned(), port })),
        (Some(port), Some(line)) if port != line.port => Err(conflict(port_key, &line.port.to_string())),
        (_, Some(line)) => match host.filter(|host| !is_wildcard(host)) {
            // A wildcard is compatible with every address, and the more specific one wins.
            Some(host) if is_wildcard(&line.host) => {
                Ok(Some(ListenAddress { host: host.to_owned(), port: line.port }))
            }
            Some(host) if !is_same_host(host, &line.host, environment) => {
                Err(conflict(address_key, &line.host))
            }
            _ => Ok(Some(ListenAddress { host: line.host.clone(), port: line.port })),
        },
    }
}

/// Whether two hosts have an address in common.
pub(super) fn is_same_host(one: &str, other: &str, environment: &dyn HostEnvironment) -> bool {
    one == other || {
        let addresses = environment.resolve(one);
        environment.resolve(other).iter().any(|address| addresses.contains(address))
    }
}

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    /// A host name or IP address; `0.0.0.0` for all interfaces. IPv6 without brackets.
    pub host: String,
    /// The port; 0 selects any free port.
    pub port: u16,
}
