//! Finds configuration drift: keys that differ between members, and edits that have no effect yet.
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use proto::server_list::ServerList;

use super::config::Config;
use super::host::HostEnvironment;
use super::properties;
use super::settings::Settings;

/// The beginnings of the keys that belong to one host, or that are secret.
const OWN_PREFIXES: [&str; 5] =
    ["server.", "peerType", "corral.adminUser.", "corral.migrateFrom", "java.security."];

/// The endings of such keys.
const OWN_SUFFIXES: [&str; 11] = [
    "Dir",
    "Port",
    "Address",
    "Host",
    "Hosts",
    "File",
    "Files",
    "Path",
    ".location",
    "assword",
    "superDigest",
];

/// The keys that are set and should be equal on all members.
pub(super) fn shared_keys(settings: &Settings) -> BTreeMap<String, String> {
    let is_own = |key: &str| {
        OWN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
            || OWN_SUFFIXES.iter().any(|suffix| key.ends_with(suffix))
    };
    let shared = settings.with_prefix("").filter(|(key, _)| !is_own(key));
    shared.map(|(key, property)| (key.to_owned(), property.value.clone())).collect()
}

/// Reads `zoo.cfg` again. Returns the keys that were edited since the start, and whether the file
/// has other members or peer addresses than the running `lines`. Passwords are not compared.
pub fn unapplied_edits(
    config: &Config,
    lines: &ServerList,
    host: &dyn HostEnvironment,
) -> (Vec<String>, bool) {
    let text = config.file.as_deref().and_then(|file| host.read(file).ok());
    let edited = text.and_then(|text| keys_of(&properties::redact_passwords(&text)));
    let Some((started, edited)) = keys_of(&config.text).zip(edited) else { return (Vec::new(), false) };

    let is_reloadable = |key: &str| !config.standalone && key.starts_with("server.");
    let keys: BTreeSet<&String> = started.keys().chain(edited.keys()).collect();
    let changed = keys.into_iter().filter(|key| !is_reloadable(key) && started.get(*key) != edited.get(*key));

    let written =
        edited.iter().filter(|(key, _)| is_reloadable(key)).map(|(key, line)| format!("{key}={line}"));
    let written = ServerList::parse(&Vec::from_iter(written));
    let peers = |list: &ServerList| {
        Vec::from_iter(list.0.iter().map(|(id, line)| (*id, line.address().clone(), line.observer)))
    };
    // A `dynamicConfigFile` has the lines instead.
    (changed.cloned().collect(), !written.0.is_empty() && peers(&written) != peers(lines))
}

fn keys_of(text: &str) -> Option<BTreeMap<String, String>> {
    let properties = properties::parse(text, Path::new("zoo.cfg")).ok()?;
    Some(properties.into_iter().map(|property| (property.key, property.value)).collect())
}
