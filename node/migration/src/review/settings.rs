//! Reads the settings of a ZooKeeper server as ZooKeeper does.

use std::collections::BTreeMap;

use node_config::is_true_for_zookeeper;

/// The settings of a ZooKeeper server, with keys that lack the prefix `zookeeper.`.
pub(super) type Settings<'a> = BTreeMap<&'a str, &'a str>;

/// Whether ZooKeeper reads this key as true.
pub(super) fn is_on(settings: &Settings, key: &str) -> bool {
    settings.get(key).is_some_and(|value| is_true_for_zookeeper(key, value))
}

/// The value of a key as a decimal or hexadecimal number.
pub(super) fn number(settings: &Settings, key: &str) -> Option<u128> {
    let text = settings.get(key)?;
    match text.to_ascii_lowercase().strip_prefix("0x") {
        Some(hex) => u128::from_str_radix(hex, 16).ok(),
        None => text.parse().ok(),
    }
}
