//! Lists all known configuration keys and how the server treats each of them.
//!
//! Each key is listed once, in `supported` or in `unsupported`, without the prefix `zookeeper.`
//! that its system property has. A name that ends in `*` matches all keys with that prefix. The
//! test in `reference` generates `docs/reference/keys.md` from both lists.

#[cfg(test)]
mod reference;
mod supported;
mod unsupported;

use KeySupport::{Ignored, Supported};

/// How the server treats a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeySupport {
    /// Supported: it has ZooKeeper's meaning, or is Corral's own key.
    Supported,
    /// Supported: it sets the given Corral key, unless that key is set explicitly.
    Converted(&'static str),
    /// Accepted without effect, for this reason.
    Ignored(&'static str),
    /// Accepted without effect, for this reason. The value `true` is an error, because the operator
    /// would rely on a protection that does not exist.
    TrueRejected(&'static str),
    /// An error, for this reason: the ensemble would not behave as configured.
    Rejected(&'static str),
}

/// Keys for which an invalid value is an error: ZooKeeper rejects it too, or the default would open
/// access. All other keys are Java system properties, which fall back to their default.
const STRICT: [&str; 15] = [
    "clientPort",
    "clientPortListenBacklog",
    "enforce.auth.enabled",
    "initLimit",
    "maxClientCnxns",
    "maxSessionTimeout",
    "metricsProvider.httpPort",
    "minSessionTimeout",
    "quorumListenOnAllIPs",
    "reconfigEnabled",
    "secureClientPort",
    "sessionRequireClientSASLAuth",
    "standaloneEnabled",
    "syncLimit",
    "tickTime",
];

/// Keys that enable a security feature. ZooKeeper takes a trailing comment as part of the value, so
/// it reads `sslQuorum=true # comment` as false. No operator intends that, so for these keys Corral
/// reads such a value as true, and warns.
const PROTECTIONS: [&str; 10] = [
    "admin.forceHttps",
    "admin.needClientAuth",
    "audit.enable",
    "ssl.clientHostnameVerification",
    "ssl.crl",
    "ssl.hostnameVerification",
    "ssl.quorum.clientHostnameVerification",
    "ssl.quorum.crl",
    "ssl.quorum.hostnameVerification",
    "sslQuorum",
];

/// Whether this key turns a protection on.
pub(super) fn is_protection(key: &str) -> bool {
    PROTECTIONS.contains(&key)
}

/// Whether this key protects the peer port. ZooKeeper refuses a value that is not a boolean.
pub(super) fn protects_peers(key: &str) -> bool {
    key == "sslQuorum" || key.starts_with("quorum.auth.")
}

/// Whether an invalid value of this key prevents the member from starting.
pub(super) fn is_strict(key: &str) -> bool {
    key.starts_with("corral.") || STRICT.contains(&key)
}

/// Whether this key weakens access control. Corral accepts other keys even in a form that ZooKeeper
/// ignores, such as `zookeeper.skipACL` in `zoo.cfg` or `-DskipACL` among the JVM flags. It ignores
/// these keys in such a form, so that a setting without effect in ZooKeeper never opens access.
pub(super) fn opens_access(key: &str) -> bool {
    ["allowSaslFailedClients", "letAnySaslUserDoX", "skipACL"].contains(&key)
}

/// Whether the value of this key, with or without prefix, changes what the server does.
pub(super) fn has_effect(key: &str) -> bool {
    !matches!(look_up(unprefixed(key)), None | Some(Ignored(_))) && !resembles_server_line(key)
}

/// Whether this is a system property such as `zookeeper.server.principal`, which names no member.
pub(super) fn resembles_server_line(key: &str) -> bool {
    unprefixed(key).strip_prefix("server.").is_some_and(|id| id.parse::<u64>().is_err())
}

/// The key without the prefix of ZooKeeper's system properties.
pub(super) fn unprefixed(key: &str) -> &str {
    key.strip_prefix("zookeeper.").unwrap_or(key)
}

/// All known keys, and how the server treats each of them.
pub(super) fn all() -> impl Iterator<Item = (&'static str, KeySupport)> {
    let names = supported::TOPICS.iter().flat_map(|topic| topic.rows).flat_map(|row| row.names);
    names.map(|name| (*name, Supported)).chain(unsupported::KEYS.iter().copied())
}

/// How the server treats a key, given without prefix; `None` if it is unknown.
pub(super) fn look_up(key: &str) -> Option<KeySupport> {
    // An exact name takes precedence over a prefix, whatever their order.
    let exact = all().find(|(name, _)| *name == key);
    let family = || all().find(|(name, _)| name.strip_suffix('*').is_some_and(|stem| key.starts_with(stem)));
    exact.or_else(family).map(|(_, support)| support)
}

/// Whether this key is a misspelling of a supported one. Without this check, a wildcard such as
/// `admin.*` would ignore it for the wrong reason, and a security feature would stay off.
pub(super) fn is_misspelled(key: &str) -> bool {
    const TYPOS_MAX: usize = 2;
    let is_close = |name: &str| strsim::osa_distance(&key.to_lowercase(), &name.to_lowercase()) <= TYPOS_MAX;

    let is_listed = all().any(|(name, _)| name == key);
    !is_listed && nearest(key).is_some_and(|name| has_effect(name) && is_close(name))
}

/// The known key with the smallest edit distance to an unknown one, if any is close enough.
pub(super) fn nearest(key: &str) -> Option<&'static str> {
    let lower = key.to_lowercase();
    let letters = lower.chars().count();
    let distance_max = |name: &str| name.len().min(key.len()) / 3;

    all()
        .filter(|(name, _)| !name.ends_with('*'))
        // The difference in length is a lower bound of the distance. Computing the distance takes
        // time proportional to the product of both lengths, and a file may contain thousands of
        // keys, or a key of thousands of letters.
        .filter(|(name, _)| name.len().abs_diff(letters) <= distance_max(name))
        .map(|(name, _)| (strsim::osa_distance(&lower, &name.to_lowercase()), name))
        .min()
        .filter(|(distance, name)| *distance <= distance_max(name))
        .map(|(_, name)| name)
}

/// The key of Corral that this one is, if `corral.` was left out.
pub(super) fn with_own_prefix(key: &str) -> Option<&'static str> {
    all().map(|(name, _)| name).find(|name| name.strip_prefix("corral.") == Some(key))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::KeySupport::TrueRejected;
    use super::*;

    #[test]
    fn each_key_is_listed_once() {
        let mut seen = BTreeSet::new();
        for (name, _) in all() {
            assert!(seen.insert(name), "`{name}` is listed twice");
        }
    }

    /// Otherwise the order of the lists would decide how a key is treated.
    #[test]
    fn prefixes_do_not_overlap() {
        let stems: Vec<&str> = all().filter_map(|(name, _)| name.strip_suffix('*')).collect();
        for stem in &stems {
            let count = stems.iter().filter(|other| other.starts_with(stem)).count();
            assert_eq!(count, 1, "`{stem}*` covers another prefix");
        }
    }

    #[test]
    fn unsupported_keys_are_sorted() {
        for pair in unsupported::KEYS.windows(2) {
            let order = |name: &str| name.replace('*', "~");
            assert!(order(pair[0].0) < order(pair[1].0), "{} before {}", pair[0].0, pair[1].0);
        }
    }

    #[test]
    fn exact_name_takes_precedence_over_prefix() {
        assert!(matches!(look_up("quorum.auth.enableSasl"), Some(TrueRejected(_))));
        assert!(matches!(look_up("quorum.auth.kerberos.servicePrincipal"), Some(Ignored(_))));
        assert_eq!(look_up("server.7"), Some(Supported));
        assert_eq!(look_up("tickTmie"), None);
    }

    #[track_caller]
    fn check_nearest(key: &str, expected: Option<&str>) {
        assert_eq!(nearest(key), expected, "nearest to `{key}`");
    }

    #[test]
    fn misspelled_key_finds_the_intended_one() {
        check_nearest("tickTmie", Some("tickTime"));
        check_nearest("dataDirectory", None);
        check_nearest("datadir", Some("dataDir"));
        check_nearest("maxClientConnections", None);
        check_nearest("maxClientCnxn", Some("maxClientCnxns"));
        check_nearest("x", None);
        check_nearest(&"tickTime".repeat(100_000), None);
        check_nearest("corral.heartbeat", Some("corral.heartbeatMs"));
    }
}
