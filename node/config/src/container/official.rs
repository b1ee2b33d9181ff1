//! Converts the variables of ZooKeeper's official image to lines of a `zoo.cfg`.
use super::variables::ContainerVariables;
use crate::{ConfigError, SettingLocation, keys};

/// Keys with their variables and defaults. Keys that Corral ignores have no default, because the
/// member would otherwise log a note about a key that nobody set.
const KEYS: [(&str, &str, &str); 8] = [
    ("tickTime", "ZOO_TICK_TIME", "2000"),
    ("initLimit", "ZOO_INIT_LIMIT", "5"),
    ("syncLimit", "ZOO_SYNC_LIMIT", "2"),
    ("autopurge.snapRetainCount", "ZOO_AUTOPURGE_SNAPRETAINCOUNT", ""),
    ("autopurge.purgeInterval", "ZOO_AUTOPURGE_PURGEINTERVAL", ""),
    ("maxClientCnxns", "ZOO_MAX_CLIENT_CNXNS", "60"),
    ("standaloneEnabled", "ZOO_STANDALONE_ENABLED", "true"),
    ("admin.enableServer", "ZOO_ADMINSERVER_ENABLED", "true"),
];

/// The lines that every container has.
pub(super) fn lines(variables: &ContainerVariables) -> Vec<String> {
    let line = |(key, name, default): (_, _, &str)| {
        variables.line(key, name).or_else(|| (!default.is_empty()).then(|| format!("{key}={default}")))
    };
    KEYS.into_iter().filter_map(line).collect()
}

/// Returns the entries of `ZOO_SERVERS`, if it uses the official image's `key=value` syntax.
///
/// # Errors
/// An entry sets no known key. Skipping it could leave the member running standalone.
pub(super) fn servers(variables: &ContainerVariables) -> Result<Option<Vec<String>>, ConfigError> {
    let Some(servers) = variables.get("ZOO_SERVERS").filter(|servers| servers.contains('=')) else {
        return Ok(None);
    };

    let line = |word: &str| match word.split_once('=').and_then(|(key, _)| keys::look_up(key)) {
        Some(_) => Ok(word.to_owned()),
        None => Err(ConfigError::at(
            &SettingLocation::Variable("ZOO_SERVERS"),
            format!("`{word}` must have the form `server.N=host:port:port`"),
        )),
    };
    servers.split_whitespace().map(line).collect::<Result<_, _>>().map(Some)
}

/// The lines that take precedence over all others.
pub(super) fn extra_lines(variables: &ContainerVariables) -> impl Iterator<Item = String> {
    let extra = variables.get("ZOO_CFG_EXTRA").unwrap_or_default().split_whitespace().map(str::to_owned);
    variables.line("4lw.commands.whitelist", "ZOO_4LW_COMMANDS_WHITELIST").into_iter().chain(extra)
}
