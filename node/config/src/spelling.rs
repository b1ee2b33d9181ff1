//! Describes where, and in which spelling, ZooKeeper reads each key.
//!
//! ZooKeeper has three kinds of keys, which differ in their use of the *prefix* `zookeeper.`:
//!
//! | kind | as a line of `zoo.cfg` | as a Java flag |
//! |---|---|---|
//! | most keys | `skipACL=yes` | `-Dzookeeper.skipACL=yes` |
//! | file keys | `tickTime=2000` | ignored |
//! | bare flags | ignored | `-Djute.maxbuffer=77` |
//!
//! Corral accepts more spellings than ZooKeeper. A line that ZooKeeper has ignored for years could
//! therefore take effect in a migration, and change users' names or lock them out.

use super::{Secret, keys};

/// The beginnings of the keys that ZooKeeper reads only from `zoo.cfg`.
const FILE_KEYS: [&str; 26] = [
    "autopurge.",
    "clientPort",
    "dataDir",
    "dataLogDir",
    "dynamicConfigFile",
    "group.",
    "initLimit",
    "localSessions",
    "maxClientCnxns",
    "maxSessionTimeout",
    "metricsProvider.",
    "minSessionTimeout",
    "oraclePath",
    "peerType",
    "portUnification",
    "quorum.auth.",
    "quorumListenOnAllIPs",
    "reconfigEnabled",
    "secureClientPort",
    "server.",
    "sslQuorum",
    "standaloneEnabled",
    "syncEnabled",
    "syncLimit",
    "tickTime",
    "weight.",
];

/// The beginnings of the system properties that do not start with `zookeeper.`. ZooKeeper reads
/// them only from flags.
const BARE_FLAGS: [&str; 4] = ["java.", "jute.", "readonlymode.", "znode.container."];

/// A setting that Corral honors, but that ZooKeeper would ignore as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LenientSetting {
    /// The key, without prefix.
    pub key: String,
    /// The value that Corral uses.
    pub value: Secret,
    /// Where it is set, and what ZooKeeper needs instead.
    pub reason: String,
}

/// Whether ZooKeeper takes this key, without prefix, only as a flag. Corral documents it for
/// `zoo.cfg` too.
pub(super) fn is_bare_flag(key: &str) -> bool {
    BARE_FLAGS.iter().any(|start| key.starts_with(start))
}

/// Why ZooKeeper ignores a line of its file with this key; `None` if it reads the line.
pub(super) fn why_line_is_ignored(written: &str) -> Option<&'static str> {
    match keys::unprefixed(written) {
        key if is_bare_flag(key) => Some("it reads this key only from a flag"),
        key => (key != written).then_some("the prefix `zookeeper.` belongs in flags, not in the file"),
    }
}

/// Why ZooKeeper ignores a flag with this key; `None` if it reads the flag, or the key is Corral's.
pub(super) fn why_flag_is_ignored(written: &str) -> Option<&'static str> {
    match keys::unprefixed(written) {
        key if key.starts_with("corral.") => None,
        key if FILE_KEYS.iter().any(|start| key.starts_with(start)) => {
            Some("it reads this key only from the file")
        }
        key if is_bare_flag(key) => (key != written).then_some("this flag has no prefix `zookeeper.`"),
        key => (key == written).then_some("this flag needs the prefix `zookeeper.`"),
    }
}

/// Whether ZooKeeper interprets this value of a boolean key as true.
pub fn is_true_for_zookeeper(key: &str, value: &str) -> bool {
    match key {
        "skipACL" => value == "yes",
        "admin.enableServer" => value != "false",
        "kerberos.removeHostFromPrincipal" | "kerberos.removeRealmFromPrincipal" => value == "true",
        _ => value.eq_ignore_ascii_case("true"),
    }
}
