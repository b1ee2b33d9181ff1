//! Converts the variables of Bitnami's image to lines of a `zoo.cfg`.
use super::variables::ContainerVariables;
use crate::{ConfigError, ServerLine, SettingLocation};

/// Keys and their variables, except those that the official image also has.
const KEYS: [(&str, &str); 11] = [
    ("admin.enableServer", "ZOO_ENABLE_ADMIN_SERVER"),
    ("admin.serverAddress", "ZOO_ADMIN_SERVER_ADDRESS"),
    ("admin.serverPort", "ZOO_ADMIN_SERVER_PORT_NUMBER"),
    ("clientPort", "ZOO_PORT_NUMBER"),
    ("maxCnxns", "ZOO_MAX_CNXNS"),
    ("maxSessionTimeout", "ZOO_MAX_SESSION_TIMEOUT"),
    ("metricsProvider.httpPort", "ZOO_PROMETHEUS_METRICS_PORT_NUMBER"),
    ("peerType", "ZOO_PEER_TYPE"),
    ("quorumListenOnAllIPs", "ZOO_LISTEN_ALLIPS_ENABLED"),
    ("reconfigEnabled", "ZOO_RECONFIG_ENABLED"),
    ("snapCount", "ZOO_SNAPCOUNT"),
];

/// Variables that enable a security feature but are not converted, each with advice for the
/// operator.
const PROTECTIONS: [(&str, &str); 4] = [
    (
        "ZOO_ENABLE_AUTH",
        "mount a JAAS file, and set the keys for SASL in zoo.cfg, or without one in ZOO_CFG_EXTRA",
    ),
    ("ZOO_ENABLE_QUORUM_AUTH", "set `corral.peerSecretFile` in zoo.cfg, or without one in ZOO_CFG_EXTRA"),
    (
        "ZOO_TLS_CLIENT_ENABLE",
        "set `secureClientPort` and the `ssl.*` keys in zoo.cfg, or without one in ZOO_CFG_EXTRA",
    ),
    (
        "ZOO_TLS_QUORUM_ENABLE",
        "set `sslQuorum` and the `ssl.quorum.*` keys in zoo.cfg, or without one in ZOO_CFG_EXTRA",
    ),
];

/// Refuses to start if a variable asks for a security feature that would be silently missing.
pub(super) fn check_protection(variables: &ContainerVariables) -> Result<(), ConfigError> {
    match PROTECTIONS.into_iter().find(|(name, _)| is_on(variables, name)) {
        Some((name, advice)) => {
            Err(ConfigError::at(&SettingLocation::Variable(name), format!("not supported: {advice}")))
        }
        None => Ok(()),
    }
}

/// The lines for the variables that are set.
///
/// # Errors
/// `ZOO_SERVERS` is invalid.
pub(super) fn lines(variables: &ContainerVariables) -> Result<Vec<String>, ConfigError> {
    let mut lines: Vec<String> = KEYS.iter().filter_map(|(key, name)| variables.line(key, name)).collect();

    // Bitnami's image does not start without one of these variables, so they identify that image.
    let is_bitnami = variables.first(&["ALLOW_ANONYMOUS_LOGIN", "ALLOW_EMPTY_PASSWORD"]).is_some();
    if is_bitnami && variables.get("ZOO_4LW_COMMANDS_WHITELIST").is_none() {
        lines.push("4lw.commands.whitelist=srvr, mntr".to_owned());
    }
    if is_on(variables, "ZOO_ENABLE_PROMETHEUS_METRICS") {
        lines.push("metricsProvider.className=PrometheusMetricsProvider".to_owned());
    }

    let any_key = variables.with_prefix("ZOO_CFG_").filter(|(_, key)| *key != "EXTRA");
    lines.extend(any_key.filter_map(|(name, key)| variables.line(&key.replace('_', "."), name)));

    let servers =
        variables.get("ZOO_SERVERS").unwrap_or_default().split([',', ';']).flat_map(str::split_whitespace);
    for (position, server) in (1..).zip(servers) {
        lines.push(server_line(position, server)?);
    }
    Ok(lines)
}

/// Converts `host:port:port[:role][::id]`. Without an id, the position in the list is the id.
fn server_line(position: u64, server: &str) -> Result<String, ConfigError> {
    let with_id = server.rsplit_once("::").and_then(|(address, id)| Some((address, id.parse().ok()?)));
    let (address, id) = with_id.unwrap_or((server, position));
    match ServerLine::parse(address) {
        Ok(_) => Ok(format!("server.{id}={address}")),
        Err(_) => Err(ConfigError::at(
            &SettingLocation::Variable("ZOO_SERVERS"),
            format!("`{server}` must have the form `server.N=host:port:port` or `host:port:port::N`"),
        )),
    }
}

fn is_on(variables: &ContainerVariables, name: &str) -> bool {
    variables
        .get(name)
        .is_some_and(|value| ["yes", "true", "1"].iter().any(|on| on.eq_ignore_ascii_case(value)))
}
